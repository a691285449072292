package partition

import (
	"context"
	"errors"
	"sync/atomic"
	"time"

	"github.com/trunkline/trunkline/broker/internal/replica/fsm"
	"github.com/trunkline/trunkline/internal/engine/offsetset"
	"github.com/trunkline/trunkline/internal/engine/state"
	"github.com/trunkline/trunkline/protocol"
)

// maxRemovalBytes bounds the encoded offsets of one removal.
const maxRemovalBytes = 512 << 10

// queueRetention is the state of a replica whose topic keeps records until every subscription is done with them.
type queueRetention struct {
	on       atomic.Bool
	cleaning atomic.Bool // a goroutine is rewriting segments

	// These fields belong to the maintenance turn.
	removedAt    time.Duration   // Partition.age at the last removal
	removedBytes uint64          // fsm.Machine.AppliedBytes then
	resumeAt     protocol.Offset // where the pass over the finished ranges continues; 0 between two passes
	passApplied  uint64          // fsm.Machine.Applied when the last pass began
}

// SetQueueRetention takes the place of SetRetention if the topic has queue retention. The leader removes the records
// that every subscription is done with, and refuses appends while the rest takes maxBytes or more. 0 is no limit.
func (p *Partition) SetQueueRetention(maxBytes uint64) {
	p.queueRetention.on.Store(true)
	defer p.stopCompaction()
	defer p.endRest()
	p.maintenance.maxAgeMs.Store(0)
	p.maintenance.maxBytes.Store(maxBytes)
}

// QueueUsage is how much of its size limit a partition with queue retention uses.
type QueueUsage struct {
	Bytes, Limit   uint64
	Slowest        string // the subscription that keeps the oldest record; "" if the topic has none
	Unclaimed      uint64 // records that are kept because every subscription has only passed them
	FirstUnclaimed protocol.Offset
}

// QueueUsage returns zero unless the partition has queue retention.
func (p *Partition) QueueUsage() QueueUsage {
	if !p.queueRetention.on.Load() {
		return QueueUsage{}
	}
	return QueueUsageOf(p.fsm, p.queueLimit(), p.cfg.Subscriptions())
}

// QueueUsageOf is [Partition.QueueUsage] for a state machine, given its topic's size limit and subscriptions.
func QueueUsageOf(m *fsm.Machine, limit uint64, subscriptions []string) QueueUsage {
	slowest, _, _ := m.SlowestCursor(subscriptions)
	unclaimed := m.Unclaimed()
	first, _ := unclaimed.First()
	return QueueUsage{uint64(m.RetainedBytes()), limit, slowest, unclaimed.CountFrom(0), first}
}

func (p *Partition) queueLimit() uint64 {
	if !p.queueRetention.on.Load() {
		return 0
	}
	return p.maintenance.maxBytes.Load()
}

// full reports whether queue retention refuses appends. Those that are already pending can exceed the limit.
func (p *Partition) full() bool {
	limit := p.queueLimit()
	return limit > 0 && uint64(p.fsm.LogBytes()) >= limit && uint64(p.fsm.RetainedBytes()) >= limit
}

// removeFinished is the part of a maintenance turn that enforces queue retention. The leader decides what is removed,
// and every replica frees the space by itself. periodic is true once in Config.RetentionEvery.
func (p *Partition) removeFinished(periodic bool) {
	r := &p.queueRetention
	on := r.on.Load()
	_, _, leading := p.Leading()
	if leading && !on && p.fsm.HandledFragmented() {
		p.Propose(state.ForgetHandled(), func(state.Result, error) {}) // the next turn repeats a failed one
	}
	if !on && !p.fsm.HasRemovedRanges() || p.fsm.Ready() != nil {
		return
	}
	if leading && on && !p.fsm.Held() {
		p.proposeRemoval(periodic)
	}
	limit := p.queueLimit()
	nearlyFull := limit > 0 && uint64(p.fsm.RetainedBytes()) >= limit-limit/8
	p.fsm.MeasureRemoved(nearlyFull)
	if periodic {
		p.fsm.SealDirty()
	}
	thorough := periodic || limit > 0 && uint64(p.fsm.LogBytes())/2 > limit
	if !p.fsm.Dirty(thorough) || !r.cleaning.CompareAndSwap(false, true) {
		return
	}
	p.wg.Go(func() { // publishers may be waiting for the end of the turn
		defer r.cleaning.Store(false)
		if err := p.clean(thorough); err != nil && !errors.Is(err, fsm.ErrClosed) {
			p.cfg.OnFailed(err)
		}
	})
}

// proposeRemoval moves the start to the slowest cursor, and removes finished records above it. Each move begins another
// turn, so it pauses between two of them, unless the log grows quickly.
func (p *Partition) proposeRemoval(periodic bool) {
	r, applied := &p.queueRetention, p.fsm.Applied()
	recent := p.age()-r.removedAt < p.cfg.MaintenanceEvery/2 && p.fsm.AppliedBytes()-r.removedBytes < p.logLimit()/turnsPerLog
	idle := r.resumeAt == 0 && applied == r.passApplied && !periodic
	if recent || idle {
		return
	}
	_, done, ok := p.fsm.SlowestCursor(p.cfg.Subscriptions())
	if !ok {
		return
	}
	if r.resumeAt == 0 {
		r.passApplied = applied
	}
	start, stable := p.fsm.CommittedBounds()
	finished := p.finishedRecords(done)
	if min(done, stable) <= start && finished.Empty() {
		return
	}
	r.removedAt, r.removedBytes = p.age(), p.fsm.AppliedBytes()
	ctx, cancel := context.WithTimeout(p.ctx, p.cfg.PendingTimeout)
	defer cancel()
	if _, err := p.Do(ctx, state.RemoveFinished(done, finished)); err != nil && !errors.Is(err, protocol.ErrNotLeader) {
		p.log.Warn("removing finished records failed", "start", start, "to", done, "err", err)
	}
}

// finishedRecords returns the offsets from one on that every subscription is done with. If they are too scattered for
// one operation, the next turn continues where this one has stopped.
func (p *Partition) finishedRecords(from protocol.Offset) (records offsetset.Set) {
	r, finished := &p.queueRetention, p.fsm.Finished()
	finished.RemoveBelow(max(from, r.resumeAt))
	r.resumeAt = 0
	for from, to := range finished.Ranges() {
		records.AddRange(from, to)
		if records.MaxEncodedSize() >= maxRemovalBytes {
			r.resumeAt = to
			break
		}
	}
	return records
}
