package fakebroker

import (
	"maps"
	"slices"
	"strings"
	"time"

	"github.com/trunkline/trunkline/internal/state"
	"github.com/trunkline/trunkline/protocol"
	"github.com/trunkline/trunkline/protocol/wire"
)

// alterSubscription moves or deletes cursors on the partitions that this node leads. Called with Cluster.mu held.
func (s *session) alterSubscription(r *wire.AlterSubscription) (*wire.Response, error) {
	if c := s.n.c; c.cfg.Altering != nil && !r.DryRun {
		c.mu.Unlock()
		c.cfg.Altering()
		c.mu.Lock()
	}
	out := &wire.AlteredSubscription{}
	for i := range r.Cursors {
		done, err := s.alterCursor(r, &r.Cursors[i])
		if err != nil {
			done.Code, done.Message = err.Code, err.Message
		}
		done.Partition = r.Cursors[i].Partition
		out.Cursors = append(out.Cursors, done)
	}
	return &wire.Response{AlterSubscription: out}, nil
}

func (s *session) alterCursor(r *wire.AlterSubscription, change *wire.AlterCursor) (done wire.AlteredCursor, _ *protocol.Error) {
	p := s.n.c.partition(protocol.TopicPartition{Topic: r.Topic, Partition: change.Partition})
	if p == nil || p.leader != s.n.id {
		return done, protocol.Errorf(protocol.CodeNotLeader, "node %d does not lead the partition", s.n.id)
	}
	sub := p.subs[r.Subscription]
	names := slices.Collect(maps.Keys(p.members(r.Subscription)))
	if sub != nil {
		names = slices.AppendSeq(names, maps.Keys(sub.members))
	}
	if c, ok := p.st.Cursor(r.Subscription); ok || sub != nil {
		done.Existed, done.From = true, max(c.Offset, p.st.Start)
	}
	if len(names) > 0 {
		return wire.AlteredCursor{}, protocol.Errorf(protocol.CodeInUse, "subscription %s has consumers, stop them first: %s", r.Subscription, strings.Join(names, ", "))
	}
	if change.Delete {
		if !r.DryRun {
			delete(p.subs, r.Subscription)
			delete(p.queues, r.Subscription)
			p.st.Apply(state.CursorDelete(r.Subscription))
		}
		return done, nil
	}
	if change.Exclusive {
		if q, shared := p.st.Queue(r.Subscription); shared {
			done.Again = q.FinalCount()
		}
		done.To = done.From
		if !r.DryRun {
			p.st.Apply(state.QueueClose(r.Subscription))
			delete(p.queues, r.Subscription)
		}
		return done, nil
	}
	done.To = min(max(p.position(change.To), p.st.Start), p.st.Next)
	if r.DryRun {
		return done, nil
	}
	if sub == nil {
		p.subs[r.Subscription] = &subscription{p: p, name: r.Subscription, members: make(map[string]*member)}
	}
	for _, o := range state.CursorSeek(r.Subscription, done.To) {
		p.st.Apply(o)
	}
	if q := p.queues[r.Subscription]; q != nil {
		p.st.Apply(state.QueueOpen(r.Subscription, done.To, q.st.Policy))
		q.begin()
	}
	return done, nil
}

// position returns where a start is.
func (p *partition) position(from wire.From) protocol.Offset {
	switch from.Kind {
	case wire.FromLatest:
		return p.st.Next
	case wire.FromOffset:
		return protocol.Offset(from.Value)
	case wire.FromTime:
		return p.offsetForTime(int64(from.Value))
	}
	return p.st.Start
}

func (s *session) cursors(id protocol.TopicID) *wire.Subscriptions {
	out := &wire.Subscriptions{Broker: s.n.id}
	for _, t := range s.n.c.topics {
		if t.id != id {
			continue
		}
		for _, p := range t.parts {
			if p.leader != s.n.id {
				continue
			}
			for name, sub := range p.subs {
				if p.queues[name] == nil {
					out.Subscriptions = append(out.Subscriptions, sub.state(p.tp.Partition, name))
				}
			}
			for _, q := range p.queues {
				out.Subscriptions = append(out.Subscriptions, q.state())
			}
		}
	}
	return out
}

// parked lists the parked keys of a partition, all in one answer. Called with Cluster.mu held.
func (s *session) parked(r *wire.ListParked) (*wire.ParkedKeys, error) {
	w := &worker{open: wire.WorkOpen{Topic: r.Topic, Subscription: r.Subscription, Broker: s.n.id}}
	queues := w.queues(s.n.c)
	i := slices.IndexFunc(queues, func(q *queue) bool { return q.p.tp.Partition == r.Partition })
	if i < 0 {
		return nil, protocol.Errorf(protocol.CodeNotFound, "the partition has no shared subscription %q", r.Subscription)
	}
	out := &wire.ParkedKeys{}
	_, keys := queues[i].st.ParkedKeys()
	for k, until := range keys {
		key := wire.ParkedKey{Key: k}
		if until != 0 {
			key.LeftMillis = uint64(max(1, until-time.Now().UnixMilli()))
		}
		if k > r.After {
			out.Keys = append(out.Keys, key)
		}
	}
	slices.SortFunc(out.Keys, func(a, b wire.ParkedKey) int { return strings.Compare(a.Key, b.Key) })
	return out, nil
}
