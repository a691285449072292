package outbox

import (
	"slices"

	"github.com/trunkline/trunkline/protocol"
)

// CancelSealed gives every item in flight a result, but leaves the batches for Withdraw.
func (b *Queue) CancelSealed(err error) {
	for _, f := range b.flight {
		outcome := protocol.Unknown
		if f.Attempts == 0 {
			outcome = protocol.NotAppended
		}
		for _, it := range f.Items {
			b.finish(it, Result{Outcome: outcome, Err: err})
		}
	}
}

// Withdraw removes the cancelled items from the sequence. The partition must have fenced every batch sent so far, next
// must have passed Accepted, and nothing may be taken or sent on the present stream.
//
// The batches from next on can no longer be appended, so their other items become pending again. Earlier batches are in
// the log. Withdraw keeps and returns those whose offsets a caller still needs, which a duplicate's answer supplies.
func (b *Queue) Withdraw(next protocol.Sequence) []*Batch {
	var kept []*Batch
	var again []*Item
	for _, f := range b.flight {
		b.barrier = max(b.barrier, f.Items[len(f.Items)-1].index+1)
		switch {
		case f.Base >= next:
			again = append(again, f.Items...)
		case slices.ContainsFunc(f.Items, func(it *Item) bool { return it.state != done }):
			kept = append(kept, f)
		}
	}
	b.flight, b.next = kept, next
	b.requeue(again)
	return kept
}

// AtBarrier reports whether the pending items must wait for the items that a Withdraw has interrupted. Those finish
// first, because a steady supply of callers with short deadlines could otherwise interrupt them for ever.
func (b *Queue) AtBarrier() bool {
	if len(b.flight) == 0 || b.flight[0].Items[0].index >= b.barrier {
		return false
	}
	first, ok := b.FirstPending()
	return !ok || first >= b.barrier
}
