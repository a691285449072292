package transport

import (
	"cmp"
	"crypto/tls"
	"crypto/x509"
	"errors"
	"fmt"
	"log/slog"
	"net"
	"runtime"
	"time"

	"github.com/prometheus/client_golang/prometheus"

	"github.com/trunkline/trunkline/internal/budget"
	"github.com/trunkline/trunkline/internal/sockets"
	"github.com/trunkline/trunkline/protocol"
)

// Key is a secret that should survive restarts of the broker.
type Key [32]byte

// Config says where to listen and what to allow. Zero fields take the default.
type Config struct {
	// Listen is the host:port to bind; port 0 picks one.
	Listen string
	// Socket, if set, is used instead of binding Listen, and is closed with the listener. Tests pass a simulated one.
	Socket net.PacketConn
	// TCP also accepts connections on the TCP port with the number of the UDP port; see [Listener.TCPError].
	TCP bool
	// WrapTCP, if set, is applied to the TCP port.
	WrapTCP func(net.Listener) net.Listener
	// Sibling, if set, is an earlier listener whose metrics and GrowBudget this one shares.
	Sibling *Listener
	// Network opens the sockets. The default is the kernel's.
	Network sockets.Network
	// TLS has the certificates. The application protocol and TLS 1.3 are set here.
	TLS *tls.Config
	// ALPN is the application protocol; default protocol.ALPN.
	ALPN string
	// ResetKey lets a restarted broker tell clients at once that it lost their connections. It is
	// random, and so useless after a restart, if it is nil.
	ResetKey *Key
	// TokenKey signs address tokens; brokers of one cluster may share it. Random if it is nil.
	TokenKey *Key

	// QUICSlots and TCPSlots are what a connection takes. Its lease is pending until the login; see [LeaseOf].
	QUICSlots, TCPSlots budget.Demand

	MaxStreams          int // of one connection, default 4096
	HandshakesPerSecond int // of clients without a token of this broker; 0: as many as the processors have time for
	Processors          int // that this process may use, default all

	StreamWindow  int // most bytes unread on one stream, default 1 MiB
	ConnWindow    int // most bytes unread on one connection, default 64 MiB
	ConnWindowNow int // the connection window before any growth, default 16 MiB
	GrowBudget    int // sum of what all connection windows grew by, default 1 GiB

	IdleTimeout      time.Duration // silence after which a connection is forgotten, default one minute: clients may rest for long
	HandshakeTimeout time.Duration // silence during a handshake, default 3 s

	// CheckClient may refuse a client by the verified chain from its certificate to the CA. It is asked once the handshake is over, and again by
	// Recheck; nil: none is refused.
	CheckClient func(chain []*x509.Certificate) error
	// OnMistrust is called for each handshake that ended because one side does not trust the other's certificate; nil: nobody is. It must not block.
	OnMistrust func()
	// OnRefused is called for those of them in which the client's certificate was refused, or missing; nil: nobody is. It must not block.
	OnRefused func(from net.Addr, why error)

	Log          *slog.Logger          // nil: none
	Registerer   prometheus.Registerer // nil: none
	MetricPrefix string                // default "trunkline_transport_"
}

// withDefaults returns c with every unset field set.
func (c Config) withDefaults() Config {
	c.ALPN = cmp.Or(c.ALPN, protocol.ALPN)
	c.MaxStreams = cmp.Or(c.MaxStreams, 4096)
	c.Processors = cmp.Or(c.Processors, runtime.NumCPU())
	c.StreamWindow = cmp.Or(c.StreamWindow, DefaultStreamWindow)
	c.ConnWindow = cmp.Or(c.ConnWindow, 64<<20)
	c.ConnWindowNow = cmp.Or(c.ConnWindowNow, min(DefaultConnWindowNow, c.ConnWindow))
	c.GrowBudget = cmp.Or(c.GrowBudget, 1<<30)
	c.IdleTimeout = cmp.Or(c.IdleTimeout, time.Minute)
	c.HandshakeTimeout = cmp.Or(c.HandshakeTimeout, 3*time.Second)
	c.Log = cmp.Or(c.Log, slog.New(slog.DiscardHandler))
	return c
}

// The defaults of [Config.StreamWindow] and [Config.ConnWindowNow].
const (
	DefaultStreamWindow  = 1 << 20
	DefaultConnWindowNow = 16 << 20
)

// windowRatio is how many stalled streams a connection must survive before its window has grown.
const windowRatio = 8

func (c *Config) validate() error {
	switch {
	case c.TLS == nil:
		return errors.New("transport: no TLS configuration")
	case c.MaxStreams < 0 || c.HandshakesPerSecond < 0:
		return errors.New("transport: a limit is negative")
	case c.StreamWindow < 16<<10:
		return fmt.Errorf("transport: stream window of %d bytes, at least 16 KiB are needed", c.StreamWindow)
	case c.ConnWindowNow > c.ConnWindow:
		return fmt.Errorf("transport: connection window begins at %d bytes, above its bound of %d",
			c.ConnWindowNow, c.ConnWindow)
	case c.ConnWindowNow/windowRatio < c.StreamWindow:
		return fmt.Errorf("transport: connection window of %d bytes must be at least %d stream windows of %d, "+
			"or a few stalled streams freeze a connection", c.ConnWindowNow, windowRatio, c.StreamWindow)
	}
	return nil
}
