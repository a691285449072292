package native

import (
	"cmp"
	"log/slog"
	"time"

	"github.com/prometheus/client_golang/prometheus"

	"github.com/trunkline/trunkline/broker/internal/backend"
	"github.com/trunkline/trunkline/broker/internal/peer/relay"
	"github.com/trunkline/trunkline/broker/internal/transport"
	"github.com/trunkline/trunkline/protocol"
)

// Config configures a Server.
type Config struct {
	// Listeners has the named listeners that [Server.ServeListener] may be given.
	Listeners []backend.Listener

	backend.API
	// Metadata is what the server pushes to clients, after it has applied each one's topic filter.
	Metadata backend.MetadataView
	// Relay takes streams to the leaders of their partitions. Without it, clients must connect to the leaders.
	Relay *relay.Relay

	// PeerOverload returns the last notice of another broker, for the clients whose streams are relayed to it. It may be nil.
	PeerOverload func(protocol.BrokerID) backend.OverloadNotice

	ClusterName string
	// Timeline returns the fields of the same names in wire.HelloOK. It may be nil.
	Timeline func() (timeline, generation uint32, lostSinceMillis uint64)

	Version    string // of the broker's software
	Limits     Limits
	MaxStreams int               // of a connection, which the transport enforces and the hello reports
	Windows    transport.Windows // likewise

	Log        *slog.Logger          // nil: none
	Registerer prometheus.Registerer // nil: none
}

// Limits are the bounds of connections. Zero fields take the default.
type Limits struct {
	// InFlightBytes bounds the publishes of one connection that are being read or not yet answered.
	// At the bound streams that wait for no answer go on up to four times as many, so that a stalled
	// partition does not stall the others. Default 32 MiB.
	InFlightBytes int

	ReceiveBuffers ReceiveBuffers
	// EvictAlways makes idle produce streams give way to each new stream, as if memory were short. Only tests set it.
	EvictAlways bool

	// MaxRequests bounds the requests of one connection that are being served or whose responses the client
	// has not taken yet. Default 16.
	MaxRequests int

	Heartbeat     time.Duration // clients ping at least this often, default 500 ms
	HeartbeatLost time.Duration // silence that ends a connection, default 1.5 s
	// HeartbeatConsumers is for how many consumers both hold. With n times as many they are n times as long, so that their pings cost the same. Default 128.
	HeartbeatConsumers int

	HelloTimeout   time.Duration // from the handshake to the hello, default 10 s
	OpenTimeout    time.Duration // for the first frame of a stream, default 5 s
	BodyTimeout    time.Duration // silence within the body of a batch, default 10 s
	WriteTimeout   time.Duration // for one write, default 10 s; a relayed stream has that of the broker that relays it
	RequestTimeout time.Duration // for one request or opening, default 10 s
}

func (l Limits) withDefaults() Limits {
	l.InFlightBytes = cmp.Or(l.InFlightBytes, 32<<20)
	l.MaxRequests = cmp.Or(l.MaxRequests, 16)
	l.Heartbeat = cmp.Or(l.Heartbeat, 500*time.Millisecond)
	l.HeartbeatLost = cmp.Or(l.HeartbeatLost, 1500*time.Millisecond)
	l.HeartbeatConsumers = cmp.Or(l.HeartbeatConsumers, 128)
	l.HelloTimeout = cmp.Or(l.HelloTimeout, 10*time.Second)
	l.OpenTimeout = cmp.Or(l.OpenTimeout, 5*time.Second)
	l.BodyTimeout = cmp.Or(l.BodyTimeout, 10*time.Second)
	l.WriteTimeout = cmp.Or(l.WriteTimeout, 10*time.Second)
	l.RequestTimeout = cmp.Or(l.RequestTimeout, 10*time.Second)
	return l
}
