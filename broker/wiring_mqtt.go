package broker

import (
	"context"
	"crypto/sha256"
	"fmt"
	"net"
	"slices"
	"time"

	"github.com/trunkline/trunkline/broker/internal/cluster/meta"
	"github.com/trunkline/trunkline/broker/internal/listener/mqtt"
	"github.com/trunkline/trunkline/broker/internal/transport"
	"github.com/trunkline/trunkline/internal/sockets"
	"github.com/trunkline/trunkline/internal/wait"
)

const (
	// mqttProbeAfter is the silence after which TCP probes a device, and mqttQUICIdle that after which QUIC forgets one.
	// Both are long, because packets cost a device its battery, and MQTT has a keep-alive of its own.
	mqttProbeAfter = 10 * time.Minute
	mqttQUICIdle   = time.Hour
	// mqttQUICHandshake is the silence after which QUIC gives up a handshake. Small devices compute for seconds.
	mqttQUICHandshake = 30 * time.Second
	// mqttQUICWindow bounds the unread bytes of a connection.
	mqttQUICWindow = 256 << 10
)

// MQTTAddrs holds the addresses at which a broker listens for MQTT clients. One that is not configured is empty.
type MQTTAddrs struct {
	TCP, TLS, WebSocket, QUIC string
}

// MQTTAddrs returns the addresses that the MQTT listener has bound.
func (b *Broker) MQTTAddrs() MQTTAddrs {
	var addrs MQTTAddrs
	for _, p := range b.mqttPorts {
		switch addr := p.Addr().String(); p.Transport {
		case mqtt.TCP:
			addrs.TCP = addr
		case mqtt.TLS:
			addrs.TLS = addr
		case mqtt.WebSocket:
			addrs.WebSocket = addr
		}
	}
	if b.mqttQUIC != nil {
		addrs.QUIC = b.mqttQUIC.Addr().String()
	}
	return addrs
}

// bindMQTT binds the ports that openMQTT serves.
func (b *Broker) bindMQTT(context.Context) error {
	for _, a := range b.cfg.MQTT.addresses() {
		bind := b.bindMQTTPort
		if a.transport == mqtt.QUIC {
			bind = b.bindMQTTQUIC
		}
		if err := bind(a); err != nil {
			return fmt.Errorf("%s: %w", a.key, err)
		}
	}
	return nil
}

func (b *Broker) listenMQTT(addr string) (net.Listener, error) {
	return sockets.Or(b.cfg.machine.Network, sockets.Kernel{KeepAlive: mqttProbeAfter}).Listen("tcp", addr)
}

func (b *Broker) bindMQTTPort(a mqttAddress) error {
	l, err := b.listenMQTT(a.addr)
	if err != nil {
		return err
	}
	b.onClose("MQTT port", func() error { _ = l.Close(); return nil }) // the server may have closed it
	port := mqtt.Port{Listener: l, Transport: a.transport}
	if a.secure {
		port.TLS = b.certs.ForDevices()
	}
	b.mqttPorts = append(b.mqttPorts, port)
	return nil
}

func (b *Broker) bindMQTTQUIC(a mqttAddress) error {
	const alpn = "mqtt"
	secret, err := b.dir.QUICSecret()
	if err != nil {
		return err
	}
	// With the key of the native listener, this port would reveal the reset tokens of that one's connections.
	reset := transport.Key(sha256.Sum256(slices.Concat([]byte(alpn), secret[:])))
	b.mqttQUIC, err = transport.Listen(transport.Config{
		Listen: a.addr, TLS: b.certs.ForClients(alpn), ALPN: alpn, ResetKey: &reset, IdleTimeout: mqttQUICIdle, HandshakeTimeout: mqttQUICHandshake,
		QUICSlots: b.budgets.mqttQUIC, HandshakesPerSecond: b.cfg.Limits.HandshakeRate, Processors: processors,
		Network: b.cfg.machine.Network, MaxStreams: 1, StreamWindow: mqttQUICWindow,
		CheckClient: b.certs.CheckClient, OnMistrust: func() { b.mistrusted.Add(b.age()) }, OnRefused: b.audit.RecordHandshake,
		Log: b.log, Registerer: b.reg, MetricPrefix: "trunkline_mqtt_quic_",
	})
	if err == nil {
		b.onClose("MQTT port", b.mqttQUIC.Close)
	}
	return err
}

// openMQTT starts the listener for MQTT clients. It closes before the other listeners, because its sessions need the
// cluster to be saved.
func (b *Broker) openMQTT(context.Context) error {
	m := &b.cfg.MQTT
	if len(m.addresses()) == 0 {
		return nil
	}
	mapping, _ := m.mapping() // Validate checked it
	b.mqtt = mqtt.Start(mqtt.Config{
		API: b.backend.API(), Ports: b.mqttPorts, Listen: b.listenMQTT, QUIC: b.mqttQUIC, Mapping: mapping, Origins: m.WebSocketOrigins,
		Registry: b.mqttRegistry(), CheckClient: b.certs.CheckClient, OnBadCertificate: b.onBadCertificate,
		WillGrace: m.WillGrace, MaxSessionExpiry: m.MaxSessionExpiry, Slots: b.budgets.mqttTCP, ConnectionRate: b.cfg.Limits.HandshakeRate,
		Log: b.log, Registerer: b.reg,
	})
	b.onClose("MQTT listener", func() error { b.mqtt.Close(); return nil })
	addrs := b.MQTTAddrs()
	b.log.Info("broker listens for MQTT clients", "tcp", addrs.TCP, "tls", addrs.TLS, "websocket", addrs.WebSocket, "quic", addrs.QUIC)
	return nil
}

// mqttRegistry implements [mqtt.MappingRegistry] on the metadata.
type mqttRegistry struct {
	meta  *meta.Service
	topic string // empty if the listener is off
	rules []string
}

func (b *Broker) mqttRegistry() mqttRegistry {
	r := mqttRegistry{meta: b.meta}
	if m := &b.cfg.MQTT; len(m.addresses()) > 0 {
		mapping, _ := m.mapping() // Validate checked it
		r.topic, r.rules = m.Topic, mapping.Rules()
	}
	return r
}

func (r mqttRegistry) Mappings() []meta.MQTTMapping { return r.meta.Image().MQTTMappings }

func (r mqttRegistry) Register(ctx context.Context) error {
	return r.meta.SetMQTTMapping(ctx, r.topic, r.rules)
}

// run keeps the registration current, because the cluster may reach the level for it, or retire a broker, at any time.
func (r mqttRegistry) run(ctx context.Context) {
	for ctx.Err() == nil {
		changed := r.meta.Changed()
		if r.Register(ctx) != nil {
			wait.For(ctx, time.Second)
			continue
		}
		select {
		case <-changed:
		case <-ctx.Done():
		}
	}
}

// maxMQTTClients returns how many MQTT clients the broker admits if it has no others.
func (b *Broker) maxMQTTClients() int {
	switch {
	case b.mqttQUIC != nil:
		return b.budgets.mqttQUIC.Limit()
	case len(b.mqttPorts) > 0:
		return b.budgets.mqttTCP.Limit()
	}
	return 0
}

// mqttSubscriberCreates lets a subscriber create the default topic once, so that other protocols can publish to it. Older
// brokers cannot wait for a topic, so subscribers create all of them until the upgrade is finalised.
func (b *Broker) mqttSubscriberCreates(topic string) bool {
	im := b.meta.Image()
	return im.Level < meta.LevelSafeguards || topic == b.cfg.MQTT.Topic && !im.MQTTTopicDeleted(topic)
}
