package fakebroker

import (
	"context"
	"strings"

	"github.com/trunkline/trunkline/internal/engine/queue"
	"github.com/trunkline/trunkline/internal/engine/state"
	"github.com/trunkline/trunkline/protocol"
	"github.com/trunkline/trunkline/protocol/wire"
)

// alterSubscription moves or deletes cursors on the partitions that this node leads.
func (s *session) alterSubscription(ctx context.Context, m *managers, r *wire.AlterSubscription) *wire.AlteredSubscription {
	if f := s.n.c.cfg.Altering; f != nil && !r.DryRun {
		f()
	}
	out := &wire.AlteredSubscription{}
	for i := range r.Cursors {
		done, err := s.alterCursor(ctx, m, r, &r.Cursors[i])
		if err != nil {
			e := wire.ErrorFrom(err)
			done.Code, done.Message = e.Code, e.Message
		}
		done.Partition = r.Cursors[i].Partition
		out.Cursors = append(out.Cursors, done)
	}
	return out
}

// alterCursor changes one cursor while its subscription is closed to consumers.
func (s *session) alterCursor(
	ctx context.Context, m *managers, r *wire.AlterSubscription, change *wire.AlterCursor,
) (done wire.AlteredCursor, err error) {
	tp, name := protocol.TopicPartition{Topic: r.Topic, Partition: change.Partition}, r.Subscription
	p, err := s.leaderReplica(tp)
	if hook := s.n.c.cfg.AlterCursor; err == nil && hook != nil {
		err = hook()
	}
	if err != nil {
		return done, err
	}
	release := func() {}
	switch workers := m.queues.Workers(r.Topic, name); {
	case r.Force && r.DryRun:
	case r.Force && !change.Delete && !change.Exclusive:
		release, err = m.consumers.Interrupt(ctx, tp, name)
	case len(workers) > 0:
		err = protocol.Errorf(protocol.CodeInUse, "subscription %s has %d workers, stop them first: %s",
			name, len(workers), strings.Join(workers, ", "))
	default:
		release, err = m.consumers.Reserve(tp, name)
	}
	if err != nil {
		return done, err
	}
	if !r.DryRun {
		defer m.queues.Reload(tp, name)
	}
	defer release()
	record := queue.RecordChanges{
		Remove: func() error {
			s.n.c.forgetFilter(r.Topic, name)
			return nil
		},
		Unshare: func() error { return nil },
	}
	err = m.queues.AlterCursor(ctx, p, r, record, change, &done)
	return done, err
}

// leaderReplica returns this node's replica of a partition that it leads.
func (s *session) leaderReplica(tp protocol.TopicPartition) (replica, error) {
	p, ok := s.n.c.replica(s.n.id, tp)
	if ok {
		_, _, ok = p.Leading()
	}
	if !ok {
		return p, protocol.Errorf(protocol.CodeNotLeader, "node %d does not lead the partition", s.n.id)
	}
	return p, nil
}

// subscriptions describes the subscriptions of a topic on the partitions that this node leads.
func (s *session) subscriptions(m *managers, topic protocol.TopicID) *wire.Subscriptions {
	out := &wire.Subscriptions{Broker: s.n.id}
	s.n.c.mu.Lock()
	for _, p := range s.n.c.topic(topic).parts {
		if p.leader == s.n.id {
			for name, c := range p.st.Cursors() {
				out.Subscriptions = append(out.Subscriptions, p.describe(name, c))
			}
		}
	}
	s.n.c.mu.Unlock()
	for i := range out.Subscriptions {
		sub := &out.Subscriptions[i]
		tp := protocol.TopicPartition{Topic: topic, Partition: sub.Partition}
		if q := sub.Queue; q != nil {
			status, _ := m.queues.Status(tp, sub.Subscription)
			q.Ready, q.Scheduled = status.Split(q.Waiting + q.Delayed)
			sub.Consumers = m.queues.Workers(topic, sub.Subscription)
		} else {
			sub.Active, sub.Consumers = m.consumers.Consumers(tp, sub.Subscription)
		}
	}
	return out
}

// describe returns what the partition has committed of a subscription.
func (p *partition) describe(name string, c state.Cursor) wire.SubscriptionState {
	sub := wire.SubscriptionState{
		Partition: p.tp.Partition, Subscription: name, Cursor: c.Offset, Activation: c.Activation,
		OldestMillis: p.ageMillis(c.Offset), Filter: p.c.topic(p.tp.Topic).filters[name],
	}
	if t, shared := p.st.QueueStats(name); shared {
		sub.Queue = &wire.QueueState{
			Waiting: t.Waiting, Held: t.Held, Delayed: t.Delayed, Letters: t.Letters, Final: t.Final,
			ParkedKeys: uint32(t.ParkedKeys), MostAttempts: t.MostAttempts,
		}
	}
	if policy := policyOf(c); policy != nil {
		sub.Policy = policy
		if protocol.NamesDeadLetterTopic(policy.DeadLetterTo) {
			sub.DeadLetterTo = policy.DeadLetterTo
		}
	}
	return sub
}

// parked returns one page of the parked keys of a partition.
func (s *session) parked(m *managers, r *wire.ListParked) (*wire.ParkedKeys, error) {
	p, err := s.leaderReplica(protocol.TopicPartition{Topic: r.Topic, Partition: r.Partition})
	if err != nil {
		return nil, err
	}
	return m.queues.ListParked(p, r)
}

// manageMessages looks up, cancels or reschedules messages of a partition.
func (s *session) manageMessages(ctx context.Context, m *managers, r *wire.ManageMessages) (*wire.MessageStatuses, error) {
	statuses, err := m.queues.Messages(ctx, r, nil)
	if p, ok := s.n.c.replica(s.n.id, protocol.TopicPartition{Topic: r.Topic, Partition: r.Partition}); ok {
		err = p.withLeaderHint(err)
	}
	return statuses, err
}
