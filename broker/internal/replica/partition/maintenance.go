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
	// maintenanceMoments is the number of instants within Config.MaintenanceEvery at which turns begin.
	maintenanceMoments = 4
	// turnsPerLog is how many turns a replica takes while it applies as many bytes as its Raft log may hold. With the
	// timer alone, a fast producer could exceed that limit, or a small retention, many times between two turns.
	turnsPerLog = 8
	// checkpointEvery bounds how much a start after a crash has to replay. Replicas use different phases of it, because
	// a checkpoint takes several fsyncs, and a thousand at once would delay every commit.
	checkpointEvery = 3 * time.Minute
	// minAged is how many bytes of Raft log are worth the fsyncs of a compaction by age.
	minAged = 64 << 10
	// minRaftLogAge is how long a slow follower of a compacted partition has to fetch an entry, however short the lag
	// is.
	minRaftLogAge = time.Minute
)

// maintenance is the background work of a replica. Every replica writes checkpoints and compacts its Raft log, and the
// leader also enforces retention. One run is called a turn. Between turns there is only a timer, and no goroutine.
type maintenance struct {
	maxAgeMs atomic.Uint64 // retention, 0: no limit
	maxBytes atomic.Uint64

	segmentAgeMs atomic.Uint64 // see SetSegmentAge
	byTimestamp  atomic.Bool   // see SetRetentionByTimestamp

	timer   *time.Timer                     // guarded by Partition.mu
	resting bool                            // the timer is set for a distant turn; guarded by Partition.mu
	changed bool                            // the next turn has something new to see; guarded by Partition.mu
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

// mark records what had been applied at some time, since which no replica has been away.
type mark struct {
	index uint64
	at    time.Duration // Partition.age
	bytes uint64        // of the Raft log
	first time.Duration // at, before the mark was moved for strandsLog
	low   bool          // the disk was below its reserve
}

// start is called with Partition.mu held, as is stop.
func (m *maintenance) start(p *Partition) {
	m.due = p.age() + rand.N(checkpointEvery)
	if c := p.cfg.Carryover; c != nil {
		m.erasure = c.erased
	}
	m.last.Store(&maintenancePass{p.fsm.AppliedBytes(), make(chan struct{})})
	m.timer = time.AfterFunc(m.interval(p), p.maintain)
	p.fsm.NotifyGrowth(min(topicrules.MinLogLimit, p.cfg.CompactBytes)/turnsPerLog, p.maintainNow)
}

// stop lets a turn under way end by itself: it sees that the partition is closed.
func (m *maintenance) stop() { m.timer.Stop() }

// interval returns the wait until the next turn. It spreads the turns of many partitions over a few shared instants,
// because waking the process costs far more than a turn that finds nothing to do.
func (m *maintenance) interval(p *Partition) time.Duration {
	every := p.cfg.MaintenanceEvery
	now := time.Now()
	return now.Add(every/2 + rand.N(every)).Truncate(every / maintenanceMoments).Sub(now)
}

// maintain runs in the timer's goroutine; the next one is armed when it ends.
func (p *Partition) maintain() { p.takeTurn(nil) }

// takeTurn is called by whoever has fired or stopped the timer. With inspect, it does all periodic work, and then calls
// that while it still owns the turn.
func (p *Partition) takeTurn(inspect func()) {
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
	periodic := inspect != nil || !p.maintenance.dates.open || p.age()-p.maintenance.retained >= p.retentionEvery()
	if periodic {
		p.maintenance.retained = p.age()
		p.date()
		p.seal()
		p.retain(true)
		p.trimHistory()
	} else {
		p.retain(false) // ages are not up to date
	}
	p.followQueues()
	p.removeFinished(periodic)
	p.checkpoint()
	p.compact(limit)
	p.eraseLog()
	p.passDamage()
	if inspect != nil {
		inspect()
	}

	resting := p.schedule(p.restTime(begun))
	close(p.maintenance.last.Swap(&maintenancePass{begun, make(chan struct{})}).superseded)
	next := begun + max(1, limit/turnsPerLog)
	if !resting {
		p.onGrowth(next, p.maintainNow)
		return
	}
	p.onGrowth(begun+1, func() {
		p.onGrowth(next, p.maintainNow)
		p.endRest()
		if p.fsm.HasQueues() {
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

// restTime returns how long no turn is needed unless something is applied, given AppliedBytes at the beginning of this
// turn. It is 0 unless the partition has been idle since the turn before. Queues also depend on the metadata, so they
// never rest.
func (p *Partition) restTime(begun uint64) time.Duration {
	m := &p.maintenance
	idle := begun == m.last.Load().appliedBytes && m.dates.open && p.fsm.Damages() == m.damages
	if !idle {
		return 0
	}
	if p.queueRetention.on.Load() || p.fsm.HasQueues() || p.fsm.HasRemovedRanges() {
		return 0
	}
	if index := p.fsm.Applied(); index != m.base {
		if entries, bytes := p.cfg.Node.LogSize(p.cfg.Shard, index); bytes >= min(minAged, p.logLimit()) || entries >= p.cfg.CompactEntries {
			return 0 // a compaction is to come
		}
	}
	return min(m.retained+p.retentionEvery(), m.due) - p.age()
}

// schedule sets the timer for the next turn, and reports whether that is only after a rest.
func (p *Partition) schedule(rest time.Duration) (resting bool) {
	p.mu.Lock()
	defer p.mu.Unlock()
	m := &p.maintenance
	if p.closed {
		return false
	}
	m.resting = rest > p.cfg.MaintenanceEvery && !m.changed
	if m.resting {
		now, moment := time.Now(), p.cfg.MaintenanceEvery/maintenanceMoments
		m.timer.Reset(now.Add(rest + moment).Truncate(moment).Sub(now))
	} else {
		m.timer.Reset(m.interval(p))
	}
	return m.resting
}

// endRest makes sure that a turn sees new entries or settings within the usual interval.
func (p *Partition) endRest() {
	p.mu.Lock()
	defer p.mu.Unlock()
	m := &p.maintenance
	m.changed = true
	if m.resting && m.timer.Stop() {
		m.resting = false
		m.timer.Reset(m.interval(p))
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

// checkpoint syncs the state machine when that is due, or when there are segments below the start, which a sync
// deletes.
func (p *Partition) checkpoint() {
	m := &p.maintenance
	start, _ := p.fsm.Bounds()
	removes := start > m.dropped
	if p.queueRetention.on.Load() { // the start moves all the time, mostly within a segment
		removes = p.fsm.HasRemovableSegment()
	}
	if !removes && p.age() < m.due && !p.fsm.SyncDue() {
		return
	}
	if err := p.fsm.Sync(); err != nil {
		if !errors.Is(err, fsm.ErrClosed) { // a machine that is not open has not failed
			p.cfg.OnFailed(err)
		}
		return
	}
	m.dropped = start
	for m.due <= p.age() {
		m.due += checkpointEvery
	}
}

// compact drops the older half of the Raft log once the log has reached limit bytes or CompactEntries. Otherwise it
// drops the entries that have aged. It measures what the journal holds, so neither restarts nor entries of mixed sizes
// mislead it.
func (p *Partition) compact(limit uint64) {
	m, index := &p.maintenance, p.fsm.Applied()
	if index == m.base || errors.Is(p.fsm.Ready(), fsm.ErrClosed) {
		return // Dragonboat compacts only with a new snapshot, which needs a new entry
	}
	var keepFrom uint64
	entries, bytes := p.cfg.Node.LogSize(p.cfg.Shard, index)
	switch {
	case bytes >= limit || entries >= p.cfg.CompactEntries:
		keepFrom = max(p.cfg.Node.KeepFrom(p.cfg.Shard, index, limit/2), index-min(index, p.cfg.CompactEntries/2))
	case p.aged(index, bytes):
		keepFrom, index = m.mark.index, m.mark.index
	default:
		return
	}
	grown := bytes - min(bytes, limit/2)
	if p.held(keepFrom, grown) {
		return
	}
	err := p.compactLog(keepFrom)
	if errors.Is(err, errStreaming) {
		// Only holding back the publishers bounds the log now.
		for p.outgrown(grown) && p.streams(0) && p.ctx.Err() == nil {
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
	m.base = index
}

// passDamage takes a snapshot after a segment was found damaged, without dropping any entries. The Raft log may share
// the damaged file, and a repair restores only the segment's copy. The broker could not restart if it had to replay
// those entries.
func (p *Partition) passDamage() {
	damages := p.fsm.Damages()
	if damages == p.maintenance.damages {
		return
	}
	if err := p.compactLog(1); err == nil || errors.Is(err, raftnode.ErrNothingToCompact) {
		p.maintenance.damages = damages
	}
}

// aged reports whether every replica has had CompactAfter to fetch the log up to the mark. By size alone, a thousand
// quiet partitions would keep gigabytes of log, which a broker reads at its start. While a replica is away the log is
// worth that cost, because the replica would otherwise need a snapshot of the whole partition.
func (p *Partition) aged(index, bytes uint64) bool {
	m, low := &p.maintenance, p.diskLow.Load()
	switch {
	case bytes < minAged || !p.cfg.AllPresent():
		m.mark = mark{}
		return false
	case m.mark.index <= m.base || low && !m.mark.low: // on a full disk, no later entry may come to compact the rest
		m.mark = mark{index, p.age(), bytes, p.age(), low}
	}
	if p.age()-m.mark.at < p.raftLogAge() {
		return false
	}
	if p.age()-m.mark.first < p.cfg.CompactAfter && p.strandsLog(bytes) {
		m.mark = mark{index, p.age(), bytes, m.mark.first, low}
		return false
	}
	return true
}

// strandsLog reports whether compacting up to the mark may leave much of a bucket's Raft log on disk until eraseLog
// drops it. The next compaction needs a new entry, and once the tail is empty, no move of its start will provide one.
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
