package recovery

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"time"

	"golang.org/x/sync/errgroup"

	"github.com/trunkline/trunkline/broker/internal/cluster/controller"
	"github.com/trunkline/trunkline/broker/internal/cluster/meta"
	"github.com/trunkline/trunkline/broker/internal/raft/raftnet"
	"github.com/trunkline/trunkline/broker/internal/raft/raftnode"
	"github.com/trunkline/trunkline/internal/engine/state"
	"github.com/trunkline/trunkline/internal/wait"
	"github.com/trunkline/trunkline/protocol"
)

// probeTimeout is how long a broker that is named as lost gets to answer. It is shorter than answerTimeout.
const probeTimeout = 2 * time.Second

// order is what the coordinator of a recovery asks of a survivor. Every order can be repeated.
type order struct {
	Lost []protocol.BrokerID

	Probe   bool              `json:",omitempty"` // asks for report.Reachable and report.Members
	Sync    bool              `json:",omitempty"` // waits for the current metadata first
	Refuse  bool              `json:",omitempty"` // durably refuses the lost directories
	List    bool              `json:",omitempty"` // asks for report.Copies and report.Begun
	Preview bool              `json:",omitempty"` // asks for report.Metadata
	Evict   []raftnode.Stored `json:",omitempty"` // voters to remove from the shards that the survivor leads
	Discard *placed           `json:",omitempty"` // a damaged copy to keep for a salvage
	Force   *forceOrder       `json:",omitempty"`
}

// forceOrder makes a replica the only voter of its shard.
type forceOrder struct {
	TP             protocol.TopicPartition
	Shard, Replica uint64
	Term, Index    uint64
	Timeline       state.Timeline
	Revocations    [][]byte `json:",omitempty"` // for the metadata; see [meta.Machine.Revoke]
}

// report is the answer to an order.
type report struct {
	Reachable, Members []protocol.BrokerID
	Copies             []survivingCopy
	Begun              bool
	Metadata           []byte // a snapshot with the whole local log, unless it is too large
}

// execute carries out an order on this broker.
func (m *Manager) execute(ctx context.Context, o *order) (r report, err error) {
	if o.Sync {
		if err := m.parts.Meta.Sync(ctx); err != nil || m.Isolated() {
			return r, errors.New("it does not have the current metadata yet")
		}
	}
	if o.Refuse {
		if err := m.refuse(o.Lost); err != nil {
			return r, err
		}
	}
	switch {
	case o.Probe:
		r = m.probe(ctx, o.Lost)
	case o.List:
		r, err = m.listCopies(o.Lost)
	case o.Preview:
		r.Metadata, err = m.previewMetadata()
	case o.Discard != nil:
		err = m.exclusively(ctx, o.Discard.Shard, o.Discard.TP, func(r *replica) error { return m.discard(ctx, r, 0) })
	case o.Force != nil:
		err = m.exclusively(ctx, o.Force.Shard, o.Force.TP, func(r *replica) error { return m.force(ctx, r, o) })
	default:
		err = m.evict(ctx, o.Evict)
	}
	return r, err
}

// probe looks for the lost directories at their addresses. An empty broker that waits there does not count.
func (m *Manager) probe(ctx context.Context, lost []protocol.BrokerID) report {
	ctx, cancel := context.WithTimeout(ctx, probeTimeout)
	defer cancel()
	peers, addrs := m.parts.Dir.Identity().Peers, m.parts.Dir.Addresses()
	answered := make([]protocol.BrokerID, len(lost))
	var g errgroup.Group
	for i, b := range lost {
		if peer, known := peers[b]; known {
			g.Go(func() error {
				hello, _, _ := m.parts.Net.Discover(ctx, addrs[b]) // A refusal is an answer too.
				// The original of a renamed copy has the same directory, but another cluster.
				if hello.DirID == peer.Dir && hello.ClusterID == m.parts.Net.Self().ClusterID {
					answered[i] = b
				}
				return nil
			})
		}
	}
	_ = g.Wait() // the functions return nil
	return report{Reachable: slices.DeleteFunc(answered, func(b protocol.BrokerID) bool { return b == 0 }), Members: slices.Sorted(maps.Keys(peers))}
}

func (m *Manager) refuse(lost []protocol.BrokerID) error {
	for b, peer := range m.parts.Dir.Identity().Peers {
		if !slices.Contains(lost, b) || meta.DirID(peer.Dir).Lost() {
			continue
		}
		if err := m.parts.Dir.RefuseLost(peer.Dir); err != nil {
			return err
		}
		m.parts.Net.CloseReplaced(b, [16]byte{})
	}
	return nil
}

func (m *Manager) listCopies(lost []protocol.BrokerID) (r report, err error) {
	im, id := m.parts.Meta.Image(), m.parts.Dir.Identity()
	copies, applied := map[uint64]survivingCopy{raftnode.MetaShard: {Generation: im.Timeline.Generation}}, map[uint64]uint64{}
	for _, p := range placedOn(im, m.cfg.Self) {
		var k survivingCopy
		if running, ok := m.parts.Controller.Get(p.TP); ok {
			machine := running.FSM()
			applied[p.Shard], k.Generation, k.LastAppendMs = machine.Applied(), machine.Generation(), machine.LastAppend()
			_, k.Next = machine.Bounds()
		} else if s, ok := m.parts.Controller.Sleeping(p.TP); ok {
			k.Generation, k.LastAppendMs, k.Next = s.Generation, s.LastAppend, s.Next
		}
		copies[p.Shard] = k
	}
	logs, err := m.parts.Node.LogSummaries(applied)
	for _, log := range logs {
		k := copies[log.Shard]
		k.LogSummary, k.Damaged = log, log.Unreadable
		copies[log.Shard] = k
	}
	for _, f := range m.parts.Controller.Faults() {
		k := copies[f.Shard]
		k.Damaged = k.Damaged || !errors.Is(f.Err, controller.ErrSuspended)
		copies[f.Shard] = k
	}
	for shard, k := range copies {
		k.Shard, k.Broker, k.Fenced = shard, m.cfg.Self, m.parts.Node.Fenced(shard)
		r.Copies = append(r.Copies, k)
	}
	r.Begun = slices.ContainsFunc(lost, func(b protocol.BrokerID) bool { return slices.Contains(id.Lost, id.Peers[b].Dir) })
	return r, err
}

func (m *Manager) previewMetadata() ([]byte, error) {
	machine, err := meta.NewRaftNode(m.parts.Node).ReplayAll()
	if err != nil {
		return nil, err
	}
	var snapshot bytes.Buffer
	if err := machine.SaveSnapshot(&snapshot, nil, nil); err != nil || snapshot.Len() > raftnet.MaxFetchBytes/2 {
		return nil, err
	}
	return snapshot.Bytes(), nil
}

// force returns once the replica leads on its own. A fence is lifted first, because no other replica could lift it.
func (m *Manager) force(ctx context.Context, r *replica, o *order) error {
	f, node := o.Force, m.parts.Node
	if err := m.unfence(ctx, r); err != nil {
		return err
	}
	return wait.Until(ctx, catchUpEvery, func() (err error) {
		m.parts.Controller.Needed(f.Shard)
		if l, _ := node.Leader(f.Shard); l.Leader != 0 && l.Term > f.Term {
			return nil
		}
		if f.TP == meta.Metadata {
			err = m.forceMetadata(o.Lost, f)
		} else if _, exists := m.parts.Meta.Image().Partition(f.TP); !exists {
			return nil
		} else {
			seed := raftnode.Seed{Shard: f.Shard, Replica: f.Replica, Term: f.Term, Index: f.Index}
			err = m.parts.Controller.Force(ctx, seed, state.TimelineCommand(f.Timeline))
		}
		if err != nil {
			return err
		}
		node.Campaign(f.Shard)
		return fmt.Errorf("shard %d has not elected its leader yet", f.Shard)
	})
}

func (m *Manager) unfence(ctx context.Context, r *replica) error {
	if !m.parts.Node.Fenced(r.Shard) {
		return nil
	}
	m.mu.Lock()
	r.fault = nil // The coordinator never chooses a damaged copy, so this one is only suspended.
	m.mu.Unlock()
	return m.keepOwn(ctx, r)
}

func (m *Manager) forceMetadata(lost []protocol.BrokerID, f *forceOrder) error {
	if m.parts.Node.MetaReplica() != f.Replica { // It has been forced already.
		return nil
	}
	step := meta.Recovery{Lost: lost, Generation: f.Timeline.Generation, TimeMs: f.Timeline.TimeMs, LostSinceMs: f.Timeline.LostSinceMs}
	err := meta.NewRaftNode(m.parts.Node).Force(m.parts.Meta.Machine(), m.cfg.Self, f.Revocations, step, f.Term, f.Index)
	if err != nil {
		m.parts.Restart(fmt.Errorf("recover the metadata: %w", err))
	}
	return err
}

func (m *Manager) evict(ctx context.Context, voters []raftnode.Stored) error {
	node := m.parts.Node
	for _, v := range voters {
		m.parts.Controller.WakeForRecovery(ctx, v.Shard, 0)
		if l, _ := node.Leader(v.Shard); !l.Self {
			continue
		}
		members, err := node.Membership(ctx, v.Shard)
		if _, votes := members.Voters[v.Replica]; votes {
			err = node.RemoveReplica(ctx, v.Shard, v.Replica, members.ConfigChangeID)
		}
		if err != nil {
			return err
		}
	}
	return nil
}
