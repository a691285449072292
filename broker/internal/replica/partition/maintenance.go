package partition

import (
	"errors"
	"math/rand/v2"
	"sync/atomic"
	"time"

	"github.com/trunkline/trunkline/broker/internal/raft/raftnode"
	"github.com/trunkline/trunkline/broker/internal/replica/fsm"
	"github.com/trunkline/trunkline/internal/engine/topicrules"
	"github.com/trunkline/trunkline/internal/wait"
	"github.com/trunkline/trunkline/protocol"
)

const (
	// maintenanceMoments is at how many moments of Config.MaintenanceEvery partitions take their turns.
	maintenanceMoments = 4
	// turnsPerLog is how many turns a replica takes while the limit of its Raft log is applied. By the timer alone, a fast producer
	// would write many times that limit, or a small retention, between two turns.
	turnsPerLog = 8
	// checkpointEvery bounds how much a start after a crash has to replay. Each replica has a moment of its own in it: a checkpoint
	// takes several fsyncs, and those of a thousand at once would hold up every commit.
	checkpointEvery = 3 * time.Minute
	// minAged is how many bytes of Raft log are worth the fsyncs of a compaction by age.
	minAged = 64 << 10
	// minRaftLogAge is how long a slow follower of a compacted partition has to fetch an entry, however short the lag is.
	minRaftLogAge = time.Minute
)

// maintenance is the background work of a replica: retention while it leads, checkpoints and compaction of its Raft log always.
// It has no goroutine between its turns, only a timer.
type maintenance struct {
	maxAgeMs atomic.Uint64 // retention, 0: no limit
	maxBytes atomic.Uint64

	segmentAgeMs atomic.Uint64 // see SetSegmentAge
	byTimestamp  atomic.Bool   // see SetRetentionByTimestamp

	timer   *time.Timer                     // guarded by Partition.mu
	resting bool                            // the timer is set for a distant turn; guarded by Partition.mu
	changed bool                            // something that the next turn must see has happened since this one began; guarded by Partition.mu
	last    atomic.Pointer[maintenancePass] // the turn that ended last

	// Owned by the turn.
	base     uint64          // what had been applied at the last compaction
	mark     mark            // counts while it is above base
	damages  uint64          // fsm.Machine.Damages at the last snapshot for them
	dropped  protocol.Offset // below which segments were dropped
	due      time.Duration   // Partition.age of the next checkpoint
	retained time.Duration   // Partition.age of the last retention
	dates    segmentClocks
	erasure  logErasure
}

// mark is what had been applied at a moment since which no replica was away.
type mark struct {
	index uint64
	at    time.Duration // Partition.age
	bytes uint64        // of the Raft log
	first time.Duration // at, before the mark was moved for strandsLog
	low   bool          // the disk was below its reserve
}

// start is called with Partition.mu held, as is stop.
func (u *maintenance) start(p *Partition) {
	u.due = rand.N(checkpointEvery)
	u.last.Store(&maintenancePass{p.fsm.AppliedBytes(), make(chan struct{})})
	u.timer = time.AfterFunc(u.interval(p), p.maintain)
	p.fsm.NotifyGrowth(min(topicrules.MinLogLimit, p.cfg.CompactBytes)/turnsPerLog, p.maintainNow)
}

// stop lets a turn under way end by itself: it sees that the partition is closed.
func (u *maintenance) stop() { u.timer.Stop() }

// interval spreads the turns of many partitions, but over few moments, the same for all of them: waking the process costs
// far more than a turn that finds nothing to do.
func (u *maintenance) interval(p *Partition) time.Duration {
	every := p.cfg.MaintenanceEvery
	now := time.Now()
	return now.Add(every/2 + rand.N(every)).Truncate(every / maintenanceMoments).Sub(now)
}

// maintain runs in the timer's goroutine; the next one is armed when it ends.
func (p *Partition) maintain() {
	p.mu.Lock()
	if p.closed {
		p.mu.Unlock()
		return
	}
	p.wg.Add(1)
	p.maintenance.resting, p.maintenance.changed = false, false
	p.mu.Unlock()
	defer p.wg.Done()

	limit, begun := p.logLimit(), p.fsm.AppliedBytes()
	periodic := !p.maintenance.dates.open || p.age()-p.maintenance.retained >= p.retentionEvery()
	if periodic {
		p.maintenance.retained = p.age()
		p.date()
		p.seal()
		p.retain(true)
	} else {
		p.retain(false) // ages are not up to date
	}
	p.followQueues()
	p.removeFinished(periodic)
	p.checkpoint()
	p.compact(limit)
	p.eraseLog()
	p.passDamage()

	resting := p.schedule(p.restTime(begun))
	close(p.maintenance.last.Swap(&maintenancePass{begun, make(chan struct{})}).superseded)
	next := begun + max(1, limit/turnsPerLog)
	if !resting {
		p.onGrowth(next, p.maintainNow)
		return
	}
	p.onGrowth(begun+1, func() {
		p.onGrowth(next, p.maintainNow)
		if p.endRest(); p.fsm.HasQueues() {
			p.maintainNow()
		}
	})
}

// onGrowth is fsm.Machine.NotifyGrowth, but also calls notify if the machine has grown that far already.
func (p *Partition) onGrowth(appliedBytes uint64, notify func()) {
	p.fsm.NotifyGrowth(appliedBytes, notify)
	if p.fsm.AppliedBytes() >= appliedBytes {
		notify()
	}
}

// restTime returns how long no turn is needed unless something is applied, given AppliedBytes at the beginning of this turn. It is 0
// unless the partition has been idle since the turn before. Queues also depend on the metadata, so they never rest.
func (p *Partition) restTime(begun uint64) time.Duration {
	u := &p.maintenance
	if begun != u.last.Load().appliedBytes || !u.dates.open || p.fsm.Damages() != u.damages ||
		p.queueRetention.on.Load() || p.fsm.HasQueues() || p.fsm.HasRemovedRanges() {
		return 0
	}
	if index := p.fsm.Applied(); index != u.base {
		if entries, bytes := p.cfg.Node.LogSize(p.cfg.Shard, index); bytes >= min(minAged, p.logLimit()) || entries >= p.cfg.CompactEntries {
			return 0 // a compaction is to come
		}
	}
	return min(u.retained+p.retentionEvery(), u.due) - p.age()
}

// schedule sets the timer for the next turn, and reports whether that is only after a rest.
func (p *Partition) schedule(rest time.Duration) (resting bool) {
	p.mu.Lock()
	defer p.mu.Unlock()
	u := &p.maintenance
	if p.closed {
		return false
	}
	if u.resting = rest > p.cfg.MaintenanceEvery && !u.changed; u.resting {
		now, moment := time.Now(), p.cfg.MaintenanceEvery/maintenanceMoments
		u.timer.Reset(now.Add(rest + moment).Truncate(moment).Sub(now))
	} else {
		u.timer.Reset(u.interval(p))
	}
	return u.resting
}

// endRest makes sure that a turn sees new entries or settings within the usual interval.
func (p *Partition) endRest() {
	p.mu.Lock()
	defer p.mu.Unlock()
	u := &p.maintenance
	if u.changed = true; u.resting && u.timer.Stop() {
		u.resting = false
		u.timer.Reset(u.interval(p))
	}
}

// maintainNow begins the next turn now, unless one is under way.
func (p *Partition) maintainNow() {
	p.mu.Lock()
	defer p.mu.Unlock()
	if p.maintenance.timer.Stop() {
		p.maintenance.resting = false // or endRest would postpone the turn
		p.maintenance.timer.Reset(0)
	}
}

// checkpoint has the state machine sync when that is due, or when there are segments below the start: it deletes them then.
func (p *Partition) checkpoint() {
	u := &p.maintenance
	start, _ := p.fsm.Bounds()
	removes := start > u.dropped
	if p.queueRetention.on.Load() { // the start moves all the time, mostly within a segment
		removes = p.fsm.HasRemovableSegment()
	}
	if !removes && p.age() < u.due && !p.fsm.SyncDue() {
		return
	}
	if err := p.fsm.Sync(); err != nil {
		if !errors.Is(err, fsm.ErrClosed) { // else it is not open yet, or no more
			p.cfg.OnFailed(err)
		}
		return
	}
	u.dropped = start
	for u.due <= p.age() {
		u.due += checkpointEvery
	}
}

// compact drops the older half of the Raft log once it has reached limit bytes or CompactEntries, and the part that is old. It goes by
// what the journal holds, so neither restarts nor entries of mixed sizes mislead it.
func (p *Partition) compact(limit uint64) {
	u, index := &p.maintenance, p.fsm.Applied()
	if index == u.base || errors.Is(p.fsm.Ready(), fsm.ErrClosed) {
		return // Dragonboat compacts only with a new snapshot, which needs a new entry
	}
	var keepFrom uint64
	entries, bytes := p.cfg.Node.LogSize(p.cfg.Shard, index)
	switch {
	case bytes >= limit || entries >= p.cfg.CompactEntries:
		keepFrom = max(p.cfg.Node.KeepFrom(p.cfg.Shard, index, limit/2), index-min(index, p.cfg.CompactEntries/2))
	case p.aged(index, bytes):
		keepFrom, index = u.mark.index, u.mark.index
	default:
		return
	}
	grown := bytes - min(bytes, limit/2)
	if p.held(keepFrom, grown) {
		return
	}
	err := p.compactLog(keepFrom)
	if errors.Is(err, errStreaming) {
		for p.outgrown(grown) && p.streams(0) && p.ctx.Err() == nil { // only holding back its publishers bounds the log now
			wait.For(p.ctx, streamCheck)
		}
		return
	}
	if err != nil && !errors.Is(err, raftnode.ErrNothingToCompact) {
		if p.ctx.Err() == nil {
			p.log.Warn("compaction failed", "keep_from", keepFrom, "applied", index, "err", err)
		}
		return
	}
	u.base = index
}

// passDamage takes a snapshot after a segment was found damaged, and drops no log. The Raft log may share the damaged file, and a repair
// repairs only the records in it: the broker would not start again while it has to replay from there.
func (p *Partition) passDamage() {
	damages := p.fsm.Damages()
	if damages == p.maintenance.damages {
		return
	}
	if err := p.compactLog(1); err == nil || errors.Is(err, raftnode.ErrNothingToCompact) {
		p.maintenance.damages = damages
	}
}

// aged reports whether every replica has had CompactAfter to fetch the log up to the mark. By size alone each of a thousand quiet
// partitions would keep hours of log: gigabytes that a broker reads at its start. While a replica is away the log is worth that, since
// without it the replica has to be sent the whole partition.
func (p *Partition) aged(index, bytes uint64) bool {
	u, low := &p.maintenance, p.diskLow.Load()
	switch {
	case bytes < minAged || !p.cfg.AllPresent():
		u.mark = mark{}
		return false
	case u.mark.index <= u.base || low && !u.mark.low: // on a full disk, no later entry may come to compact the rest
		u.mark = mark{index, p.age(), bytes, p.age(), low}
	}
	if p.age()-u.mark.at < p.raftLogAge() {
		return false
	}
	if p.age()-u.mark.first < p.cfg.CompactAfter && p.strandsLog(bytes) {
		u.mark = mark{index, p.age(), bytes, u.mark.first, low}
		return false
	}
	return true
}

// strandsLog reports whether compacting up to the mark may leave much of a bucket's Raft log on disk until eraseLog drops
// it. The next compaction needs a new entry, and once the tail is empty, no move of its start will provide one.
func (p *Partition) strandsLog(bytes uint64) bool {
	start, next := p.fsm.Bounds()
	return p.compactionLag() > 0 && start == next && bytes >= p.maintenance.mark.bytes+minAged
}

// raftLogAge returns how long entries stay in the Raft log while all replicas are present. A compacted partition frees
// the space of deleted values after its lag, and its Raft log holds a copy of them.
func (p *Partition) raftLogAge() time.Duration {
	if p.compactsEarly() {
		return min(p.cfg.CompactAfter, lowDiskDelay)
	}
	if lag := p.compactionLag(); lag > 0 {
		return min(p.cfg.CompactAfter, max(lag, minRaftLogAge))
	}
	return p.cfg.CompactAfter
}
