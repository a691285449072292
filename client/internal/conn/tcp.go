package conn

import (
	"context"
	"crypto/tls"
	"errors"
	"fmt"
	"io"
	"net"
	"syscall"
	"time"

	"github.com/trunkline/trunkline/protocol"
	"github.com/trunkline/trunkline/protocol/mux"
)

const (
	// alertBusy is TLS's internal_error, with which a broker refuses a handshake that it has no room for.
	alertBusy tls.AlertError = 80
	// wsaConnRefused is ECONNREFUSED on Windows.
	wsaConnRefused syscall.Errno = 10061
	// retransmitFor leaves TCP the time for one retransmission, and the broker for its acknowledgement.
	retransmitFor = 300 * time.Millisecond
)

var errForeign = errors.New("the TCP port does not speak this protocol")

// handshakeError is a TLS failure with a peer that is known to be a broker.
type handshakeError struct{ error }

func (e handshakeError) Unwrap() error { return e.error }

// dialTCP connects and completes the TLS handshake.
func (d *dialer) dialTCP(a *attempt) (link, error) {
	if d.inProcess() {
		pipe, err := d.cfg.InProcess(a.ctx)
		if err != nil {
			return nil, err
		}
		return newTCPLink(pipe), nil
	}
	silent := time.AfterFunc(d.patience, func() { a.cancel(noAnswer{d.patience, "TCP"}) })
	raw, err := d.cfg.dialSocket(a.ctx, "tcp", d.to.At)
	silent.Stop()
	if errors.Is(err, syscall.ECONNREFUSED) || errors.Is(err, wsaConnRefused) {
		return nil, ErrRefused
	}
	if err != nil {
		return nil, err
	}
	if tcp, ok := raw.(*net.TCPConn); ok {
		_ = tcp.SetKeepAlive(false) // heartbeats do that
	}
	a.notify(&a.accepted)
	if !a.yieldToQUIC() {
		_ = raw.Close()
		return nil, context.Cause(a.ctx)
	}
	secure, err := d.tlsConfig(a)
	if err != nil {
		_ = raw.Close()
		return nil, err
	}
	secure.MinVersion, secure.DynamicRecordSizingDisabled = tls.VersionTLS13, true
	socket := mux.NewSocket(raw)
	socket.OnHandshakeRead = a.hear
	go watchReads(a.ctx, a.cancel, turnPatience, socket.Reads, "TCP") // ends with the attempt
	c := tls.Client(socket, secure)
	err = c.HandshakeContext(a.ctx)
	if err = classifyHandshake(err, c.ConnectionState().NegotiatedProtocol == protocol.ALPN); err != nil {
		_ = raw.Close()
		return nil, err
	}
	return newTCPLink(c), nil
}

func newTCPLink(c net.Conn) tcpLink {
	return tcpLink{mux.Client(c, mux.Config{Window: maxStreamWindow, MaxStreams: 1, Timeout: idleTimeout})}
}

// classifyHandshake makes a failure permanent only if the peer has named our protocol. Any other program may have the
// TCP port, and its certificate says nothing about the broker.
func classifyHandshake(err error, ours bool) error {
	alert, _ := mux.RemoteAlert(err)
	switch {
	case err == nil && ours:
		return nil
	case err == nil:
		return errForeign
	case alert == alertBusy:
		return errFull
	case errors.Is(err, io.EOF), errors.Is(err, io.ErrUnexpectedEOF), alert == 0 && errors.As(err, new(net.Error)):
		return fmt.Errorf("TLS handshake: %s", err.Error())
	case ours:
		return handshakeError{err}
	}
	return fmt.Errorf("%w: %s", errForeign, err.Error())
}

// AwaitInTransit waits for the requests and answers that are still on their way, for at most slowAnswer and only until
// the broker has been silent for the given time. Over TCP they follow all bulk data in flight, which is several
// seconds' worth while a slow link recovers from losses. QUIC's streams do not wait for each other, so there it returns
// at once.
func (c *Conn) AwaitInTransit(ctx context.Context, silence time.Duration) {
	l, ok := c.link.(tcpLink)
	if !ok {
		return
	}
	ctx, cancel := context.WithTimeout(ctx, slowAnswer)
	defer cancel()
	began := time.Now()
	l.Sync(ctx, silence)
	if l.Unanswered() >= silence {
		return
	}
	// The answer to a ping passes those that wait for their turn at the broker, or for their reader here.
	select {
	case <-time.After(min(time.Since(began), silence)):
	case <-ctx.Done():
	}
}

// StopRetransmitting keeps the data of streams that were aborted from arriving after an outage. QUIC drops that data by
// itself, whereas a TCP connection has to end if it is stalled. The call does not block.
func (c *Conn) StopRetransmitting() {
	if l, ok := c.link.(tcpLink); ok {
		rtt := l.RTT()
		go l.AbortIfStalled(retransmitFor + slowTrips*(rtt.Smoothed+4*rtt.Deviation)) // ends with the connection
	}
}

// tcpLink is a connection over TCP.
type tcpLink struct{ *mux.Session }

func (l tcpLink) open(ctx context.Context) (linkStream, error) {
	s, err := l.Open(ctx)
	if err != nil {
		return nil, err
	}
	return tcpStream{s}, nil
}

// stats takes anything that arrives for an acknowledgement, because a broker sends something within mux.AckDelay of
// receiving data.
func (l tcpLink) stats() pathStats {
	rtt := l.RTT()
	return pathStats{
		Acks: l.Received(), Overdue: l.Unanswered() > 2*mux.AckDelay+rtt.Smoothed+4*rtt.Deviation,
		MinRTT: rtt.Min, SmoothedRTT: rtt.Smoothed, MeanDeviation: rtt.Deviation,
	}
}

func (l tcpLink) close(code protocol.Code, reason string) { l.Close(code, reason) }

func (l tcpLink) release() { l.Wait() }

type tcpStream struct{ *mux.Stream }

// Abort implements linkStream.
func (s tcpStream) Abort() { s.Reset(0) }
