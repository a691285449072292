package partition

import (
	"context"
	"errors"
	"time"

	"github.com/trunkline/trunkline/internal/engine/keyindex"
	"github.com/trunkline/trunkline/internal/engine/state"
	"github.com/trunkline/trunkline/internal/failpoint"
	"github.com/trunkline/trunkline/internal/injected"
	"github.com/trunkline/trunkline/protocol"
	"github.com/trunkline/trunkline/protocol/batch"
)

const (
	// clockStep is how far the wall clock may diverge from the monotonic one between two checks. A greater difference
	// means that the clock was set.
	clockStep = 10 * time.Second
	// settleTime is how long the wall clock of a machine that has just started may take to be set right.
	settleTime = 10 * time.Minute
)

// segmentClocks is the state with which a replica dates its segments. A wall clock can be wrong, and retention deletes
// on every replica. The wall clock is therefore read only when a segment's newest records have just arrived. From then
// on the age grows by the monotonic clock, whether or not the replica leads, so a running broker never takes young
// records for old ones.
//
// Only the wall clock can date the segments that existed at the start. They are dated again until the clock has had
// settleTime to be corrected and a majority of the brokers agrees on the time. Until then, none of them is deleted for
// its age.
type segmentClocks struct {
	open  bool            // found is set
	found protocol.Offset // the end of the log in the first turn
	final bool            // the segments below found are not dated again

	up   time.Duration // Partition.age at the last look
	wall time.Time     // Partition.now then
}

// date dates the segments that have grown since the last look.
func (p *Partition) date() {
	if p.fsm.Ready() != nil {
		return // the log looks shorter than it is
	}
	d, up, wall, agree := &p.maintenance.dates, p.age(), time.UnixMilli(p.now()), p.timeKnown()
	if c := p.cfg.Carryover; c != nil && !d.open {
		*d = c.dates
		p.fsm.SetAges(c.ages)
	}
	if !d.open {
		d.open, d.up, d.wall = true, up, wall
		_, d.found = p.fsm.Bounds()
	}
	step := wall.Sub(d.wall) - (up - d.up)
	d.up, d.wall = up, wall
	again := protocol.Offset(0)
	if !d.final {
		again = d.found
		d.final = agree && p.settled()
		wall = p.earliestTrusted(wall)
	}
	p.fsm.Date(wall.UnixMilli(), up.Milliseconds(), !agree || step.Abs() > clockStep, again)
}

// earliestTrusted returns the time by which a replica that has slept since the start of the broker dates its segments. It
// is that by which the replica would have dated them if it had run, unless the clock has been set back since.
func (p *Partition) earliestTrusted(wall time.Time) time.Time {
	if c := p.cfg.Carryover; c != nil && !p.expiresKeys() && p.cfg.StartClock != nil {
		return p.cfg.StartClock.earliest(wall)
	}
	return wall
}

// settled reports whether the wall clock has had time to be corrected since the start. A retention shorter than
// settleTime shortens that time, because little can be lost then.
func (p *Partition) settled() bool {
	limit := uint64(settleTime.Milliseconds())
	if maxAge := p.maintenance.maxAgeMs.Load(); maxAge > 0 {
		limit = min(limit, maxAge)
	}
	return uint64(p.age().Milliseconds()) >= limit
}

// SetRetention says what the leader drops: records older than maxAge milliseconds and those beyond the newest maxBytes
// bytes. 0 is no limit. It takes effect at the next turn.
func (p *Partition) SetRetention(maxAgeMs, maxBytes uint64) {
	p.setLimits(maxAgeMs, maxBytes)
	p.stopCompaction()
}

// SetSegmentAge sets the age in milliseconds at which a segment is closed for retention. With 0, or a shorter
// retention, it is the retention.
func (p *Partition) SetSegmentAge(ms uint64) { p.maintenance.segmentAgeMs.Store(ms) }

// SetRetentionByTimestamp says whether a record's timestamp must be older than the retention too, as in Kafka.
func (p *Partition) SetRetentionByTimestamp(on bool) { p.maintenance.byTimestamp.Store(on) }

func (p *Partition) setLimits(maxAgeMs, maxBytes uint64) {
	p.maintenance.maxAgeMs.Store(maxAgeMs)
	p.maintenance.maxBytes.Store(maxBytes)
	if !p.queueRetention.on.Load() || !injected.Bug("bug.queue-retention-stays-on") {
		p.queueRetention.on.Store(false)
	}
	p.endRest()
}

// retentionEvery returns how often the age of the segments is checked.
func (p *Partition) retentionEvery() time.Duration {
	every := p.cfg.RetentionEvery
	if lag := p.compactionLag(); lag > 0 {
		every = min(every, lag/2)
	}
	if p.diskLow.Load() {
		every = min(every, lowDiskDelay)
	}
	return every
}

// seal closes the newest segment if it holds records beyond the retention, because in a quiet partition it would never
// fill. Followers do it too, or they could not delete the file. A record is thus kept for at most the retention plus
// the age of a segment.
func (p *Partition) seal() {
	sealed, err := p.fsm.SealOld(p.age().Milliseconds(), p.sealAge())
	if !sealed && err == nil && p.diskLow.Load() { // no publish will fill the segment
		sealed, err = p.fsm.SealDeleted()
	}
	if err != nil {
		p.log.Error("sealing a segment for retention failed", "err", err)
	}
	if sealed {
		p.maintenance.dropped = 0 // the leader may have moved the start past it already
	}
}

// sealAge returns the age in milliseconds at which the newest segment is closed, or 0.
func (p *Partition) sealAge() uint64 {
	age := p.maintenance.maxAgeMs.Load()
	ms, drops := p.maintenance.segmentAgeMs.Load(), p.maintenance.maxBytes.Load() > 0
	if keys := p.fsm.KeySummary(); keys.Mode == keyindex.Log { // what the cleaner removes must leave the disk too
		ms, drops = keys.SegmentMillis, true
	}
	dropsWithoutAge := age == 0 && drops
	if ms > 0 && (ms < age || dropsWithoutAge) {
		age = ms
	}
	return age
}

// retain proposes a new start if this replica leads and whole segments exceed the size limit or, if byAge is set, the
// age limit.
func (p *Partition) retain(byAge bool) {
	move := state.DeleteBelow
	if keys := p.keys.Load(); keys != nil && keys.Mode == keyindex.Bucket {
		move = state.SetStart // this precedes the limits, which SetLogCompaction stores first
	}
	// The limits are read before the mode, because SetQueueRetention stores the mode first.
	maxAge, maxBytes := p.maintenance.maxAgeMs.Load(), p.maintenance.maxBytes.Load()
	keys := p.keys.Load()
	// A pause does not apply to a bucket, where retention only shortens the tail.
	if isBucket := keys != nil && keys.Mode == keyindex.Bucket; !byAge || p.cfg.RetentionPaused() && !isBucket {
		maxAge = 0
	}
	_, _, leading := p.Leading()
	unlimited := maxAge == 0 && maxBytes == 0
	if !leading || unlimited {
		return
	}
	if p.queueRetention.on.Load() || p.changesMode() {
		return
	}
	if p.fsm.Importing() && p.compactionLag() == 0 { // the start follows that of the source
		return
	}
	start, _ := p.fsm.Bounds()
	if d := &p.maintenance.dates; !d.final && start < d.found || !d.open {
		maxAge = 0
	}
	to := p.retentionPoint(maxAge, maxBytes)
	if p.fsm.KeySummary().Mode != keyindex.Bucket {
		start, _ = p.fsm.LogicalBounds()
	}
	if to > start && maxAge > 0 && p.maintenance.byTimestamp.Load() {
		to = p.firstStampedAfter(p.cfg.Now().UnixMilli()-int64(maxAge), max(start, p.retentionPoint(0, maxBytes)), to)
	}
	if to > start {
		to = p.releaseQueues(start, to, maxAge, maxBytes)
	}
	if to <= start {
		return
	}
	ctx, cancel := context.WithTimeout(p.ctx, p.cfg.PendingTimeout)
	defer cancel()
	if _, err := p.Do(ctx, move(to)); errors.Is(err, protocol.ErrNotLeader) {
		return // whoever leads now does it
	} else if err != nil {
		p.log.Warn("retention failed", "start", start, "to", to, "err", err)
		return
	}
	failpoint.Hit("afterRetention")
	p.log.Debug("retention", "start", start, "to", to)
}

// retentionPoint returns the offset below which records were appended too long ago, or exceed the size limit.
func (p *Partition) retentionPoint(maxAge, maxBytes uint64) protocol.Offset {
	start, _ := p.fsm.Bounds()
	_, stable := p.fsm.CommittedBounds() // an open transaction keeps its records
	to := min(stable, p.fsm.RetentionPoint(p.age().Milliseconds(), maxAge, maxBytes))
	if to <= start && p.fsm.KeySummary().Mode != keyindex.Bucket {
		return p.cleanedRetentionPoint(maxAge, maxBytes)
	}
	return to
}

// firstStampedAfter returns where the first batch in a range of offsets begins that has a timestamp after ms, or else
// the end of the range. It stops early if it cannot read the log.
func (p *Partition) firstStampedAfter(ms int64, from, until protocol.Offset) protocol.Offset {
	const readBytes = 1 << 20
	for from < until && p.ctx.Err() == nil {
		blocks, _ := p.fsm.TimeBlocks(from) // without them, the batches are read
		began := from
		for i := 0; i < len(blocks) && blocks[i].MaxTimestamp <= ms; i++ {
			from = blocks[i].Next
		}
		if from > began {
			continue
		}
		batches, _ := p.fsm.LogicalRead(from, readBytes, nil)
		for b, rest, err := batch.Split(batches); err == nil; b, rest, err = batch.Split(rest) {
			h, _ := batch.ParseHeader(b) // Split has done it too
			if h.MaxTimestamp > ms {
				return min(from, until)
			}
			from = h.Next()
		}
		if from == began {
			break
		}
	}
	return min(from, until)
}
