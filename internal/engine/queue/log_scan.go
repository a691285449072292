package queue

import (
	"math/bits"

	"github.com/trunkline/trunkline/internal/engine/offsetset"
	"github.com/trunkline/trunkline/internal/engine/queueindex"
	"github.com/trunkline/trunkline/internal/engine/state"
	"github.com/trunkline/trunkline/internal/wait"
	"github.com/trunkline/trunkline/protocol"
	"github.com/trunkline/trunkline/protocol/attr"
	"github.com/trunkline/trunkline/protocol/batch"
)

// A search for predecessors is remembered if it has passed minSearched messages, for at most maxSearchedKeys keys.
const (
	minSearched     = 4
	maxSearchedKeys = 100_000
)

// backlog is the messages that are ready and not in memory, by priority. It may also have some that have been loaded
// or finished in another way.
type backlog struct {
	byPriority [queueindex.Priorities]offsetset.Set
	priorities uint32 // has a bit for each set that is not empty

	// searched has, for keys with many messages, an offset below which the backlog has none of them. Without it, every
	// search for predecessors would pass all messages of its key since the oldest one in the backlog.
	searched   map[string]protocol.Offset
	searchedTo protocol.Offset // the highest of these offsets
}

// markSearched notes that the backlog has no message of a key below an offset.
func (b *backlog) markSearched(key []byte, below protocol.Offset) {
	if b.searched == nil || len(b.searched) >= maxSearchedKeys {
		b.searched = map[string]protocol.Offset{}
	}
	b.searched[string(key)], b.searchedTo = below, max(b.searchedTo, below)
}

func (b *backlog) add(priority uint8, o protocol.Offset) {
	if o < b.searchedTo || b.priorities == 0 {
		b.searched, b.searchedTo = nil, 0
	}
	b.byPriority[priority].Add(o)
	b.priorities |= 1 << priority
}

// all yields the priorities that have messages, the most urgent first.
func (b *backlog) all(yield func(uint8) bool) {
	for rest := b.priorities; rest != 0 && yield(uint8(bits.TrailingZeros32(rest))); {
		rest &= rest - 1
	}
}

// removeBelow removes the messages of a priority below an offset.
func (b *backlog) removeBelow(priority uint8, o protocol.Offset) {
	b.byPriority[priority].RemoveBelow(o)
	b.update(priority)
}

func (b *backlog) remove(priority uint8, o protocol.Offset) {
	b.byPriority[priority].Remove(o)
	b.update(priority)
}

func (b *backlog) update(priority uint8) {
	b.priorities &^= 1 << priority
	if !b.byPriority[priority].Empty() {
		b.priorities |= 1 << priority
	}
}

// oldest returns the lowest offset, or limit if that is lower.
func (b *backlog) oldest(limit protocol.Offset) protocol.Offset {
	for priority := range b.all {
		first, _ := b.byPriority[priority].First()
		limit = min(limit, first)
	}
	return limit
}

// openIndex locks the subscription's index. It returns false if the queue has stopped.
func (q *queue) openIndex(c state.Cursor) bool {
	x := q.m.sharedIndex(q.tp, q.p, q.s.key.name, c.Activation)
	select {
	case x.lock <- struct{}{}:
	case <-q.lost:
		return false
	case <-q.m.ctx.Done():
		return false
	}
	q.index = x
	return true
}

// classify fills the backlog with the unfinished messages that the index has examined.
func (q *queue) classify() {
	q.scanPos = q.index.End()
	all, notHeld := q.st.Unfinished(q.scanPos)
	_, q.expired = q.index.Classify(all)
	q.scheduled.offsets = q.index.NotDue(all)
	q.scheduled.recount()
	q.backlog.byPriority, _ = q.index.Classify(notHeld)
	for priority := range uint8(queueindex.Priorities) {
		q.backlog.update(priority)
	}
}

func (q *queue) closeIndex() {
	if q.index != nil {
		q.index.unlock()
		q.index = nil
	}
}

// indexFailed makes the queue start again with an empty index.
func (q *queue) indexFailed(err error) {
	q.index.rebuild(q.p, q.tp, err)
	q.broken = true
}

// scan finds the messages that have been published, have become due or have expired. It loads only pregranted ones.
func (q *queue) scan(now int64) {
	if q.broken { // the reload needs the position from before the failure
		return
	}
	// Timers go first, or a new message could overtake an earlier one with the same due time.
	if err := q.index.Advance(now, q.enqueue); err != nil {
		q.indexFailed(err)
		return
	}
	if q.st.Floor > q.index.End() { // after a seek, so that the skipped records are not read
		q.index.trim(q.p)
	}
	_, end := q.p.Bounds()
	more, err := q.index.extend(&q.cache, end, now, q)
	q.scanPos, q.atEnd, q.readFailed = q.index.End(), !more && err == nil, err != nil
	if more {
		wait.Signal(q.wake)
	}
	q.index.maintain(q.p)
}

// visitRecord implements logVisitor.
func (q *queue) visitRecord(o protocol.Offset, r *batch.Record, status queueindex.Status, now int64) {
	switch {
	case q.st.Final(o) || q.items[o] != nil && status != queueindex.Expired:
	case r == nil || q.isPregranted(o) && status == queueindex.Ready:
		if _, ok := q.loadMessage(o, now); !ok { // no later scan would find it
			q.requestReload()
		}
	case q.isPregranted(o):
		q.releasePregrant(o)
		fallthrough
	case !q.passUnselected(o, r):
		q.enqueue(o, status)
	}
}

// plainFrom implements logVisitor. A queue that is about to deliver every record gains nothing from the summary.
func (q *queue) plainFrom() protocol.Offset {
	if q.filter == nil && q.hasWorkers {
		return noOffset
	}
	return q.untouched
}

// visitPlain implements logVisitor.
func (q *queue) visitPlain(from, to protocol.Offset) {
	if q.filter != nil {
		q.pass(from, to)
		return
	}
	q.backlog.add(attr.DefaultPriority, from)
	q.backlog.byPriority[attr.DefaultPriority].AddRange(from, to)
}

// enqueue notes what the index has found out about a message.
func (q *queue) enqueue(o protocol.Offset, status queueindex.Status) {
	if status == queueindex.Scheduled || q.scheduled.offsets.Contains(o) {
		if _, tried := q.st.Job(o); !tried && q.delayedUntil(o) == 0 { // otherwise the state's time counts
			q.scheduled.set(o, status == queueindex.Scheduled)
		}
	}
	switch {
	case status == queueindex.Expired:
		q.expired.Add(o)
	case status == queueindex.Ready && !q.st.Held(o):
		q.backlog.add(q.index.Priority(o), o)
	}
}
