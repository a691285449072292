package native

import (
	"cmp"
	"context"
	"errors"
	"log/slog"
	"time"

	"github.com/prometheus/client_golang/prometheus"

	"github.com/trunkline/trunkline/broker/internal/access"
	"github.com/trunkline/trunkline/broker/internal/backend"
	"github.com/trunkline/trunkline/broker/internal/registry"
	"github.com/trunkline/trunkline/broker/internal/relay"
	"github.com/trunkline/trunkline/internal/feed"
	"github.com/trunkline/trunkline/internal/queue"
	"github.com/trunkline/trunkline/protocol"
	"github.com/trunkline/trunkline/protocol/wire"
)

// Config says what to serve and within which limits.
type Config struct {
	backend.Cluster
	ClusterName string
	Version     string   // of the broker's software
	Tokens      [][]byte // they may do everything; with one, a client must send a token also while access control is off
	// Verifier checks tokens of an identity provider; nil: there is none.
	Verifier access.Verifier
	// Open returns why no client is let in yet, or nil; nil: they are from the start.
	Open func() error
	// Unsure reports whether access control may be on although the metadata does not say so yet: nobody is let in then. nil: never.
	Unsure func() bool
	// Audit is told of each change that a client makes to the cluster, and of what it was refused; nil: nobody is. It must not block.
	Audit func(*Event)
	// AuditTopic is the topic that only brokers write to; "": there is none.
	AuditTopic string

	Alive  func(protocol.BrokerID) bool // nil: all are
	Status func() wire.ClusterStatus    // answers ClusterStatus requests
	Plan   func() wire.ClusterPlan      // answers ClusterPlan requests; nil: they are not supported
	// Quarters answers ListQuarters requests; nil: they are not supported.
	Quarters func() []wire.Quarter
	// VerifyReplicas and KeepReplica answer the requests of these names; nil: they are not supported.
	VerifyReplicas func(ctx context.Context, topic string) (*wire.ReplicaReports, error)
	KeepReplica    func(ctx context.Context, tp protocol.TopicPartition, keep protocol.BrokerID) error
	// Relay takes streams to the leaders of their partitions; nil: clients must go there themselves.
	Relay *relay.Relay
	Now   func() time.Time // that the brokers agree on; nil: time.Now
	// RaiseLevel answers RaiseLevel requests with the level that the cluster has then; nil: they are not supported.
	RaiseLevel func(context.Context, protocol.Level) (protocol.Level, error)

	// OnWrongToken is called for each client without a good token; nil: nobody is. It must not block.
	OnWrongToken func()

	// Footprint is access.Inventory.Footprint, for quotas of stored bytes. nil: only retention bytes count.
	Footprint func(wire.TopicConfig) float64

	// Subscriptions stores the policies and start positions of subscriptions; nil: only the partitions do.
	Subscriptions registry.Store

	Limits Limits
	Feed   feed.Config  // Partitions, Log and Registerer are set by NewServer
	Queue  queue.Config // Allowed and Courier; NewServer sets the rest

	Log        *slog.Logger          // nil: none
	Registerer prometheus.Registerer // nil: none
}

// Limits are the bounds of connections. Zero fields take the default.
type Limits struct {
	MaxRecordBytes int // told to clients, default protocol.DefaultMaxRecordBytes
	MaxBatchBytes  int // default protocol.DefaultMaxBatchBytes

	// InFlightBytes bounds the publishes of one connection that are being read or not yet answered.
	// At the bound streams that wait for no answer go on up to four times as many, so that a stalled
	// partition does not stall the others. Default 32 MiB.
	InFlightBytes int
	// ServerInFlightBytes bounds the memory for the same of all connections together. Default 256 MiB.
	ServerInFlightBytes int
	// DeliverBytes bounds the batches of one connection that were read from the log and that QUIC has
	// not taken yet. Default 32 MiB.
	DeliverBytes int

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
	l.MaxRecordBytes = cmp.Or(l.MaxRecordBytes, protocol.DefaultMaxRecordBytes)
	l.MaxBatchBytes = cmp.Or(l.MaxBatchBytes, protocol.DefaultMaxBatchBytes)
	l.InFlightBytes = cmp.Or(l.InFlightBytes, 32<<20)
	l.ServerInFlightBytes = cmp.Or(l.ServerInFlightBytes, 256<<20)
	l.DeliverBytes = cmp.Or(l.DeliverBytes, 32<<20)
	l.MaxRequests = cmp.Or(l.MaxRequests, 16)
	l.Heartbeat = cmp.Or(l.Heartbeat, 500*time.Millisecond)
	l.HeartbeatLost = cmp.Or(l.HeartbeatLost, 1500*time.Millisecond)
	l.HeartbeatConsumers = cmp.Or(l.HeartbeatConsumers, 128)
	l.HelloTimeout = cmp.Or(l.HelloTimeout, 10*time.Second)
	l.OpenTimeout = cmp.Or(l.OpenTimeout, 5*time.Second)
	l.BodyTimeout = cmp.Or(l.BodyTimeout, 10*time.Second)
	l.WriteTimeout = cmp.Or(l.WriteTimeout, 10*time.Second)
	l.RequestTimeout = cmp.Or(l.RequestTimeout, 10*time.Second)
	l.InFlightBytes = max(l.InFlightBytes, l.MaxBatchBytes)
	l.ServerInFlightBytes = max(l.ServerInFlightBytes, l.InFlightBytes)
	return l
}

func (c Config) withDefaults() Config {
	c.Limits = c.Limits.withDefaults()
	c.Feed.ChunkBytes = cmp.Or(c.Feed.ChunkBytes, 128<<10)
	if c.Log == nil {
		c.Log = slog.New(slog.DiscardHandler)
	}
	if c.Audit == nil {
		c.Audit = func(*Event) {}
	}
	if c.Now == nil {
		c.Now = time.Now
	}
	if c.Footprint == nil {
		c.Footprint = func(t wire.TopicConfig) float64 { return float64(t.RetentionBytes) }
	}
	if c.Alive == nil {
		c.Alive = func(protocol.BrokerID) bool { return true }
	}
	return c
}

func (c *Config) validate() error {
	switch {
	case c.Self == 0:
		return errors.New("session: no broker ID")
	case c.Meta == nil || c.Leaders == nil || c.Partitions == nil || c.Status == nil:
		return errors.New("session: Meta, Leaders, Partitions and Status are required")
	case c.Limits.MaxBatchBytes > protocol.MaxBatchBytesLimit:
		return errors.New("session: MaxBatchBytes is above the protocol's limit")
	case c.Limits.HeartbeatLost < 2*c.Limits.Heartbeat:
		return errors.New("session: HeartbeatLost must be at least twice Heartbeat")
	}
	return nil
}
