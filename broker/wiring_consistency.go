package broker

import (
	"context"
	"errors"
	"slices"
	"sync/atomic"
	"time"

	"github.com/trunkline/trunkline/broker/internal/cluster/meta"
	"github.com/trunkline/trunkline/broker/internal/raft/raftnode"
	"github.com/trunkline/trunkline/broker/internal/replica/consistency"
	"github.com/trunkline/trunkline/protocol"
)

// divergedFile lists the replicas that are known to differ from those of other brokers.
const divergedFile = "diverged.json"

// installCheckLimit bounds the comparison before a snapshot is installed. Raft offers the snapshot again if it is exceeded.
const installCheckLimit = 10 * time.Second

// comparer connects the consistency checker to the replicas of this broker, and to Raft.
type comparer struct {
	*consistency.Checker
	b *Broker
	// started is set once the metadata and the controller exist. Peers can ask before that.
	started atomic.Bool
	// metaDiscarded is set when the operator has discarded this copy of the metadata, which lives on until the broker has restarted.
	metaDiscarded atomic.Bool
}

var (
	_ consistency.Cluster = (*comparer)(nil)
	_ raftnode.Guard      = (*comparer)(nil)
)

func (b *Broker) openComparer(context.Context) error {
	c := &comparer{b: b}
	c.Checker = consistency.New(consistency.Config{
		Cluster: c, FS: b.cfg.machine.FS, Path: b.dir.File(divergedFile), Log: b.log, Registerer: b.reg,
		RefusesLeader: c.refusesLeader,
		Fetch: func(ctx context.Context, to protocol.BrokerID, request []byte) ([]byte, error) {
			return b.net.Fetch(ctx, to, request)
		},
	})
	b.comparer = c
	return nil
}

// Hosted implements consistency.Cluster.
func (c *comparer) Hosted() []protocol.TopicPartition {
	return append([]protocol.TopicPartition{meta.Metadata}, c.b.controller.Hosted()...)
}

// Replica implements consistency.Cluster.
func (c *comparer) Replica(tp protocol.TopicPartition) consistency.Replica {
	if !c.started.Load() {
		return nil
	}
	if tp == meta.Metadata {
		if m := c.b.meta.Machine(); c.replayed(m) && !c.metaDiscarded.Load() {
			return m
		}
	} else if p, ok := c.b.controller.Get(tp); ok && p.FSM().Ready() == nil {
		return p.FSM()
	} else if s, sleeps := c.b.controller.Sleeping(tp); sleeps {
		return s.Summary
	}
	return nil
}

// replayed reports whether the metadata has loaded its snapshot and applied what was committed before this start.
func (c *comparer) replayed(m *meta.Machine) bool {
	to, running := c.b.node.ReplaysTo(raftnode.MetaShard)
	return running && m.Applied() >= to && (m.Image().Version > 0 || !c.b.node.HasSnapshot(raftnode.MetaShard))
}

// Peers implements consistency.Cluster. Every broker has a copy of the metadata.
func (c *comparer) Peers(tp protocol.TopicPartition) (peers []protocol.BrokerID, known bool) {
	if !c.started.Load() {
		return nil, false
	}
	if tp == meta.Metadata {
		return c.b.dir.PeerIDs(), c.b.members.Registered()
	}
	if p, ok := c.b.meta.Image().Placement(tp); ok {
		if peers = p.Brokers(); p.Move != nil && p.Move.Add.Broker != 0 {
			peers = append(peers, p.Move.Add.Broker)
		}
	}
	// A broker that has registered since its start has applied all older changes of the placement.
	return slices.DeleteFunc(peers, func(id protocol.BrokerID) bool { return id == c.b.cfg.Broker }), c.b.members.Registered()
}

func (c *comparer) refusesLeader(tp protocol.TopicPartition) bool {
	if !c.started.Load() {
		return false
	}
	if tp == meta.Metadata {
		return c.b.node.RefusesLeader(raftnode.MetaShard)
	}
	p, ok := c.b.meta.Image().Partition(tp)
	return ok && c.b.node.RefusesLeader(p.Shard)
}

// partitionOf returns the partition of a shard that runs here.
func (c *comparer) partitionOf(shard uint64) (protocol.TopicPartition, bool) {
	if shard == raftnode.MetaShard {
		return meta.Metadata, !c.metaDiscarded.Load()
	}
	if !c.started.Load() {
		return protocol.TopicPartition{}, false
	}
	return c.b.controller.PartitionOf(shard)
}

// Conflict implements raftnode.Guard.
func (c *comparer) Conflict(shard uint64, peer protocol.BrokerID, index uint64, reason string) {
	if tp, ok := c.partitionOf(shard); ok && peer != 0 {
		c.Report(tp, peer, index, reason)
	}
}

// MaySend implements raftnode.Guard.
func (c *comparer) MaySend(shard uint64) bool {
	tp, ok := c.partitionOf(shard)
	return ok && !c.Diverged(tp)
}

// MayInstall implements raftnode.Guard. A broker that returns may be offered a snapshot before the first round, while it has the
// only copy of acknowledged records.
func (c *comparer) MayInstall(shard uint64, from protocol.BrokerID) bool {
	if c.b.node.Empty(shard) { // a new or re-created replica has nothing to lose
		return true
	}
	err := c.confirm(c.b.ctx, shard, from)
	if err != nil && c.b.ctx.Err() == nil {
		c.b.log.Warn("snapshot refused", "shard", shard, "peer", uint64(from), "error", err)
	}
	return err == nil
}

// confirm compares the local replica of a shard with that of a peer; see consistency.Checker.Confirm.
func (c *comparer) confirm(ctx context.Context, shard uint64, peer protocol.BrokerID) error {
	tp, ok := c.partitionOf(shard)
	if !ok {
		return errors.New("the replica is not running")
	}
	ctx, cancel := context.WithTimeout(ctx, installCheckLimit)
	defer cancel()
	return c.Confirm(ctx, tp, peer)
}

// frozen reports whether a partition must stay on its brokers. While the metadata differs, no placement can be trusted.
func (c *comparer) frozen(tp protocol.TopicPartition) bool {
	return c.Diverged(tp) || c.Diverged(meta.Metadata)
}
