package queue

import (
	"context"
	"io"
	"sync"

	"github.com/trunkline/trunkline/protocol"
	"github.com/trunkline/trunkline/protocol/batch"
	"github.com/trunkline/trunkline/protocol/wire"
)

const (
	// maxCredit bounds what one worker may have asked for; more is not counted.
	maxCredit = 1 << 16
	// fillBytes is about how much one Fill returns.
	fillBytes = 128 << 10
	// maxPendingSettles bounds the Settle frames of a worker that are not committed yet: beyond, the stream waits.
	maxPendingSettles = 4096
)

// Worker is one work stream. One goroutine calls Wait and Fill, and one, not necessarily another, Settle and Leave.
type Worker struct {
	s             *subscription
	name          string
	from          wire.From     // where a new subscription begins
	policy        *wire.Policy  // that it brought, nil: none
	holder        uint32        // names the worker in the state, on all its streams; 0: not known
	reportsStarts bool          // it reports which attempts have begun
	leaseMillis   uint32        // what it was told, in ms; set before it wants messages
	wake          chan struct{} // capacity 1: something for Fill
	settleSpace   chan struct{} // capacity 1: fewer frames wait
	builder       *batch.Builder

	demand // guarded by subscription.mu

	mu         sync.Mutex                    // after subscription.mu; guards everything below
	deliveries []*delivery                   // committed and not sent yet
	pending    []*settleRequest              // Settle frames in their order, from the first that is not committed
	settled    uint32                        // frames that are committed, to be told
	stale      []wire.StaleJobs              // of these
	servedBy   map[protocol.Partition]*queue // who had to do with each partition; nil: several, one after the other
	left       bool                          // it will say no more
	err        *protocol.Error
}

// settleRequest counts what is open of one Settle frame.
type settleRequest struct {
	w       *Worker
	flush   bool             // somebody waits until it is committed
	pending int              // guarded by w.mu, as is stale
	stale   []wire.StaleJobs // what does not count
}

// Wait returns nil as soon as Fill has something to return.
func (w *Worker) Wait(ctx context.Context) error {
	for {
		w.mu.Lock()
		ready := len(w.deliveries) > 0 || w.settled > 0 || w.err != nil || w.finished()
		w.mu.Unlock()
		if ready {
			return nil
		}
		select {
		case <-w.wake:
		case <-ctx.Done():
			return context.Cause(ctx)
		}
	}
}

// finished says that nothing more will come, in good order; mu is held.
func (w *Worker) finished() bool { return w.left && len(w.pending) == 0 }

// Fill passes what is due to sink. With the last output of a stream it returns io.EOF after a clean end, and a
// *protocol.Error otherwise.
func (w *Worker) Fill(sink Sink) error {
	w.mu.Lock()
	w.flushSettled(sink)
	err, finished, out := w.err, w.finished(), w.deliveries
	w.deliveries = nil
	w.mu.Unlock()
	switch {
	case err != nil:
		return err
	case finished:
		return io.EOF
	}
	for n, p := range out {
		if sink.Len() >= fillBytes {
			w.mu.Lock()
			w.deliveries = append(out[n:], w.deliveries...)
			w.mu.Unlock()
			break
		}
		p.sent.Store(true) // before the clock is read, or the lease could end in between
		if p.q.m.monotonicMillis() > p.sendDeadline {
			p.sent.Store(false)
			p.requeue(false)
			w.s.addCredit(w, len(p.offsets))
			continue
		}
		mark := sink.Len()
		if err := p.writeTo(sink, w); err != nil {
			sink.Truncate(mark)
			start, _ := p.q.p.Bounds()
			removed := p.offsets[0] < start // what retention has left can be read at once
			if !removed {
				p.q.m.cfg.Log.Warn("messages could not be read for a worker", "partition", p.q.tp, "subscription", p.q.s.key.name, "error", err)
			}
			p.sent.Store(false)
			p.requeue(!removed)
			w.s.addCredit(w, len(p.offsets))
		}
	}
	return nil
}

// maxStalePerMessage is how many always fit one frame.
const maxStalePerMessage = 1000

// flushSettled appends what is committed, and before what did not count; mu is held.
func (w *Worker) flushSettled(sink Sink) {
	if w.settled == 0 {
		return
	}
	for len(w.stale) > 0 {
		n := min(maxStalePerMessage, len(w.stale))
		sink.Settled(&wire.Settled{Stale: w.stale[:n]})
		w.stale = w.stale[n:]
	}
	sink.Settled(&wire.Settled{Frames: w.settled})
	w.stale, w.settled = nil, 0
}

// Settle takes a frame of the worker.
func (w *Worker) Settle(ctx context.Context, m *wire.Settle) error {
	for i := range m.Items {
		if err := validateSettlement(&m.Items[i]); err != nil {
			return err
		}
	}
	t := &settleRequest{w: w, pending: len(m.Items), flush: m.Commit}
	w.mu.Lock()
	for len(w.pending) >= maxPendingSettles && w.err == nil {
		w.mu.Unlock()
		select {
		case <-w.settleSpace:
		case <-ctx.Done():
			return context.Cause(ctx)
		}
		w.mu.Lock()
	}
	if len(m.Items) > 0 {
		w.pending = append(w.pending, t)
	}
	w.mu.Unlock()
	for i := range m.Items {
		w.s.settle(t, &m.Items[i])
	}
	for _, p := range m.Named {
		w.s.renewalsDone(w, p)
	}
	if m.Want > 0 {
		w.s.addCredit(w, int(min(m.Want, maxCredit)))
	}
	return nil
}

// complete notes that an item of the frame is committed, or why it did not count.
func (t *settleRequest) complete(item *wire.Settlement, code protocol.Code) {
	w := t.w
	w.mu.Lock()
	defer w.mu.Unlock()
	t.pending--
	if code != 0 {
		t.stale = append(t.stale, wire.StaleJobs{
			Partition: item.Partition, From: item.From, Count: item.Count, Lease: item.Lease, Code: code,
		})
	}
	for len(w.pending) > 0 && w.pending[0].pending == 0 {
		w.stale = append(w.stale, w.pending[0].stale...)
		w.pending[0] = nil
		w.pending = w.pending[1:]
		w.settled++
	}
	if w.settled > 0 || w.finished() {
		signal(w.wake)
		signal(w.settleSpace)
	}
}

// addStale notes messages on which an item of the frame does not count.
func (t *settleRequest) addStale(s wire.StaleJobs) {
	t.w.mu.Lock()
	t.stale = append(t.stale, s)
	t.w.mu.Unlock()
}

// enqueue gives the worker messages whose lease is committed. They are lost if its stream is over: then their lease ends.
func (w *Worker) enqueue(p *delivery) {
	w.mu.Lock()
	w.deliveries = append(w.deliveries, p)
	w.noteQueue(p.q)
	w.mu.Unlock()
	signal(w.wake)
}

// Leave says that the worker will say no more, but wants to hear what is committed. It has settled all that it got: what was on its way goes to
// others.
func (w *Worker) Leave() {
	w.s.remove(w)
	w.s.releaseAll(w)
	w.mu.Lock()
	w.left = true
	w.mu.Unlock()
	signal(w.wake)
}

// End ends the stream with err.
func (w *Worker) End(err *protocol.Error) {
	w.mu.Lock()
	if w.err == nil {
		w.err = err
	}
	w.mu.Unlock()
	signal(w.wake)
	signal(w.settleSpace)
}

// Close takes the worker out. What it has stays with it until the leases end: it may come back.
func (w *Worker) Close() { w.s.remove(w) }

func signal(ch chan struct{}) {
	select {
	case ch <- struct{}{}:
	default:
	}
}
