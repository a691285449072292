package partition

import (
	"slices"
	"time"

	"github.com/trunkline/trunkline/protocol"
)

// followQueues makes sure that the indexes of the replica's shared subscriptions are maintained.
func (p *Partition) followQueues() {
	if p.cfg.Queues == nil || !p.fsm.HasQueues() {
		return
	}
	if queues := p.cfg.Queues(); queues != nil {
		queues.Follow(p.cfg.TP)
	}
}

// cursorGrace is how long retention waits for a queue to reach an added partition. That needs a leader of the metadata.
const cursorGrace = 5 * time.Minute

// awaitsQueue reports whether a queue that owes receipts for the partition's records has no cursor here yet.
func (p *Partition) awaitsQueue() bool {
	return p.LedFor() < cursorGrace && slices.ContainsFunc(p.cfg.InheritedQueues(), p.lacksCursor)
}

func (p *Partition) lacksCursor(subscription string) bool {
	_, exists := p.fsm.Cursor(subscription)
	return !exists
}

// releaseQueues returns how far retention may go towards an offset. Shared subscriptions need the records of their
// unfinished messages for receipts and dead letters. Until they have sent those, every turn checks the ages again.
//
// They may exceed the size limit only by a margin. Beyond it, the turn waits while their messages are evicted, and
// publishers wait for the turn (awaitMaintenance).
func (p *Partition) releaseQueues(start, to protocol.Offset, maxAge, maxBytes uint64) (released protocol.Offset) {
	if p.awaitsQueue() {
		return start
	}
	if p.cfg.Queues == nil || !p.fsm.HasQueues() {
		return to
	}
	if queues := p.cfg.Queues(); queues != nil {
		released = min(to, queues.Release(p.cfg.TP, to, maxAge))
		if released < to && maxBytes > 0 {
			excess := min(to, p.retentionPoint(0, maxBytes+min(maxBytes, p.fsm.SegmentBytes(), p.logLimit()/4)))
			if excess > max(start, released) && queues.Evict(p.ctx, p.cfg.TP, excess) {
				released = excess
			}
		}
	}
	if released < to {
		p.maintenance.retained = p.age() - p.retentionEvery()
	}
	return released
}
