package partition

import (
	"cmp"
	"context"
	"errors"
	"log/slog"
	"time"

	"github.com/trunkline/trunkline/broker/internal/raft/raftnode"
	"github.com/trunkline/trunkline/broker/internal/replica/fsm"
	"github.com/trunkline/trunkline/internal/engine/state"
	"github.com/trunkline/trunkline/protocol"
)

// Node is the part of raftnode.Node that a partition uses.
type Node interface {
	Propose(shard uint64, cmd []byte) (*raftnode.Proposal, error)
	Barrier(ctx context.Context, shard uint64) error
	Current(shard uint64) (stale <-chan struct{}, ok bool)
	Transfer(ctx context.Context, shard uint64, to protocol.BrokerID, h raftnode.Handover) error
	Compact(ctx context.Context, shard, keepFrom uint64) error
	EraseCompacted(shard uint64)
	LogSize(shard, upTo uint64) (entries, bytes uint64)
	KeepFrom(shard, upTo, bytes uint64) uint64
	SlowestMatch(shard uint64) uint64
}

// Queues is the part of queue.Manager that a partition uses.
type Queues interface {
	Follow(protocol.TopicPartition)
	Release(tp protocol.TopicPartition, below protocol.Offset, maxAge uint64) protocol.Offset
	Evict(ctx context.Context, tp protocol.TopicPartition, below protocol.Offset) bool
}

// Config describes one replica. The zero value of an optional field is its default.
type Config struct {
	TP    protocol.TopicPartition
	Topic string // its name, for logs
	Shard uint64
	Self  protocol.BrokerID
	Node  Node
	FSM   *fsm.Machine // the state machine that Node runs for Shard
	// Queues returns the broker's shared subscriptions, or nil while it starts. Optional.
	Queues func() Queues
	// Reserve is optional. Without it, all appends are refused while the disk is low.
	Reserve Reserve

	// MaxPendingBytes bounds the batches accepted and not yet answered; Append waits at the bound. Default 8 MiB.
	MaxPendingBytes int
	// MaxProposalBytes is where a proposal takes no further operation. The default of 320 KiB stays in the
	// processor's cache while it is copied.
	MaxProposalBytes int
	// MaxProposals bounds the proposals outstanding, besides maxLargeProposals. Default 4.
	MaxProposals int
	// ProposalTimeout is after how long a proposal that does not end is given up and made again, in a new epoch.
	// It is a backstop: lost leadership and lost proposals are noticed at once. Default 5 s.
	ProposalTimeout time.Duration
	// PendingTimeout is after how long an operation whose proposals keep failing is answered as failed. Default 10 s.
	PendingTimeout time.Duration

	// RetentionEvery is how often the leader looks for records that are too old. Default 1 min. See SetRetention.
	RetentionEvery time.Duration
	// RetentionPaused reports whether records are kept however old they are. Limits on the size still apply, because they
	// protect the disk. It must not block. Optional.
	RetentionPaused func() bool
	// History says how long and up to which size the events of jobs are kept. Default: any age, and 1 GiB.
	History state.HistoryLimits
	// Subscriptions returns the names of the topic's subscriptions, including those without a cursor here. It must not
	// block. Optional; see SetQueueRetention.
	Subscriptions func() []string
	// InheritedQueues returns those that are shared and older than the partition, so that they get all its records. It must
	// not block. Optional.
	InheritedQueues func() []string
	// CompactBytes and CompactEntries are the sizes at which the Raft log is compacted, whichever comes first; the
	// newest half is kept. A small retention lowers the first: see logLimit. Defaults 64 MiB and 20 000.
	CompactBytes   uint64
	CompactEntries uint64
	// CompactAfter is the greatest age of the Raft log while AllPresent reports that no replica is away or being
	// created. The default is 10 min. A nil AllPresent means always.
	CompactAfter time.Duration
	AllPresent   func() bool
	// MaintenanceEvery is how often retention and compaction are checked if little is published. Default 2 s.
	MaintenanceEvery time.Duration

	// Now is the time that the brokers agree on, for stamps and for the age of records. Default time.Now. TimeKnown
	// reports whether they agree; nil means always.
	Now       func() time.Time
	TimeKnown func() bool
	// Steady and SteadyKnown replace those two in a compacted partition, and default to them. Steady does not follow
	// steps of the clock.
	Steady      func() time.Time
	SteadyKnown func() bool

	// Carryover is set for a replica that has slept, and StartClock then says how far the wall clock can be trusted. Optional.
	Carryover  *Carryover
	StartClock *StartClock

	// Recovery returns the cluster's latest forced timeline, whose Generation is 0 if there was none. It is optional.
	Recovery func() state.Timeline

	// Lease returns the site's lease on its archive, or 0, and a time such that no promotion relies on a
	// [state.Reservation] that was replaced before it. It must not block. Optional.
	Lease func() (lease time.Duration, covered time.Time)

	// Refusal returns why the broker must neither accept nor acknowledge anything now, or nil. It is optional.
	Refusal func() *protocol.Error

	// Version returns the newest command version that all brokers know, which never decreases. It is called for each
	// proposal. nil means state.VersionSafeguards.
	Version func() state.Version

	// OnLeading is called for each epoch that is begun and applied here, before anything is proposed in it. OnFollowing
	// is called when a leadership ends that has had such an epoch. The calls come in order, from one goroutine at a
	// time, and must not block.
	OnLeading   func(protocol.Epoch)
	OnFollowing func()
	// OnFailed receives the error of a failed checkpoint, which is final for the state machine. It may be called again,
	// and must not block.
	OnFailed func(error)

	Log     *slog.Logger
	Metrics *Metrics // shared by all partitions; nil: none
}

func (c Config) withDefaults() Config {
	c.MaxPendingBytes = cmp.Or(c.MaxPendingBytes, 8<<20)
	c.MaxProposalBytes = cmp.Or(c.MaxProposalBytes, 320<<10)
	c.MaxProposals = cmp.Or(c.MaxProposals, 4)
	c.ProposalTimeout = cmp.Or(c.ProposalTimeout, 5*time.Second)
	c.PendingTimeout = cmp.Or(c.PendingTimeout, 10*time.Second)
	c.History.Bytes = cmp.Or(c.History.Bytes, 1<<30)
	c.RetentionEvery = cmp.Or(c.RetentionEvery, time.Minute)
	c.CompactBytes = cmp.Or(c.CompactBytes, 64<<20)
	c.CompactEntries = cmp.Or(c.CompactEntries, 20_000)
	c.CompactAfter = cmp.Or(c.CompactAfter, 10*time.Minute)
	c.MaintenanceEvery = cmp.Or(c.MaintenanceEvery, 2*time.Second)
	if c.Now == nil {
		c.Now = time.Now
	}
	if c.Refusal == nil {
		c.Refusal = func() *protocol.Error { return nil }
	}
	if c.RetentionPaused == nil {
		c.RetentionPaused = func() bool { return false }
	}
	if c.Lease == nil {
		c.Lease = func() (time.Duration, time.Time) { return 0, time.Time{} }
	}
	if c.TimeKnown == nil {
		c.TimeKnown = func() bool { return true }
	}
	if c.Steady == nil {
		c.Steady, c.SteadyKnown = c.Now, c.TimeKnown
	}
	if c.InheritedQueues == nil {
		c.InheritedQueues = func() []string { return nil }
	}
	if c.Subscriptions == nil {
		c.Subscriptions = func() []string { return nil }
	}
	if c.AllPresent == nil {
		c.AllPresent = func() bool { return true }
	}
	if c.Version == nil {
		c.Version = func() state.Version { return state.VersionSafeguards }
	}
	if c.OnLeading == nil {
		c.OnLeading = func(protocol.Epoch) {}
	}
	if c.OnFollowing == nil {
		c.OnFollowing = func() {}
	}
	if c.OnFailed == nil {
		c.OnFailed = func(error) {}
	}
	c.Log = cmp.Or(c.Log, slog.New(slog.DiscardHandler))
	if c.Metrics == nil {
		c.Metrics = NewMetrics(nil)
	}
	c.Log = c.Log.With("topic", c.Topic, "partition", uint32(c.TP.Partition), "shard", c.Shard)
	return c
}

func (c Config) validate() error {
	switch {
	case c.Node == nil || c.FSM == nil:
		return errors.New("partition: config: no node or state machine")
	case c.Self == 0 || c.Shard == 0:
		return errors.New("partition: config: no broker ID or shard")
	case c.MaxPendingBytes < 1 || c.MaxProposalBytes < 1 || c.MaxProposals < 1:
		return errors.New("partition: config: a bound is not positive")
	case min(c.ProposalTimeout, c.PendingTimeout, c.MaintenanceEvery, c.RetentionEvery) <= 0:
		return errors.New("partition: config: a duration is not positive")
	}
	return nil
}
