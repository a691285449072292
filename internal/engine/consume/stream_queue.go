package consume

import (
	"sync/atomic"

	"github.com/trunkline/trunkline/internal/engine/keyscan"
	"github.com/trunkline/trunkline/internal/wait"
	"github.com/trunkline/trunkline/protocol"
	"github.com/trunkline/trunkline/protocol/batch"
	"github.com/trunkline/trunkline/protocol/wire"
)

// keepQueueBytes is the largest buffer that an empty queue keeps.
const keepQueueBytes = 4 << 10

// streamQueue holds the encoded records that a dispatcher has matched for one stream. It holds at most ChunkBytes, and
// all queues together at most Config.QueueBytes. At either bound it is emptied and detached, and the stream reads the
// same records by itself.
type streamQueue struct {
	d       *dispatcher
	c       *Consumer
	filters []wire.KeyFilter
	due     atomic.Bool // the stream must call take; written under d.mu

	// The remaining fields are guarded by d.mu.
	registered bool   // the filters are in the matcher, where they stay while the queue is detached
	number     uint64 // orders the progress reports
	attached   bool
	closed     bool
	stalled    bool // take has not been called since the last progress report
	w          batch.SparseWriter
	records    int
	delivered  protocol.Offset // where w begins
	next       protocol.Offset // records below are queued, or not for this stream
	resume     protocol.Offset // the first queued record; after a detachment, where the stream must continue
}

// attach makes the dispatcher queue the records from an offset on, and reports false if it has passed that offset. An
// idle dispatcher starts there if that was the end of the log, so a stream that is far behind cannot hold up others.
func (q *streamQueue) attach(from, end protocol.Offset) (bool, error) {
	d := q.d
	d.mu.Lock()
	defer d.mu.Unlock()
	idle := len(d.attached) == 0
	switch {
	case q.closed || d.m.ctx.Err() != nil:
		return false, errClosed()
	case idle && from < end, !idle && from < d.pos:
		return false, nil
	case idle:
		d.pos = end // from is beyond it if the stream begins inside an open transaction, and others may begin earlier
		wait.Signal(d.wake)
	}
	if !q.registered {
		d.joined++
		q.registered, q.number = true, d.joined
		d.matcher.Add(q, q.filters...)
	}
	d.attached[q] = struct{}{}
	d.m.metrics.dispatched.Inc()
	q.attached = true
	q.restart(nil, from)
	return true, nil
}

// restart empties the queue, which then begins at from; d.mu is held.
func (q *streamQueue) restart(buf []byte, from protocol.Offset) {
	if cap(buf) > keepQueueBytes {
		buf = nil
	}
	q.w.Reset(buf[:0], from)
	q.records, q.delivered, q.next, q.stalled = 0, from, from, false
	q.due.Store(false)
}

// add queues a record that matches, unless another filter has matched it already; d.mu is held.
func (q *streamQueue) add(r *keyscan.Record) {
	if !q.attached || r.Offset < q.next {
		return
	}
	m, before, size := q.d.m, q.w.Len(), keyscan.SparseSize(&r.Record)
	if before+size > m.cfg.ChunkBytes || m.queued.Load()+int64(size) > int64(m.cfg.QueueBytes) || q.w.Add(r.Batch, r.Offset, &r.Record) != nil {
		q.evict()
		return
	}
	m.queued.Add(int64(q.w.Len() - before))
	if q.records == 0 {
		q.resume = r.Offset
	}
	q.records++
	q.next = r.Offset + 1
	q.signal()
}

// signal wakes the stream when the dispatcher unlocks; d.mu is held.
func (q *streamQueue) signal() {
	if !q.due.Load() {
		q.due.Store(true)
		q.d.toWake = append(q.d.toWake, q.c)
	}
}

// take appends the queue to dst, as batches that end at next. If the queue is detached or exceeds the credit, it
// appends nothing, and next is where the stream must continue by itself. Using up the credit also detaches it.
func (q *streamQueue) take(dst []byte, credit int64) (_ []byte, next protocol.Offset, records int, attached bool) {
	d := q.d
	d.mu.Lock()
	defer d.mu.Unlock()
	if int64(q.w.Len()) > credit {
		q.drop()
	}
	if !q.attached {
		return dst, q.resume, 0, false
	}
	if !q.due.Load() {
		return dst, q.delivered, 0, true
	}
	d.m.queued.Add(-int64(q.w.Len()))
	next, records = max(q.next, d.pos), q.records
	batches := q.w.Finish(next)
	dst = append(dst, batches...)
	if q.restart(batches, next); int64(len(batches)) >= credit {
		q.drop()
	}
	return dst, next, records, q.attached
}

// evict detaches the queue on the dispatcher's initiative; d.mu is held.
func (q *streamQueue) evict() {
	q.drop()
	q.signal()
	q.d.m.metrics.evictions.Inc()
}

// drop detaches the queue and discards its records; d.mu is held.
func (q *streamQueue) drop() {
	if !q.attached {
		return
	}
	d := q.d
	if q.records == 0 {
		q.resume = max(q.next, d.pos)
	}
	d.m.queued.Add(-int64(q.w.Len()))
	q.w, q.records, q.attached = batch.SparseWriter{}, 0, false
	delete(d.attached, q)
	d.m.metrics.dispatched.Dec()
}

// detach is drop for the stream.
func (q *streamQueue) detach() {
	q.d.mu.Lock()
	defer q.d.mu.Unlock()
	q.drop()
}

// close must be called once.
func (q *streamQueue) close() {
	q.d.mu.Lock()
	q.drop()
	if q.closed = true; q.registered {
		q.d.matcher.Remove(q, q.filters...)
	}
	q.d.mu.Unlock()
	q.d.release()
}
