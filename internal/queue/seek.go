package queue

import (
	"context"
	"maps"

	"github.com/trunkline/trunkline/internal/state"
	"github.com/trunkline/trunkline/protocol"
	"github.com/trunkline/trunkline/protocol/wire"
)

// AtomicPartition is a Partition whose cursors an administrator can change.
type AtomicPartition interface {
	Partition
	// QueueStats counts the messages of a shared subscription, as far as they are applied here.
	QueueStats(subscription string) (state.QueueStats, bool)
	// DoAtomic is Do for operations of which no replica may have only some. It returns the last result.
	DoAtomic(ctx context.Context, ops ...state.Op) (state.Result, error)
}

// RecordChanges change the subscription's record in the registry before its cursor changes.
type RecordChanges struct{ Remove, Unshare func() error }

// AlterCursor deletes, unshares or moves one cursor, and reports the change in done. The caller keeps consumers and
// workers off the partition meanwhile.
func (m *Manager) AlterCursor(
	ctx context.Context, part AtomicPartition, r *wire.AlterSubscription, record RecordChanges, change *wire.AlterCursor, done *wire.AlteredCursor,
) error {
	start, _ := part.Bounds()
	cur, existed := part.Cursor(r.Subscription)
	if done.Existed = existed; existed {
		done.From = max(cur.Offset, start)
	}
	if change.Delete {
		if r.DryRun {
			return nil
		}
		if err := record.Remove(); err != nil || !existed {
			return err
		}
		_, err := part.Do(ctx, state.CursorDelete(r.Subscription))
		return err
	}
	if change.Exclusive {
		stats, shared := part.QueueStats(r.Subscription)
		done.To, done.Again = done.From, stats.Final
		if r.DryRun {
			return nil
		}
		if err := record.Unshare(); err != nil || !shared {
			return err
		}
		closed, err := part.Do(ctx, state.QueueClose(r.Subscription))
		done.Again = closed.B
		return err
	}
	return m.seekCursor(ctx, part, r, change, done)
}

// seekCursor moves a cursor that the caller has reserved. With Skip, a shared subscription keeps the state of the messages after the new
// position, so a repeat changes nothing. Any other seek resets it, and finished messages are delivered again.
func (m *Manager) seekCursor(ctx context.Context, part AtomicPartition, r *wire.AlterSubscription, change *wire.AlterCursor, done *wire.AlteredCursor) (err error) {
	start, _ := part.Bounds()
	to := min(protocol.Offset(change.To.Value), part.End())
	if change.To.Kind != wire.FromOffset {
		if to, err = m.cfg.ResolveOffset(part, change.To); err != nil {
			return err
		}
	}
	done.To = max(to, start)
	q, shared := part.Queue(r.Subscription)
	if shared && change.Skip {
		if done.To = q.NextOpen(max(done.To, done.From)); !r.DryRun && done.To > done.From {
			done.To, err = m.SkipTo(ctx, protocol.TopicPartition{Topic: r.Topic, Partition: change.Partition}, r.Subscription, done.To)
		}
		return err
	}
	if change.Skip && done.Existed && done.To < done.From { // the consumer has got further by itself
		done.To = done.From
		return nil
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

// SkipTo makes all messages of a shared subscription below an offset final, and returns the new cursor once that is committed. Messages from
// the offset on keep their state. The change goes through the queue, because only the queue may number the steps of its subscription.
func (m *Manager) SkipTo(ctx context.Context, tp protocol.TopicPartition, subscription string, to protocol.Offset) (protocol.Offset, error) {
	failed := protocol.Errorf(protocol.CodeUnavailable, "the seek on partition %s was interrupted: try again", tp)
	p, ok := m.cfg.Partition(tp)
	if !ok {
		return 0, failed
	}
	_, lost, leads := p.Leading()
	if !leads {
		return 0, failed
	}
	m.serve(tp, subscription, p, lost, nil)
	q := m.queue(tp, subscription)
	committed := make(chan bool, 1)
	queued := q != nil && q.submit(func() {
		if q.st != nil && to > q.st.Floor { // a queue that is closing has no state
			q.skip(to)
		}
		q.flush = true
		q.callbacks = append(q.callbacks, func(ok bool) { committed <- ok })
	})
	if !queued {
		return 0, failed
	}
	select {
	case ok := <-committed:
		if !ok {
			return 0, failed
		}
		c, _ := p.Cursor(subscription)
		return c.Offset, nil
	case <-ctx.Done():
		return 0, context.Cause(ctx)
	}
}

// skip makes all messages below an offset final and drops them from memory.
func (q *queue) skip(to protocol.Offset) {
	for o, i := range q.items {
		if o < to {
			q.endLease(i)
			q.removeItem(i)
		}
	}
	for o, c := range q.owners {
		if o < to {
			q.s.leasesEnded(c.worker, 1)
			delete(q.owners, o)
		}
	}
	maps.DeleteFunc(q.ready.inherited, func(_ string, h inheritance) bool { return h.until < to })
	q.trimPregrants(to)
	q.addChange(state.Change{Kind: state.Skip, From: to})
}
