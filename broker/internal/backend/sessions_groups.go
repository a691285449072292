package backend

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

// sessionGroups implements [session.Groups] and [sessionstore.Groups] on the cluster's work queues.
type sessionGroups struct{ b *Backend }

func (g sessionGroups) Ask(ctx context.Context, r *wire.UpdateSessionGroup) (*wire.SessionGroupUpdated, error) {
	to := protocol.TopicPartition{Topic: r.Group.Topic, Partition: r.Partition}
	if r.Action != wire.GroupOpenQueue {
		to = protocol.TopicPartition{Topic: g.b.cfg.internalTopic(protocol.SessionsTopic).ID, Partition: sessionstore.PartitionOfRequest(r)}
	}
	resp, err := g.b.askLeader(ctx, to, &wire.Request{UpdateSessionGroup: r})
	if err != nil {
		return nil, err
	}
	return resp.UpdateSessionGroup, nil
}

func (b *Backend) serveSessionGroup(ctx context.Context, r *wire.UpdateSessionGroup) (*wire.SessionGroupUpdated, error) {
	if r.Action != wire.GroupOpenQueue {
		return b.sessions.coordinator.UpdateGroup(ctx, r)
	}
	policy := &wire.Policy{LeaseMillis: uint32(session.JobLease.Milliseconds()), KeyPattern: r.Group.Pattern}
	return &wire.SessionGroupUpdated{}, b.queues.Ensure(ctx, protocol.TopicPartition{Topic: r.Group.Topic, Partition: r.Partition}, r.Name, policy)
}

// eachPartition calls f for all partitions of a topic, several at a time.
func (g sessionGroups) eachPartition(topic protocol.TopicID, f func(protocol.Partition) error) error {
	t, err := g.b.cfg.Topic(topic)
	if err != nil {
		return err
	}
	var calls errgroup.Group
	calls.SetLimit(alterParallel)
	for p := range protocol.Partition(len(t.Partitions)) {
		calls.Go(func() error { return f(p) })
	}
	return calls.Wait()
}

func (g sessionGroups) OpenQueue(ctx context.Context, group wire.SessionGroup, name string) error {
	return g.eachPartition(group.Topic, func(p protocol.Partition) error {
		_, err := g.Ask(ctx, &wire.UpdateSessionGroup{Action: wire.GroupOpenQueue, Group: group, Name: name, Partition: p})
		return err
	})
}

func (g sessionGroups) DeleteQueue(ctx context.Context, topic protocol.TopicID, name string) error {
	err := g.eachPartition(topic, func(p protocol.Partition) error {
		r := &wire.AlterSubscription{Topic: topic, Subscription: name, Cursors: []wire.AlterCursor{{Partition: p, Delete: true}}}
		resp, err := g.b.askLeader(ctx, protocol.TopicPartition{Topic: topic, Partition: p}, &wire.Request{AlterSubscription: r})
		if err != nil {
			return err
		}
		return failedCursors(resp.AlterSubscription)
	})
	if errors.Is(err, protocol.ErrTopicNotFound) && g.b.cfg.Meta.Deleted(topic) {
		return nil
	}
	return err
}

func (g sessionGroups) Leaders(topic protocol.TopicID) ([]protocol.BrokerID, error) {
	t := g.b.findTopic(TopicRef{ID: topic})
	if t == nil {
		_, err := g.b.cfg.Topic(topic)
		return nil, err
	}
	leaders := make([]protocol.BrokerID, len(t.Partitions))
	for p := range leaders {
		leaders[p], _ = g.b.cfg.Leaders.Leader(protocol.TopicPartition{Topic: topic, Partition: protocol.Partition(p)})
	}
	return leaders, nil
}

func (g sessionGroups) Work(ctx context.Context, o *wire.WorkOpen) (leaderclient.WorkStream, error) {
	if o.Broker != g.b.cfg.Self {
		return g.b.cfg.Peers.Work(ctx, o)
	}
	w, _, err := g.b.queues.Attach(o)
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
		if w.unread.Reset(nil); w.err != nil {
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

// Share implements [session.Guard]. The group counts as the name of a subscription. A member consumes the messages for the
// whole group, so a limited client needs the right to all of them.
func (g *sessionGuard) Share(topic, pattern, group string) (func(), error) {
	p, keys := g.p, sessionUse(protocol.RoleConsume, topic)
	keys.Subscription = group
	grant := &Grant[struct{}]{p: p}
	u := use{role: protocol.RoleConsume, topic: topic, subscription: group, scope: limitedScope(p.who.Load().Rights, keys)}
	err := grant.track(u, func() error {
		if u.scope == nil || !u.allowedBy(p.who.Load().Rights) {
			return p.checkTopic(protocol.RoleConsume, topic, group)
		}
		if !u.scope.CoversPattern(pattern) {
			return u.scope.Refuse("a shared subscription needs all keys that match its filter")
		}
		return nil
	})
	if err != nil {
		p.audit(protocol.RoleConsume.String(), describeTopic(topic, group), err)
		return nil, err
	}
	return func() { grant.Close(nil) }, nil
}
