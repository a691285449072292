package sessionservice

import (
	"bytes"
	"context"
	"errors"

	"golang.org/x/sync/errgroup"

	"github.com/trunkline/trunkline/broker/internal/mqtt/session"
	"github.com/trunkline/trunkline/broker/internal/mqtt/sessionstore"
	"github.com/trunkline/trunkline/broker/internal/peer/leaderclient"
	"github.com/trunkline/trunkline/internal/engine/framesink"
	"github.com/trunkline/trunkline/internal/engine/queue"
	"github.com/trunkline/trunkline/protocol"
	"github.com/trunkline/trunkline/protocol/wire"
)

// queueCalls bounds the partitions on which a queue is being opened or deleted at a time.
const queueCalls = 64

// sessionGroups implements [session.Groups] and [sessionstore.Groups] on the cluster's work queues.
type sessionGroups struct{ s *Service }

func (g sessionGroups) Ask(ctx context.Context, r *wire.UpdateSessionGroup) (*wire.SessionGroupUpdated, error) {
	to := protocol.TopicPartition{Topic: r.Group.Topic, Partition: r.Partition}
	if r.Action != wire.GroupOpenQueue {
		to = protocol.TopicPartition{Topic: g.s.cfg.InternalTopic(protocol.SessionsTopic).ID, Partition: sessionstore.PartitionOfRequest(r)}
	}
	resp, err := g.s.cfg.AskLeader(ctx, to, &wire.Request{UpdateSessionGroup: r})
	if err != nil {
		return nil, err
	}
	return resp.UpdateSessionGroup, nil
}

// ServeGroup serves a request for which this broker is the coordinator, or the leader of the queue.
func (s *Service) ServeGroup(ctx context.Context, r *wire.UpdateSessionGroup) (*wire.SessionGroupUpdated, error) {
	if r.Action != wire.GroupOpenQueue {
		return s.Coordinator.UpdateGroup(ctx, r)
	}
	policy := &wire.Policy{LeaseMillis: uint32(session.JobLease.Milliseconds()), KeyPattern: r.Group.Pattern}
	from := wire.From{Kind: wire.FromLatest}
	if r.SinceMillis > 0 {
		from = wire.From{Kind: wire.FromTime, Value: r.SinceMillis}
	}
	tp := protocol.TopicPartition{Topic: r.Group.Topic, Partition: r.Partition}
	if err := s.cfg.Wake(tp); err != nil {
		return nil, err
	}
	return &wire.SessionGroupUpdated{}, s.cfg.Queues.Ensure(ctx, tp, r.Name, from, policy)
}

// eachPartition calls f for all partitions of a topic, several at a time.
func (g sessionGroups) eachPartition(topic protocol.TopicID, f func(protocol.Partition) error) error {
	t, err := g.s.cfg.Topic(topic)
	if err != nil {
		return err
	}
	var calls errgroup.Group
	calls.SetLimit(queueCalls)
	for p := range protocol.Partition(len(t.Partitions)) {
		calls.Go(func() error { return f(p) })
	}
	return calls.Wait()
}

func (g sessionGroups) OpenQueue(ctx context.Context, group wire.SessionGroup, name string, sinceMillis uint64) error {
	return g.eachPartition(group.Topic, func(p protocol.Partition) error {
		_, err := g.Ask(ctx, &wire.UpdateSessionGroup{Action: wire.GroupOpenQueue, Group: group, Name: name, Partition: p, SinceMillis: sinceMillis})
		return err
	})
}

func (g sessionGroups) DeleteQueue(ctx context.Context, topic protocol.TopicID, name string) error {
	err := g.eachPartition(topic, func(p protocol.Partition) error {
		r := &wire.AlterSubscription{Topic: topic, Subscription: name, Cursors: []wire.AlterCursor{{Partition: p, Delete: true}}}
		resp, err := g.s.cfg.AskLeader(ctx, protocol.TopicPartition{Topic: topic, Partition: p}, &wire.Request{AlterSubscription: r})
		if err != nil {
			return err
		}
		return queue.FailedCursors(resp.AlterSubscription)
	})
	if errors.Is(err, protocol.ErrTopicNotFound) && g.s.cfg.Meta.Deleted(topic) {
		return nil
	}
	return err
}

func (g sessionGroups) Leaders(topic protocol.TopicID) ([]protocol.BrokerID, error) {
	t := g.s.cfg.TopicByID(topic)
	if t == nil {
		_, err := g.s.cfg.Topic(topic)
		return nil, err
	}
	leaders := make([]protocol.BrokerID, len(t.Partitions))
	for p := range leaders {
		leaders[p], _ = g.s.cfg.Leaders.Leader(protocol.TopicPartition{Topic: topic, Partition: protocol.Partition(p)})
	}
	return leaders, nil
}

func (g sessionGroups) Work(ctx context.Context, o *wire.WorkOpen) (leaderclient.WorkStream, error) {
	if o.Broker != g.s.cfg.Self {
		return g.s.cfg.Peers.Work(ctx, o)
	}
	w, _, err := g.s.cfg.Queues.Attach(o)
	if err != nil {
		return nil, err
	}
	return &localWork{Worker: w, ctx: ctx}, nil
}

// localWork is a work stream on this broker.
type localWork struct {
	*queue.Worker
	ctx    context.Context
	unread bytes.Reader
	err    error // follows what is unread
}

func (w *localWork) Settle(m *wire.Settle) error { return w.Worker.Settle(w.ctx, m) }

func (w *localWork) Read(b []byte) (int, error) {
	for w.unread.Len() == 0 {
		w.unread.Reset(nil)
		if w.err != nil {
			return 0, w.err
		}
		var sink framesink.Sink
		if w.err = w.Wait(w.ctx); w.err == nil {
			w.err = w.Fill(&sink)
		}
		w.unread.Reset(sink.Frames)
	}
	return w.unread.Read(b)
}
