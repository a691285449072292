package broker

import (
	"context"
	"fmt"
	"net"

	"github.com/trunkline/trunkline/broker/internal/auth/audit"
	"github.com/trunkline/trunkline/broker/internal/transport"
	"github.com/trunkline/trunkline/protocol"
	"github.com/trunkline/trunkline/protocol/mux"
	"github.com/trunkline/trunkline/protocol/wire"
)

// The values of [Config.ListenTCP].
const (
	tcpAuto = "auto"
	tcpOn   = "on"
	tcpOff  = "off"
)

// openAudit comes before the listeners, which report refused handshakes.
func (b *Broker) openAudit(context.Context) error {
	b.audit = audit.New(audit.Config{Broker: b.cfg.Broker, Topic: b.cfg.Auth.AuditTopic, Now: b.detector.Now, Log: b.log, Registerer: b.reg})
	return nil
}

// openListener binds the sockets for clients. It comes before the sessions because it must be closed after them, and
// after all other listeners because an older configuration may give its TCP port to one of them.
func (b *Broker) openListener(context.Context) error {
	taken := b.cfg.tcpPortOfMember()
	window := b.budgets.connectionWindow()
	for _, l := range b.listenersOf(wire.ListenerNative) {
		err := b.bindQUIC(l, transport.Config{
			ALPN: protocol.ALPN, TCP: l.Name != "" || b.cfg.ListenTCP != tcpOff && taken == nil, WrapTCP: b.proxyProtocol(l, b.budgets.tcp).Wrap,
			QUICSlots: b.budgets.quic, TCPSlots: b.budgets.tcp, MaxStreams: b.cfg.Limits.MaxStreams,
			ConnWindowNow: window, StreamWindow: max(window/16, mux.InitialWindow), ConnWindow: 4 * window, GrowBudget: b.budgets.receiveBuffers,
		})
		switch {
		case err != nil:
			return err
		case l.Name == "":
			b.listener = l.quic
		case l.quic.TCPError() != nil:
			return fmt.Errorf("%s: %w", l.listenKey, l.quic.TCPError())
		}
	}
	if portZero(b.self.Listen) {
		b.self.Listen = b.listener.Addr().String()
	}
	if taken == nil {
		taken = b.listener.TCPError()
	}
	switch {
	case taken == nil || b.cfg.ListenTCP == tcpOff:
	case b.cfg.ListenTCP == tcpOn:
		return fmt.Errorf("listen_tcp: %w", taken)
	default:
		b.log.Warn("clients cannot connect over TCP, only over QUIC; free the port, or set listen_tcp: off", "err", taken)
	}
	return nil
}

// tcpPortOfMember returns an error if another member on this host needs the TCP port of the client address. That member
// could not start if this one were first.
func (c *Config) tcpPortOfMember() error {
	self, _ := c.Self()
	host, _, _ := net.SplitHostPort(self.Listen) // Validate checked the addresses
	_, port, _ := net.SplitHostPort(c.Listen)
	addr := net.JoinHostPort(host, port)
	for _, m := range c.Members {
		if m.ID != c.Broker && port != "0" && (m.Raft == addr || m.Admin == addr) {
			return fmt.Errorf("the TCP address %s belongs to broker %d", addr, m.ID)
		}
	}
	return nil
}
