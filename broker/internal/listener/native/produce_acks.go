package native

import (
	"slices"
	"sync"
	"time"

	"github.com/trunkline/trunkline/broker/internal/backend"
	"github.com/trunkline/trunkline/internal/budget"
	"github.com/trunkline/trunkline/internal/wait"
	"github.com/trunkline/trunkline/protocol"
	"github.com/trunkline/trunkline/protocol/batch"
	"github.com/trunkline/trunkline/protocol/frame"
	"github.com/trunkline/trunkline/protocol/wire"
)

// ackRing keeps the batches of one produce stream in their order until their acks are written.
//
//	entries [head, done) are answered and not yet written, [done, tail) wait for the partition
//
// The stream's reader pushes, the partition completes and the stream's writer takes. After the first error, or
// after finish, nothing is pushed any more.
type ackRing struct {
	wake chan struct{} // capacity 1: take may have something

	mu               sync.Mutex
	head, done, tail uint64          // head <= done <= tail <= head+len(entries); guarded by mu
	entries          []ackEntry      // entry i is entries[i%len(entries)]; guarded by mu, as all below
	finished         bool            // tail is the end
	err              *protocol.Error // said after the last ack
	ack              wire.ProduceAck // reused: it escapes when it is encoded
	drained          chan struct{}   // closed at done == tail; nil while nobody asked
}

type ackEntry struct {
	base     protocol.Sequence
	count    uint32
	unpacked uint32 // size without compression
	size     int
	body     []byte    // until it is answered
	at       time.Time // when it was pushed
	ready    bool      // refused before it got to the partition
	ack      backend.Ack
}

// detach returns a copy of the entry that takes its body over.
func (e *ackEntry) detach() ackEntry {
	answered := *e
	e.body = nil
	return answered
}

// newAckRing returns a ring that grows as needed, because most streams never have many batches in flight.
func newAckRing() *ackRing {
	return &ackRing{wake: make(chan struct{}, 1), entries: make([]ackEntry, 1)}
}

// hasSpace reports whether a batch may be pushed, and returns a channel that is closed as soon as none waits for the
// partition.
func (r *ackRing) hasSpace() (free bool, drained <-chan struct{}) {
	r.mu.Lock()
	defer r.mu.Unlock()
	free = r.tail-r.head < protocol.MaxInFlightBatches
	if r.done == r.tail {
		return free, budget.AlwaysIdle
	}
	if r.drained == nil {
		r.drained = make(chan struct{})
	}
	return free, r.drained
}

// push adds a batch that is about to be appended. There must be room.
func (r *ackRing) push(h *batch.Header, body []byte, now time.Time) {
	r.mu.Lock()
	defer r.mu.Unlock()
	if r.tail-r.head == uint64(len(r.entries)) {
		r.entries = slices.Concat(r.entries, r.entries) // Each entry is now at both of the places that it may have.
		for i := r.tail; i < r.head+uint64(len(r.entries)); i++ {
			r.entries[i%uint64(len(r.entries))] = ackEntry{}
		}
	}
	r.entries[r.tail%uint64(len(r.entries))] = ackEntry{
		base: h.BaseSequence, count: h.Count, unpacked: batch.HeaderSize + uint32(h.Unpacked(body)), size: int(h.Length), body: body, at: now,
	}
	r.tail++
}

// complete answers the oldest batch that the partition has and returns it.
func (r *ackRing) complete(a backend.Ack) ackEntry {
	r.mu.Lock()
	defer r.mu.Unlock()
	e := &r.entries[r.done%uint64(len(r.entries))]
	e.ack = a
	r.done++
	if r.done < r.tail && r.entries[r.done%uint64(len(r.entries))].ready {
		r.done++
	}
	if r.done == r.tail && r.drained != nil {
		close(r.drained)
		r.drained = nil
	}
	wait.Signal(r.wake)
	return e.detach()
}

// refuse answers the batch that was pushed last and that the partition did not take. Its ack waits for those
// of the batches before it.
func (r *ackRing) refuse(a backend.Ack) ackEntry {
	r.mu.Lock()
	defer r.mu.Unlock()
	e := &r.entries[(r.tail-1)%uint64(len(r.entries))]
	e.ack, e.ready = a, true
	if r.done == r.tail-1 {
		r.done++
	}
	wait.Signal(r.wake)
	return e.detach()
}

// finish says that nothing more will be pushed, and what to tell the peer after the last ack, if anything.
func (r *ackRing) finish(err *protocol.Error) {
	r.mu.Lock()
	defer r.mu.Unlock()
	if !r.finished {
		r.finished, r.err = true, err
	}
	wait.Signal(r.wake)
}

// take appends the acks that are due, in order and with the batch size that the client should use. It reports whether
// they are the last.
func (r *ackRing) take(dst []byte, batchBytes, batchRecords uint32) (_ []byte, last bool) {
	r.mu.Lock()
	defer r.mu.Unlock()
	for ; r.head < r.done; r.head++ {
		e := &r.entries[r.head%uint64(len(r.entries))]
		r.ack = wire.ProduceAck{
			BaseSequence: e.base, Count: e.count, BaseOffset: e.ack.Offset, Epoch: e.ack.Epoch, Duplicate: e.ack.Duplicate,
			Rejected: e.ack.Rejected,
		}
		r.ack.BatchBytes, r.ack.BatchRecords = batchBytes, batchRecords
		if err := e.ack.Err; err != nil {
			r.ack.Code, r.ack.Message, r.ack.Leader = err.Code, backend.Truncate(err.Message, maxAckMessage), err.Leader
			r.ack.Epoch = err.Epoch
			r.finished, r.err = true, nil
		}
		start := len(dst)
		dst = frame.End(r.ack.Append(frame.Begin(dst, protocol.KindProduceAck)), start)
		if e.ack.Err != nil {
			return dst, true
		}
	}
	if !r.finished || r.head < r.tail {
		return dst, false
	}
	if r.err != nil {
		dst = appendError(dst, r.err)
	}
	return dst, true
}
