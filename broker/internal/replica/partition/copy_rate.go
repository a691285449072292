package partition

import (
	"time"

	"github.com/trunkline/trunkline/internal/engine/state"
	"github.com/trunkline/trunkline/protocol"
	"github.com/trunkline/trunkline/protocol/batch"
)

// copyLimiter keeps a partition of a restored copy below the offsets that a later copy of the same archive would get.
// Above [state.CopyCeiling], it slows the proposer down to [state.CopyRate] instead of stopping it, so that a clock that
// was set back stops nothing. The zero value limits nothing.
type copyLimiter struct {
	gap  protocol.Gap
	end  protocol.Offset // of the log, once all proposals have been applied
	owed time.Duration
}

func (p *Partition) newCopyLimiter() (l copyLimiter) {
	if gaps := p.fsm.Gaps(); len(gaps) > 0 && p.cfg.Recovery != nil && p.cfg.Recovery().OffsetBase > 0 {
		l.gap = gaps[len(gaps)-1]
	}
	return l
}

// limitCopy waits until operations may be proposed, or the epoch ends.
func (p *Partition) limitCopy(e *epochPipeline, ops []op) {
	if e.copy.gap.To == 0 {
		return
	}
	_, next := p.fsm.Bounds()
	if delay := e.copy.take(next, offsetsOf(ops), p.cfg.Now().UnixMilli()); delay > 0 {
		select {
		case <-time.After(delay):
		case <-e.halt:
		}
	}
}

// take returns how long a proposal of n offsets must wait, if the applied log ends at next.
func (l *copyLimiter) take(next, n protocol.Offset, nowMs int64) (delay time.Duration) {
	l.end = max(l.end, next) + n
	if l.end > state.CopyCeiling(l.gap, nowMs) {
		l.owed += time.Duration(n) * (time.Second / state.CopyRate)
	}
	if l.owed >= time.Millisecond { // A shorter sleep would take longer than was asked for.
		delay, l.owed = l.owed, 0
	}
	return delay
}

// offsetsOf returns how many offsets the batches and markers of some operations take at most.
func offsetsOf(ops []op) (n protocol.Offset) {
	count := func(b []byte) {
		h, _ := batch.ParseHeader(b) // The state machine refuses a batch without a header.
		n += protocol.Offset(h.Count)
	}
	for i := range ops {
		switch o := &ops[i]; {
		case o.IsAppend():
			count(o.Payload())
		case o.Marks():
			n++
		case o.Prepares():
			for _, b := range o.PreparedBatches() {
				count(b)
			}
		}
	}
	return n
}
