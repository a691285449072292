//go:build faults

package partition

import (
	"github.com/trunkline/trunkline/internal/engine/state"
	"github.com/trunkline/trunkline/internal/failpoint"
	"github.com/trunkline/trunkline/protocol"
	"github.com/trunkline/trunkline/protocol/batch"
)

// injectedBug is bug.ack-before-apply for one epoch: the reaper answers proposals of appends alone as soon as Raft has taken them, with
// the offsets that they will have if all goes well, and forgets them.
type injectedBug struct {
	next protocol.Offset // that the next batch will have; 0: nothing was guessed since somebody waited
}

func (b *injectedBug) acks(p *Partition, f *epochPipeline, s pendingProposal) bool {
	ops := *s.ops
	early := failpoint.Bug("bug.ack-before-apply")
	for i := range ops {
		early = early && ops[i].IsAppend()
	}
	if !early {
		return false
	}
	if _, next := p.fsm.Bounds(); b.next < next {
		b.next = next
	}
	p.releaseAll(f.t, ops)
	for i := range ops {
		ops[i].answer(state.Result{A: uint64(b.next)}, f.epoch, nil)
		h, _ := batch.ParseHeader(ops[i].Payload()) // it was checked
		b.next += protocol.Offset(h.Count)
	}
	putOps(s.ops)
	<-s.slot
	return true
}
