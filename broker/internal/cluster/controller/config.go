package controller

import (
	"cmp"
	"context"
	"errors"
	"log/slog"
	"time"

	"github.com/prometheus/client_golang/prometheus"

	"github.com/trunkline/trunkline/broker/internal/cluster/meta"
	"github.com/trunkline/trunkline/broker/internal/raft/raftnode"
	"github.com/trunkline/trunkline/broker/internal/replica/fsm"
	"github.com/trunkline/trunkline/broker/internal/replica/partition"
	"github.com/trunkline/trunkline/broker/internal/storage/storefs"
	"github.com/trunkline/trunkline/protocol"
)

// Meta is the part of meta.Service that the controller uses.
type Meta interface {
	Image() *meta.Image
	Changed() <-chan struct{}
	// Sync returns once Image holds everything committed before the call.
	Sync(context.Context) error
}

// Config describes a Controller. Optional fields say so.
type Config struct {
	Self    protocol.BrokerID
	Dir     string     // of all partitions of this broker; created by Start
	DirID   meta.DirID // of the broker's data directory
	Meta    Meta
	Leaders *meta.Leaders
	Node    *raftnode.Node
	// Founders are the brokers that founded the metadata shard, the preferred leader first; a broker that joined need not know
	// them. On the voters of the shard it takes part in takeovers and Drain like a partition.
	Founders []protocol.BrokerID

	// Upgraded is closed once replicas may start; see package upgrade. nil: at once.
	Upgraded <-chan struct{}

	// Machine and Partition are what all replicas have in common; what belongs to one replica is filled in. Optional.
	Machine   fsm.Config
	Partition partition.Config

	Broadcast func([]byte)                 // at most meta.MaxAnnounceBytes to all other brokers; must not block
	Alive     func(protocol.BrokerID) bool // nil: all
	CanLead   func(protocol.BrokerID) bool // candidates for Drain: alive, and do not stop themselves; nil: as Alive
	CanServe  func(protocol.BrokerID) bool // candidates for ShedLeaderships: of CanLead, and would take publishes; nil: as CanLead
	// Aside tells which brokers would hand on at once what they lead, because they stop or are drained: they stand for election last, this
	// one too. nil: none.
	Aside func(protocol.BrokerID) bool
	// Settled reports whether no broker is likely to have missed a broadcast lately. nil: one may have.
	Settled func() bool
	// Steady tells which brokers may be given the leaderships that they are preferred for: those of CanServe that have been alive for a
	// while. nil: none, leaderships stay where they are.
	Steady       func(protocol.BrokerID) bool
	Parallel     int           // replicas started at one time. Default 16.
	FetchFrom    FetchFrom     // repairs damaged replicas; nil: they stay damaged
	ScrubEvery   time.Duration // between the beginnings of two scrubs of all that is stored. Default 24 h.
	ScrubFirst   time.Duration // from the start to the first scrub. Default a tenth of ScrubEvery.
	ScrubRate    int           // bytes a second that a scrub reads at most. Default 16 MiB.
	MoveRate     int           // bytes a second of snapshots sent for moves that repair nothing, of all partitions together. Default 16 MiB.
	RefreshEvery time.Duration // between repeated announcements. Default 1 s.
	// Diverged tells whose replicas differ, meta.Metadata included: they are neither repaired from each other nor erased. nil: none.
	Diverged func(protocol.TopicPartition) bool
	// Compare returns nil if the replica of a shard on another broker is not known to differ from the local one. nil: none does.
	Compare func(ctx context.Context, shard uint64, with protocol.BrokerID) error
	// OnLeader is called when a replica learns of a change of its leader. It must not block. Optional.
	OnLeader func()
	// MaxReplicas is the number of running replicas at which no new one is created. Optional.
	MaxReplicas int
	// Sleep also needs the clocks of Partition. Optional.
	Sleep SleepConfig
	// OnSize is told the numbers of local replicas and of brokers, before new replicas start. It must not block. Optional.
	OnSize func(awake, asleep, brokers int)
	// OnFatal is called when the broker must not go on, with a message for its operator; replicas may call it again. Optional.
	OnFatal func(error)
	// OnFault is called when Faults has a new entry. It must not block. Optional.
	OnFault func()

	FS         storefs.FS            // default storefs.OS
	Log        *slog.Logger          // nil: none
	Registerer prometheus.Registerer // nil: no metrics
}

// Defaults of Config.
const (
	DefaultScrubEvery = 24 * time.Hour
	DefaultScrubRate  = 16 << 20
	DefaultMoveRate   = 16 << 20
)

// Retry of a start or removal that failed, and the parallelism of removals and transfers.
const (
	retryMin         = 200 * time.Millisecond
	retryMax         = 30 * time.Second
	removeParallel   = 4
	transferParallel = 16
)

func (c Config) withDefaults() Config {
	if c.Broadcast == nil {
		c.Broadcast = func([]byte) {}
	}
	if c.Alive == nil {
		c.Alive = func(protocol.BrokerID) bool { return true }
	}
	if c.CanLead == nil {
		c.CanLead = c.Alive
	}
	if c.CanServe == nil {
		c.CanServe = c.CanLead
	}
	if c.Aside == nil {
		c.Aside = func(protocol.BrokerID) bool { return false }
	}
	if c.Settled == nil {
		c.Settled = func() bool { return false }
	}
	if c.Steady == nil {
		c.Steady = func(protocol.BrokerID) bool { return false }
	}
	if c.Parallel <= 0 {
		c.Parallel = 16
	}
	if c.RefreshEvery <= 0 {
		c.RefreshEvery = time.Second
	}
	if c.ScrubEvery <= 0 {
		c.ScrubEvery = DefaultScrubEvery
	}
	if c.ScrubFirst <= 0 {
		c.ScrubFirst = c.ScrubEvery / 10
	}
	if c.ScrubRate <= 0 {
		c.ScrubRate = DefaultScrubRate
	}
	if c.MoveRate <= 0 {
		c.MoveRate = DefaultMoveRate
	}
	if c.Diverged == nil {
		c.Diverged = func(protocol.TopicPartition) bool { return false }
	}
	if c.Compare == nil {
		c.Compare = func(context.Context, uint64, protocol.BrokerID) error { return nil }
	}
	if c.OnLeader == nil {
		c.OnLeader = func() {}
	}
	if c.OnFatal == nil {
		c.OnFatal = func(error) {}
	}
	if c.OnFault == nil {
		c.OnFault = func() {}
	}
	c.FS = cmp.Or(c.FS, storefs.OS)
	c.Log = cmp.Or(c.Log, slog.New(slog.DiscardHandler))
	return c
}

func (c *Config) validate() error {
	switch {
	case c.Self == 0:
		return errors.New("controller: config: broker ID is 0")
	case c.Dir == "":
		return errors.New("controller: config: no directory")
	case c.Meta == nil || c.Leaders == nil:
		return errors.New("controller: config: no metadata")
	}
	return nil
}
