package partition

import (
	"math"
	"slices"
	"time"

	"github.com/trunkline/trunkline/broker/internal/raft/raftnode"
	"github.com/trunkline/trunkline/internal/engine/state"
	"github.com/trunkline/trunkline/protocol"
)

// Under a lease, a leader reserves offsets ahead; see [state.Reservation]. It reserves reservedFactor times what it has
// used in the last half to whole lease, and renews when half of that is left. The offsets therefore outlast the lease if
// the store fails, even if the traffic doubles.
const (
	minReserved    = 1_000_000
	reservedFactor = 8

	// A leader that has run out of offsets looks at the archive every reservationPoll. It repeats its command every
	// reservationRepeat, because an idle cluster publishes no cut that could confirm it.
	reservationPoll   = 10 * time.Millisecond
	reservationRepeat = 500 * time.Millisecond

	// anyOffset is the end of the log after operations for which no bound is known.
	anyOffset = protocol.Offset(math.MaxUint64)
)

// reserver is what the proposer of one epoch knows about the reservation. Nobody else changes that during the epoch.
type reserver struct {
	state.Reservation
	changed   time.Time       // Limit was committed before this
	committed time.Time       // of the last command
	end       protocol.Offset // no proposal so far takes the log beyond it

	// The ends of the log at the beginning of the previous and of the current period of half a lease.
	earlier, recent protocol.Offset
	period          time.Time
}

func (p *Partition) newReserver() reserver {
	_, next := p.fsm.Bounds()
	now := time.Now()
	return reserver{Reservation: p.fsm.Reservation(), changed: now, committed: now, end: next, earlier: next, recent: next, period: now}
}

// ahead returns how many offsets to reserve if the next proposal takes n.
func (r *reserver) ahead(n protocol.Offset, lease time.Duration) protocol.Offset {
	switch age := time.Since(r.period); {
	case age >= lease:
		r.earlier, r.recent, r.period = r.end, r.end, time.Now()
	case age >= lease/2:
		r.earlier, r.recent, r.period = r.recent, r.end, time.Now()
	}
	return max(minReserved, reservedFactor*(r.end+n-min(r.end, r.earlier)))
}

// reserve returns true once the reservation allows the operations, which the caller must then propose. It returns false
// if the epoch must end, or the oldest operation has exceeded PendingTimeout.
func (p *Partition) reserve(e *epochPipeline, ops []op) bool {
	r := &e.reserver
	lease, covered := p.cfg.Lease()
	mayReserve := lease > 0 && p.cfg.Version() >= state.VersionRelease05
	if !mayReserve && r.Reservation == (state.Reservation{}) {
		return true
	}
	n, bounded := offsetsOf(ops), p.hasBoundedOffsets(ops)
	for ; ; lease, covered = p.cfg.Lease() {
		_, next := p.fsm.Bounds()
		r.end = max(r.end, next)
		end := anyOffset
		if bounded {
			end = r.end + n
		}
		switch wanted := p.nextReservation(r, end, lease, covered); {
		case wanted == r.Reservation && (r.Allows(end) || len(ops) == 0):
			r.end += n
			return true
		case wanted != r.Reservation || time.Since(r.committed) >= reservationRepeat:
			if !p.commitReservation(e, wanted) {
				return false
			}
		case !p.awaitArchive(e, ops):
			return false
		}
	}
}

// hasBoundedOffsets reports whether offsetsOf covers everything. Imports skip offsets, and an index appends tombstones.
func (p *Partition) hasBoundedOffsets(ops []op) bool {
	return p.keys.Load() == nil && !p.fsm.Compacted() && !slices.ContainsFunc(ops, func(o op) bool { return o.ImportsLog() })
}

// nextReservation returns the reservation that the partition should have before its log grows to an end. The archive
// relies on no reservation that was replaced before the time covered.
func (p *Partition) nextReservation(r *reserver, end protocol.Offset, lease time.Duration, covered time.Time) state.Reservation {
	switch {
	case lease == 0: // Without a lease, nothing may wait for the store.
		return state.Reservation{}
	case r.IsPending() && covered.After(r.changed):
		return state.Reservation{Limit: r.Limit, Usable: r.Limit}
	case r.IsPending():
		return r.Reservation
	case end == anyOffset || r.Limit == 0 && p.fsm.Importing():
		return state.Reservation{Usable: r.Usable}
	}
	switch ahead := r.ahead(end-r.end, lease); {
	case r.Limit == 0:
		return state.Reservation{Limit: end + ahead, Usable: end + ahead}
	case end+ahead/2 > r.Limit:
		return state.Reservation{Limit: end + ahead, Usable: r.Usable}
	}
	return r.Reservation
}

// commitReservation bypasses the queue, whose operations may be waiting for it.
func (p *Partition) commitReservation(e *epochPipeline, wanted state.Reservation) bool {
	var b state.Builder
	p.beginCommand(&b, e.epoch, nil)
	b.Add(state.Reserve(wanted))
	proposal, err := p.cfg.Node.Propose(p.cfg.Shard, b.Bytes())
	if err != nil {
		p.sleep(retryMin, e.halt)
		return false
	}
	expire := time.NewTimer(p.cfg.ProposalTimeout)
	defer expire.Stop()
	result, ok := proposal.Wait(e.halt, expire.C)
	if !ok || result.Outcome != raftnode.Committed || result.Value != state.ValueOK || state.ParseResult(result.Data, 0).Code != 0 {
		return false
	}
	r := &e.reserver
	if r.committed = time.Now(); wanted.Limit != r.Limit {
		r.changed = r.committed
	}
	r.Reservation = wanted
	_, r.end = p.fsm.Bounds() // All earlier proposals have been applied.
	return true
}

// awaitArchive pauses, and reports whether the operations may wait any longer.
func (p *Partition) awaitArchive(e *epochPipeline, ops []op) bool {
	select {
	case <-e.halt:
		return false
	case <-e.failed:
		return false
	case <-time.After(reservationPoll):
		return p.age()-ops[0].since <= p.cfg.PendingTimeout
	}
}
