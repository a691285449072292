package outbox

import (
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/trunkline/trunkline/internal/injected"
	"github.com/trunkline/trunkline/protocol"
	"github.com/trunkline/trunkline/protocol/batch"
)

// ErrForgotten means that the partition's sequence for the producer contradicts what it has acknowledged.
var ErrForgotten = errors.New("the partition has forgotten the producer")

// ErrEvicted is the ErrForgotten of a partition that knows none of the producer's batches.
var ErrEvicted = fmt.Errorf("%w", ErrForgotten)

// Result is the outcome of an item. The item is committed if Err is nil.
type Result struct {
	Offset    protocol.Offset
	Epoch     protocol.Epoch
	Duplicate bool
	Outcome   protocol.Outcome // with Err
	Err       error
}

type state uint8

const (
	pending state = iota
	sealed
	done
)

// Item is one queued record.
type Item struct {
	Record batch.Record
	Size   int
	Cancel <-chan struct{} // done channel of the caller's context, nil if it never ends
	Tag    any             // for the owner's use
	Added  time.Time       // for Expire; zero if the item never expires
	Result Result          // set before the done function is called

	index uint64
	state state
	Alone bool // it needs a batch of its own
}

// Batch is a sealed batch.
type Batch struct {
	Base     protocol.Sequence
	Frame    []byte // the whole produce frame, resent as it is
	Items    []*Item
	Attempts int // how often it was sent
	Sealed   time.Time
	InFlight int // size of the items in this batch and in those that were in flight when it was sealed

	size int    // of its items
	end  uint64 // a running total of size
}

// End returns the sequence after the batch.
func (b *Batch) End() protocol.Sequence { return b.Base + protocol.Sequence(len(b.Items)) }

// keptItems bounds the capacity that an empty queue keeps. It suffices for a full batch of small records.
const keptItems = 4096

// Queue holds one partition's pending records and batches in flight. From oldest to newest, the items are in flight,
// returned, taken and queue.
//
// Sealing has two steps, Take and Push, so that the owner can compress a batch without holding its lock. A cancelled
// item stays in queue until trim or compact drops it, so that cancelling needs no search.
type Queue struct {
	done     func(*Item)
	added    uint64  // items so far; the index of the next
	queue    []*Item // pending and cancelled items in order
	room     int     // capacity of queue's array, including the part before its front
	dead     int     // cancelled items in queue
	bytes    int     // size of the pending items in queue
	taken    []*Item // between Take and Push
	returned []*Item // put back while items were taken; Untake or Drop handles both
	flight   []*Batch
	sent     int // flight[:sent] went out on the present stream
	next     protocol.Sequence
	known    bool   // next is known
	waiting  int    // items without a result
	barrier  uint64 // items from this index on are not in flight together with earlier ones; see AtBarrier
}

// New returns an empty Queue, which calls done with every item that has its result. If known is set, the first sequence
// number is 0; otherwise the first call to Accepted supplies it.
func New(known bool, done func(*Item)) *Queue { return &Queue{known: known, done: done} }

// Add queues an item and returns its index.
func (q *Queue) Add(it *Item) uint64 {
	it.index, it.state = q.added, pending
	q.added++
	q.waiting++
	q.bytes += it.Size
	q.queue = append(q.queue, it)
	q.room = max(q.room, cap(q.queue))
	return it.index
}

// Added returns the index of the next item to be added.
func (q *Queue) Added() uint64 { return q.added }

// Unsealed returns how many items have no place in the sequence yet.
func (q *Queue) Unsealed() int { return q.Pending() + len(q.returned) + len(q.taken) }

// PendingBytes returns the size of the items that are not sealed.
func (q *Queue) PendingBytes() int { return q.bytes }

// Pending returns how many items are not sealed.
func (q *Queue) Pending() int { return len(q.queue) - q.dead }

// FirstPending returns the index of the oldest item that is not sealed.
func (q *Queue) FirstPending() (uint64, bool) {
	q.trim()
	if len(q.queue) == 0 {
		return 0, false
	}
	return q.queue[0].index, true
}

// NextIsAlone reports whether the oldest item that is not sealed needs a batch of its own.
func (q *Queue) NextIsAlone() bool {
	q.trim()
	return len(q.queue) > 0 && q.queue[0].Alone
}

// trim drops cancelled items from the front.
func (q *Queue) trim() {
	for len(q.queue) > 0 && q.queue[0].state == done {
		q.queue[0] = nil
		q.queue = q.queue[1:]
		q.dead--
	}
}

// Waiting returns how many items have no result yet.
func (q *Queue) Waiting() int { return q.waiting }

// InFlight returns how many batches are sealed and not acknowledged.
func (q *Queue) InFlight() int { return len(q.flight) }

// InFlightBytes returns the size of the items in those batches.
func (q *Queue) InFlightBytes() int {
	if len(q.flight) == 0 {
		return 0
	}
	first, last := q.flight[0], q.flight[len(q.flight)-1]
	return first.size + int(last.end-first.end)
}

// Oldest returns the oldest batch in flight, nil if there is none.
func (q *Queue) Oldest() *Batch {
	if len(q.flight) == 0 {
		return nil
	}
	return q.flight[0]
}

// Low returns an index below which every item is settled: it has its result and its batch is not in
// flight any more.
func (q *Queue) Low() uint64 {
	switch {
	case len(q.flight) > 0:
		return q.flight[0].Items[0].index
	case len(q.returned) > 0:
		return q.returned[0].index
	case len(q.taken) > 0:
		return q.taken[0].index
	}
	if i, ok := q.FirstPending(); ok {
		return i
	}
	return q.added
}

// Next returns the sequence of the next batch and whether it is known already.
func (q *Queue) Next() (protocol.Sequence, bool) { return q.next, q.known }

// Take takes the oldest pending items, at least one and then as many as fit, for one batch. Push or
// Drop follows. Items that are taken count as sealed.
func (q *Queue) Take(maxBytes, maxRecords int) []*Item {
	if !q.known || q.taken != nil {
		panic("outbox: Take without a known sequence or twice")
	}
	end, count := q.fit(maxBytes, maxRecords)
	q.taken = slices.Grow(q.taken, count)
	for _, it := range q.queue[:end] {
		if it.state == pending {
			it.state = sealed
			q.bytes -= it.Size
			q.taken = append(q.taken, it)
		}
	}
	q.dead -= end - count
	clear(q.queue[:end])
	switch {
	case end < len(q.queue):
		q.queue = q.queue[end:]
	case q.room > keptItems:
		q.queue, q.room = nil, 0
	default:
		q.queue = q.queue[:0] // reuse the array
	}
	return q.taken
}

// fit returns the length of the queue's prefix that goes into one batch, and the number of pending items in it.
func (q *Queue) fit(maxBytes, maxRecords int) (end, count int) {
	beforeBarrier := false
	for size := 0; end < len(q.queue) && count < maxRecords; end++ {
		it := q.queue[end]
		if it.state != pending {
			continue
		}
		size += it.Size
		crossesBarrier := beforeBarrier && it.index >= q.barrier
		needsNextBatch := size > maxBytes || it.Alone || crossesBarrier
		if count > 0 && needsNextBatch {
			break
		}
		beforeBarrier = it.index < q.barrier
		count++
		if it.Alone {
			return end + 1, count
		}
	}
	return end, count
}

// Push makes the taken items a batch in flight with the encoded frame.
func (q *Queue) Push(frame []byte, now time.Time) {
	pushed := &Batch{Base: q.next, Frame: frame, Items: q.taken, Sealed: now}
	for _, it := range q.taken {
		pushed.size += it.Size
	}
	if n := len(q.flight); n > 0 {
		pushed.end = q.flight[n-1].end + uint64(pushed.size)
	}
	q.flight = append(q.flight, pushed)
	pushed.InFlight = q.InFlightBytes()
	q.next += protocol.Sequence(len(q.taken))
	q.taken = nil
}

// Untake puts the taken items back to the front of the queue.
func (q *Queue) Untake() {
	q.requeue(q.taken)
	q.requeue(q.returned)
	q.taken, q.returned = nil, nil
}

// requeue puts sealed items back to the front of the queue.
func (q *Queue) requeue(items []*Item) {
	if len(items) == 0 {
		return
	}
	for _, it := range items {
		if it.state == sealed {
			it.state = pending
			q.bytes += it.Size
		} else {
			q.dead++
		}
	}
	q.queue = append(slices.Clip(items), q.queue...)
}

// Isolate handles a refusal which proves that the oldest batch in flight was not appended, and so neither were those
// behind it. If that batch has one item, the item fails with err. Otherwise each of its items gets a batch of its own,
// so that later refusals find the culprits. All other items are pending again, in order, and the sequence restarts as
// with Renew. Isolate does nothing and returns false if the batch was sent more than once, because another copy may be
// appended.
func (q *Queue) Isolate(err error) bool {
	oldest := q.Oldest()
	if oldest == nil || oldest.Attempts > 1 {
		return false
	}
	items := q.unseal()
	for _, it := range oldest.Items {
		it.Alone = true
	}
	if len(oldest.Items) == 1 {
		q.finish(items[0], Result{Outcome: protocol.NotAppended, Err: err})
		items = items[1:]
	}
	q.putBack(items)
	return true
}

// Restart handles a partition that has evicted the producer, and therefore refuses all batches of the present stream.
// Their items are pending again, in order, and the sequence restarts as with Renew. Restart does nothing and returns
// false if a batch was also sent on an earlier stream, because that copy may have been appended before the eviction, or
// if the oldest has sequence 0, which no eviction can refuse.
func (q *Queue) Restart() bool {
	oldest := q.Oldest()
	if oldest != nil && (oldest.Attempts > min(q.sent, 1) || oldest.Base == 0) {
		return false
	}
	q.putBack(q.unseal())
	return true
}

// unseal removes the batches in flight, restarts the sequence, and returns their items.
func (q *Queue) unseal() (items []*Item) {
	for _, b := range q.flight {
		items = append(items, b.Items...)
	}
	q.flight, q.sent = nil, 0
	q.Renew()
	return items
}

// putBack makes the items of unseal pending again.
func (q *Queue) putBack(items []*Item) {
	if q.taken != nil {
		q.returned = items // they are older than the taken items, so they go back after those
	} else {
		q.requeue(items)
	}
}

// Drop gives up the taken items; they use no sequence.
func (q *Queue) Drop(err error) {
	taken := q.taken
	q.taken = nil
	for _, it := range slices.Concat(q.returned, taken) {
		q.finish(it, Result{Outcome: protocol.NotAppended, Err: err})
	}
	q.returned = nil
}

// Unsent returns the next batch to send on the present stream, nil if there is none, and counts it as
// sent.
func (q *Queue) Unsent() *Batch {
	if q.sent == len(q.flight) {
		return nil
	}
	b := q.flight[q.sent]
	b.Attempts++
	q.sent++
	return b
}

// PeekUnsent is Unsent without sending.
func (q *Queue) PeekUnsent() *Batch {
	if q.sent == len(q.flight) {
		return nil
	}
	return q.flight[q.sent]
}

// Reopen begins a new stream, on which all batches in flight are sent again. That includes those that the partition has
// already appended, because only its answer gives their offsets.
func (q *Queue) Reopen() { q.sent = 0 }

// Accepted checks the first sequence that the partition has not appended, as reported on a new stream. A queue that
// does not know its sequence yet adopts it.
func (q *Queue) Accepted(next protocol.Sequence) error {
	if !q.known {
		q.next, q.known = next, true
		return nil
	}
	oldest := q.next
	if len(q.flight) > 0 {
		oldest = q.flight[0].Base
	}
	switch {
	case next == 0 && oldest > 0:
		return fmt.Errorf("%w: it expects sequence 0, %d was acknowledged", ErrEvicted, oldest)
	case next < oldest:
		return fmt.Errorf("%w: it expects sequence %d, %d was acknowledged", ErrForgotten, next, oldest)
	case next > q.next:
		return fmt.Errorf("%w: it expects sequence %d, only %d were used", ErrForgotten, next, q.next)
	}
	for _, b := range q.flight {
		if b.Base < next && next < b.End() {
			return fmt.Errorf("%w: it expects sequence %d inside a batch from %d to %d",
				ErrForgotten, next, b.Base, b.End()-1)
		}
	}
	return nil
}

// Ack settles the oldest batch in flight. It returns the batch, or an error if the acknowledgement is
// not for it.
func (q *Queue) Ack(base protocol.Sequence, count uint32, r Result) (*Batch, error) {
	if q.sent == 0 {
		return nil, fmt.Errorf("acknowledgement of sequence %d, nothing was sent", base)
	}
	b := q.flight[0]
	if b.Base != base || len(b.Items) != int(count) {
		return nil, fmt.Errorf("acknowledgement of %d records from sequence %d, expected %d from %d",
			count, base, len(b.Items), b.Base)
	}
	q.flight[0] = nil
	q.flight = q.flight[1:]
	q.sent--
	for i, it := range b.Items {
		one := r
		one.Offset += protocol.Offset(i)
		q.finish(it, one)
	}
	return b, nil
}

// finish gives an item its result unless it has one.
func (q *Queue) finish(it *Item, r Result) {
	if it.state == done {
		return
	}
	it.state, it.Result = done, r
	q.waiting--
	q.done(it)
}

// Cancel ends the wait for one item.
func (q *Queue) Cancel(it *Item, err error) {
	switch it.state {
	case pending:
		q.bytes -= it.Size
		q.dead++
		it.Record = batch.Record{} // the item may share its allocation with others that are still pending
		q.finish(it, Result{Outcome: protocol.NotAppended, Err: err})
		q.compact()
	case sealed:
		q.finish(it, Result{Outcome: protocol.Unknown, Err: err})
	case done:
	}
}

// Expire fails the pending items that were added at or before t.
func (q *Queue) Expire(t time.Time, err error) {
	for since := q.OldestPending(); !since.IsZero() && !since.After(t); since = q.OldestPending() {
		q.Cancel(q.queue[0], err)
	}
}

// OldestPending returns when the oldest pending item was added. It is zero if there is none, or if it never expires.
func (q *Queue) OldestPending() time.Time {
	q.trim()
	if len(q.queue) == 0 {
		return time.Time{}
	}
	return q.queue[0].Added
}

// CancelAll cancels every item whose caller's context is identified by ch, in order.
func (q *Queue) CancelAll(ch <-chan struct{}, err error) {
	for _, b := range q.flight {
		q.cancelIn(b.Items, ch, err)
	}
	q.cancelIn(q.returned, ch, err)
	q.cancelIn(q.taken, ch, err)
	// Cancel may move the queue.
	q.cancelIn(append([]*Item(nil), q.queue...), ch, err)
}

func (q *Queue) cancelIn(items []*Item, ch <-chan struct{}, err error) {
	for _, it := range items {
		if it.Cancel == ch {
			q.Cancel(it, err)
		}
	}
}

// compact drops the cancelled items once they are the majority, so that they do not accumulate while the partition is
// stalled.
func (q *Queue) compact() {
	if q.dead <= len(q.queue)/2 {
		return
	}
	live := q.queue[:0]
	for _, it := range q.queue {
		if it.state != done {
			live = append(live, it)
		}
	}
	clear(q.queue[len(live):])
	q.queue, q.dead = live, 0
}

// FailSealed fails every batch in flight. A batch that was never sent is NotAppended, and the others are Unknown. If
// definite is set, the oldest batch was refused, and the gap in the sequence keeps out all later ones. They are then
// all NotAppended, unless the oldest was sent more than once, because another copy of it may have been appended.
func (q *Queue) FailSealed(definite bool, err error) {
	flight := q.flight
	q.flight, q.sent = nil, 0
	definite = definite && (len(flight) == 0 || flight[0].Attempts <= 1 || injected.Bug("bug.resent-batch-not-appended"))
	for _, b := range flight {
		outcome := protocol.Unknown
		if b.Attempts == 0 || definite {
			outcome = protocol.NotAppended
		}
		for _, it := range b.Items {
			q.finish(it, Result{Outcome: outcome, Err: err})
		}
	}
}

// Renew begins a new sequence at 0, for a new identity. Nothing may be in flight. The owner must put back any taken
// items, because it has encoded them for the old identity.
func (q *Queue) Renew() {
	if len(q.flight) > 0 {
		panic("outbox: Renew with batches in flight")
	}
	q.next, q.known = 0, true
}

// FailAll fails the batches in flight and the pending items.
func (q *Queue) FailAll(definite bool, err error) {
	q.FailSealed(definite, err)
	queue := q.queue
	q.queue, q.dead, q.bytes = nil, 0, 0
	for _, it := range queue {
		q.finish(it, Result{Outcome: protocol.NotAppended, Err: err})
	}
}
