package backend

import (
	"context"
	"sync"
	"time"

	"golang.org/x/sync/errgroup"

	"github.com/trunkline/trunkline/internal/feed"
	"github.com/trunkline/trunkline/internal/state"
	"github.com/trunkline/trunkline/protocol"
	"github.com/trunkline/trunkline/protocol/wire"
)

const (
	// alterParallel bounds how many cursors one request changes at a time.
	alterParallel = 64
	// reconnectGrace is how long consumers may take to reach a new leader, which cannot know until then that it has none.
	reconnectGrace = 3 * time.Second
)

// alterSubscription changes cursors on partitions that this broker leads. Each change succeeds or fails on its own.
func (b *Backend) alterSubscription(ctx context.Context, r *wire.AlterSubscription) (*wire.AlteredSubscription, error) {
	if !protocol.ValidName(r.Subscription) {
		return nil, protocol.Errorf(protocol.CodeInvalidName, "subscription %.64q", r.Subscription)
	}
	if _, ok := b.cfg.Meta.Topic(r.Topic); !ok {
		return nil, protocol.Errorf(protocol.CodeTopicNotFound, "there is no topic %d", r.Topic)
	}
	if !r.DryRun {
		unlock, err := b.registry.Lock(ctx, r.Topic, r.Subscription)
		if err != nil {
			return nil, err
		}
		defer unlock()
		defer b.registry.Check(r.Topic) // a seek may create cursors
	}
	record := recordChanges{
		remove:  sync.OnceValue(func() error { return b.registry.Remove(ctx, r.Topic, r.Subscription) }),
		unshare: sync.OnceValue(func() error { return b.registry.Unshare(ctx, r.Topic, r.Subscription) }),
	}
	out := &wire.AlteredSubscription{Cursors: make([]wire.AlteredCursor, len(r.Cursors))}
	var g errgroup.Group
	g.SetLimit(alterParallel)
	for i := range r.Cursors {
		g.Go(func() error {
			done := &out.Cursors[i]
			err := b.alterCursor(ctx, r, record, &r.Cursors[i], done)
			done.Partition = r.Cursors[i].Partition
			if err != nil {
				e := wire.ErrorFrom(err)
				done.Code, done.Message = e.Code, Truncate(e.Message, MaxErrorMessage)
			}
			return nil
		})
	}
	_ = g.Wait() // the functions return nil
	return out, nil
}

// recordChanges change the subscription's record once for a request, before the first cursor changes.
type recordChanges struct{ remove, unshare func() error }

// alterCursor changes one cursor while consumers are kept off the partition.
func (b *Backend) alterCursor(ctx context.Context, r *wire.AlterSubscription, record recordChanges, change *wire.AlterCursor, done *wire.AlteredCursor) error {
	tp := protocol.TopicPartition{Topic: r.Topic, Partition: change.Partition}
	part, err := b.cfg.Find(tp)
	if err != nil {
		return err
	}
	release, err := b.reserve(tp, r.Subscription)
	if err != nil {
		return err
	}
	if r.DryRun {
		release()
	} else {
		defer release()
	}
	epoch, _, leads := part.Leading()
	switch {
	case !leads:
		return protocol.Errorf(protocol.CodeNotLeader, "this broker does not lead the partition")
	case epoch > 1 && part.LedFor() < reconnectGrace:
		return protocol.Errorf(protocol.CodeUnavailable, "the partition has a new leader, and consumers of the subscription may be on their way to it")
	}
	start, _ := part.Bounds()
	cur, existed := part.Cursor(r.Subscription)
	if done.Existed = existed; existed {
		done.From = max(cur.Offset, start)
	}
	if change.Delete {
		if r.DryRun {
			return nil
		}
		if err := record.remove(); err != nil || !existed {
			return err
		}
		_, err := part.Do(ctx, state.CursorDelete(r.Subscription))
		return err
	}
	tally, shared := part.QueueStats(r.Subscription)
	if change.Exclusive {
		done.To, done.Again = done.From, tally.Final
		if r.DryRun {
			return nil
		}
		if err := record.unshare(); err != nil || !shared {
			return err
		}
		closed, err := part.Do(ctx, state.QueueClose(r.Subscription))
		done.Again = closed.B
		return err
	}
	return b.seekCursor(ctx, part, r, change, done)
}

// seekCursor moves a cursor that the caller has reserved. With Skip, a shared subscription keeps the state of the messages after the new
// position, so a repeat changes nothing. Any other seek resets it, and finished messages are delivered again.
func (b *Backend) seekCursor(ctx context.Context, part Partition, r *wire.AlterSubscription, change *wire.AlterCursor, done *wire.AlteredCursor) (err error) {
	start, next := part.Bounds()
	to := min(protocol.Offset(change.To.Value), next)
	if change.To.Kind != wire.FromOffset {
		if to, err = feed.ResolveOffset(part, change.To); err != nil {
			return err
		}
	}
	done.To = max(to, start)
	q, shared := part.Queue(r.Subscription)
	if shared && change.Skip {
		if done.To = q.NextOpen(max(done.To, done.From)); !r.DryRun && done.To > done.From {
			done.To, err = b.queues.SkipTo(ctx, protocol.TopicPartition{Topic: r.Topic, Partition: change.Partition}, r.Subscription, done.To)
		}
		return err
	}
	if shared {
		done.Again = uint64(max(done.From, done.To)-done.To) + q.FinalCountFrom(done.To)
	}
	if cur, existed := part.Cursor(r.Subscription); r.DryRun || existed && done.To == cur.Offset && done.Again == 0 {
		return nil
	}
	ops := state.CursorSeek(r.Subscription, to)
	if shared {
		ops = append(ops, state.QueueOpen(r.Subscription, to, q.Policy))
	}
	moved, err := part.DoAtomic(ctx, ops...)
	if done.To = moved.Activated().Offset; shared {
		done.To = moved.Cursor().Offset
	}
	return err
}
