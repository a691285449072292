package queue

import (
	"context"

	"github.com/trunkline/trunkline/internal/state"
	"github.com/trunkline/trunkline/protocol"
)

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
	q.scanPos = max(q.scanPos, to)
	q.addChange(state.Change{Kind: state.Skip, From: to})
}
