package consume

import (
	"time"

	"github.com/trunkline/trunkline/internal/wait"
	"github.com/trunkline/trunkline/protocol"
	"github.com/trunkline/trunkline/protocol/batch"
	"github.com/trunkline/trunkline/protocol/wire"
)

// ackPatience is how long a gap waits for the next acknowledgement. An application may acknowledge only after a number of
// records, so the wait must end.
const ackPatience = time.Second

// abortedRun takes a client that cannot read sparse batches past aborted offsets. Such a client receives an empty gap at
// their end, which tells it where the next batch begins. It reports no loss, but it does not acknowledge the offsets
// either, so the broker does that for it.
//
// The clients that predate memberships take any gap as an acknowledgement of all records before it. Their gaps
// therefore wait until those records have really been acknowledged. Consumer.mu guards all fields.
type abortedRun struct {
	from, to protocol.Offset // the offsets that were skipped last
	acked    protocol.Offset // by the peer, under the current activation
	waiting  bool            // nothing is delivered until the peer has caught up, or patience has run out
	patience *time.Timer     // nil unless the next gap has begun to wait
}

// reset begins anew with all offsets below acked acknowledged.
func (r *abortedRun) reset(acked protocol.Offset) {
	if r.patience != nil {
		r.patience.Stop()
	}
	*r = abortedRun{acked: acked}
}

// beginDense prepares the batches in buf[first:] for leadingRun. If queue retention has removed some records of the first
// one, it leaves only the run of records, or the hole, that begins at from.
func beginDense(buf []byte, first int, from protocol.Offset) ([]byte, error) {
	b, _, _ := batch.Split(buf[first:]) // checkBatches reports what is wrong
	if h, err := batch.ParseHeader(b); err == nil && h.Sparse && !h.Empty() {
		return batch.AppendDense(buf[:first], b, from, 1)
	}
	return buf, nil
}

// leadingRun returns the size of the batches before the first sparse one, and the offset after them. If the first batch
// is empty, it returns 0 and the end of the empty batches in a row. The batches have passed checkBatches.
func leadingRun(b []byte) (size int, next protocol.Offset) {
	for at := 0; at < len(b); {
		h, _ := batch.ParseHeader(b[at:])
		if at > 0 && h.Sparse != (size == 0) || h.Sparse && !h.Empty() {
			break
		}
		if at, next = at+int(h.Length), h.Next(); !h.Sparse {
			size = at
		}
	}
	return size, next
}

// skipAborted moves the position past aborted offsets, unless it must wait for acknowledgements first.
func (c *Consumer) skipAborted(sink Sink, d delivery, from, to protocol.Offset) {
	c.mu.Lock()
	r, subscribed := &c.aborted, c.name != ""
	if !c.active || c.activation != d.activation {
		c.mu.Unlock()
		return
	}
	if r.to == from {
		from = r.from
	}
	caughtUp := r.acked >= from
	if subscribed && !c.joined && !caughtUp && r.to != d.from && (r.patience == nil || r.waiting) {
		c.awaitAcks()
		c.mu.Unlock()
		return
	}
	r.reset(r.acked)
	r.from, r.to, c.pos = from, to, to
	c.mu.Unlock()
	sink.Gap(&wire.Gap{From: to, To: to})
	if subscribed && caughtUp {
		_ = c.mode.ack(c, wire.Ack{Activation: d.activation, Offset: to}) // it fails only if the activation has just ended
	}
}

// awaitAcks suspends delivery; mu is held.
func (c *Consumer) awaitAcks() {
	r := &c.aborted
	if r.waiting {
		return
	}
	r.waiting, r.patience = true, time.AfterFunc(ackPatience, func() {
		c.mu.Lock()
		r.waiting = false
		c.mu.Unlock()
		wait.Signal(c.wake)
	})
}

// ackAborted notes an acknowledgement, and extends it over the aborted offsets that follow it.
func (c *Consumer) ackAborted(a wire.Ack) wire.Ack {
	c.mu.Lock()
	defer c.mu.Unlock()
	r := &c.aborted
	if a.Activation != c.activation {
		return a
	}
	if a.Offset >= r.from {
		a.Offset = max(a.Offset, r.to)
	}
	switch {
	case !r.waiting || a.Offset <= r.acked:
	case a.Offset >= c.pos:
		r.waiting = false
		wait.Signal(c.wake)
	default:
		r.patience.Reset(ackPatience)
	}
	r.acked = max(r.acked, a.Offset)
	return a
}
