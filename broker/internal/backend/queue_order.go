package backend

import (
	"context"
	"errors"
	"time"

	"golang.org/x/sync/errgroup"

	"github.com/trunkline/trunkline/broker/internal/cluster/meta"
	"github.com/trunkline/trunkline/internal/clocks"
	"github.com/trunkline/trunkline/internal/engine/queue"
	"github.com/trunkline/trunkline/internal/engine/topicrules"
	"github.com/trunkline/trunkline/internal/wait"
	"github.com/trunkline/trunkline/protocol"
	"github.com/trunkline/trunkline/protocol/wire"
)

// A queue keeps the order of a key within a partition, and added partitions move keys. A topic with an ordered queue
// therefore cannot grow, and a queue cannot become ordered while it has, or may still get, messages in the former
// partitions of their keys.

const (
	// keyMoveTime is how long after a growth a publisher may still use the old partitions. It is the default of Kafka's
	// metadata.max.age.ms.
	keyMoveTime = 5 * time.Minute
	// growthSettleTime is how long the partitions take to appear, and native publishers to learn of them.
	growthSettleTime = time.Second
	// surveyTimeout bounds the wait for the leaders of all partitions of a topic. The client then asks again.
	surveyTimeout = 3 * time.Second
)

// keysMovedUntil implements [queue.Config.KeysMovedUntil].
func (b *Backend) keysMovedUntil(g wire.Growth) int64 {
	at := g.AnnouncedAt()
	if at == 0 {
		return 0
	}
	// Append times follow the wall clock, which may have been set before or after the growth.
	return max(at, clocks.Read(b.cfg.Now, b.cfg.Steady).ToWall(at)) + keyMoveTime.Milliseconds()
}

// admitWorkersOrder is admitOrder for the policy that a worker brings.
func (p *Principal) admitWorkersOrder(ctx context.Context, o *wire.WorkOpen) error {
	if o.Policy == nil || !o.Policy.Ordered || p.IsBroker() {
		return nil
	}
	if stored, _ := p.b.registry.CachedPolicy(o.Topic, o.Subscription); o.Again && stored != (wire.Policy{}) {
		return nil // A worker that reconnects follows the stored policy.
	}
	if err := p.b.queues.CheckPolicy(o.Topic, o.Subscription, o.Policy); err != nil {
		return err
	}
	p.b.registry.Refresh(ctx)
	return p.b.admitOrder(ctx, o.Topic, o.Subscription, o.From, o.Policy.Over)
}

// admitOrder refuses a change of a policy that would give an ordered queue messages from before a growth. The queue
// starts at from on the partitions where it has no cursor.
func (b *Backend) admitOrder(
	ctx context.Context, topic protocol.TopicID, name string, from wire.From, change func(wire.Policy) wire.Policy,
) error {
	if !protocol.IsWorkQueue(name) || b.cfg.requireLevel(meta.LevelRelease05, "the time of a growth") != nil {
		return nil
	}
	for {
		t := b.topic(topic)
		old, _ := b.registry.CachedPolicy(topic, name)
		next := change(old)
		// With another pattern, the queue replays the messages that no queue has selected.
		goesBack := t.Config.QueueRetention && old.KeyPattern != "" && old.KeyPattern != next.KeyPattern
		if !next.Ordered || old.Ordered && !goesBack {
			return nil
		}
		if err := b.checkBacklog(ctx, &t, name, from, goesBack); err != nil {
			return err
		}
		if grown, err := b.registry.RecordOrder(ctx, topic, name, t.Growth, change); err != nil || !grown {
			return err
		}
	}
}

// checkBacklog refuses a queue that would begin before the last growth on any partition. If it goes back, it begins at
// from in spite of its cursors.
func (b *Backend) checkBacklog(ctx context.Context, t *wire.TopicInfo, name string, from wire.From, goesBack bool) error {
	until := b.keysMovedUntil(t.Growth)
	if until == 0 {
		return nil
	}
	age := b.cfg.Steady().Sub(time.UnixMilli(t.Growth.AnnouncedAt()))
	if age < keyMoveTime && b.servesKafka() { // Nothing tells a Kafka producer of the growth.
		return topicrules.CannotOrderYet(t.Name, name, until)
	}
	if age < growthSettleTime {
		wait.For(ctx, growthSettleTime-max(0, age))
	}
	ctx, cancel := context.WithTimeout(ctx, surveyTimeout)
	defer cancel()
	calls, ctx := errgroup.WithContext(ctx)
	calls.SetLimit(alterParallel)
	for p := range protocol.Partition(b.partitionCount(t.ID)) {
		calls.Go(func() error {
			tp := protocol.TopicPartition{Topic: t.ID, Partition: p}
			moved, err := b.locate(ctx, tp, name, wire.From{Kind: wire.FromTime, Value: uint64(until)})
			begins := moved.From
			if err == nil && (!moved.Existed || goesBack) {
				var start wire.AlteredCursor
				start, err = b.locate(ctx, tp, name, from)
				begins = start.To
			}
			if err == nil && begins < moved.To {
				return topicrules.CannotOrder(t.Name, name, until)
			}
			return err
		})
	}
	return calls.Wait()
}

// locate asks the leader of a partition for a subscription's cursor and for the offset of a position.
func (b *Backend) locate(ctx context.Context, tp protocol.TopicPartition, name string, at wire.From) (wire.AlteredCursor, error) {
	resp, err := b.askLeader(ctx, tp, &wire.Request{AlterSubscription: &wire.AlterSubscription{
		Topic: tp.Topic, Subscription: name, Cursors: []wire.AlterCursor{{Partition: tp.Partition, To: at}}, DryRun: true, Force: true,
	}})
	if err == nil {
		err = queue.FailedCursors(resp.AlterSubscription)
	}
	if err != nil {
		return wire.AlteredCursor{}, surveyError(err)
	}
	return resp.AlterSubscription.Cursors[0], nil
}

// surveyError makes a client repeat its request if another broker has not answered. The code of that failure, such as
// CodeNotLeader, would be untrue of this broker.
func surveyError(err error) error {
	if errors.Is(err, protocol.ErrTopicNotFound) || AsError(err).Code == protocol.CodeInvalidConfig {
		return err
	}
	return protocol.Errorf(protocol.CodeUnavailable, "the change needs the leaders of all partitions, and was not made: %v", err)
}
