package partition

import (
	"math"
	"slices"
	"sort"
	"time"

	"github.com/trunkline/trunkline/broker/internal/replica/fsm"
	"github.com/trunkline/trunkline/broker/internal/storage/seglog"
	"github.com/trunkline/trunkline/internal/engine/keyindex"
)

const (
	// Never is the time until the next work of a replica that has none ahead.
	Never = time.Duration(math.MaxInt64)
	// maxOverdueWait bounds the wait for another look at records that are due, but have not been removed.
	maxOverdueWait = time.Hour
	// A longer Raft log is compacted before the replica sleeps, because the broker reads it at every start.
	maxSleepingEntries, maxSleepingBytes = 32, 8 << 10
)

// Carryover is the progress of a replica's maintenance, which its successor in the same process continues. Without it,
// each wake would date the records by the wall clock again.
type Carryover struct {
	started time.Time
	dates   segmentClocks
	ages    seglog.Ages
	erased  logErasure
}

// Sleep is what remains of a replica while it is stopped.
type Sleep struct {
	Summary   *Summary
	Carryover *Carryover
	// WakeIn is when retention or expiry next has work, or Never.
	WakeIn time.Duration
}

// PrepareSleep does the maintenance that is due, and reports whether the replica then has no work that needs it to run.
// The result holds for as long as nothing more is applied.
func (p *Partition) PrepareSleep() (s Sleep, ok bool) {
	if p.fsm.Ready() != nil || p.hasOpenWork() {
		return s, false
	}
	p.mu.Lock()
	ownsTurn := p.maintenance.timer.Stop()
	p.mu.Unlock()
	if !ownsTurn {
		return s, false
	}
	p.takeTurn(func() {
		if p.hasOpenMaintenance() {
			return
		}
		p.shortenLog()
		m := &p.maintenance
		s = Sleep{p.summarise(), &Carryover{p.started, m.dates, p.fsm.Ages(), m.erasure}, p.nextRetention()}
		s.WakeIn = min(s.WakeIn, p.nextHistoryTrim(), p.nextKeyExpiry())
		ok = s.WakeIn > 0
	})
	return s, ok
}

// HasOpenWork reports whether something in the replicated state has a timer, or waits for a client or another partition.
func HasOpenWork(m *fsm.Machine) bool {
	followsKafka := m.Importing() && !m.Held()
	if m.Sealed() || followsKafka || len(m.OpenTransactions()) > 0 || m.KeySummary().Leases > 0 {
		return true
	}
	for name := range m.Cursors() {
		if stats, _ := m.QueueStats(name); stats.Open() > 0 || stats.ParkedKeys > 0 {
			return true
		}
	}
	return false
}

// hasOpenWork adds the leader's own work to HasOpenWork.
func (p *Partition) hasOpenWork() bool {
	if HasOpenWork(p.fsm) || p.Status().Pending > 0 {
		return true
	}
	_, reconfigures := p.keysChange()
	return reconfigures || p.changesMode() || slices.ContainsFunc(p.cfg.InheritedQueues(), p.lacksCursor)
}

// hasOpenMaintenance reports whether space is yet to be freed, or values to be erased. It belongs to the turn.
func (p *Partition) hasOpenMaintenance() bool {
	m, r := &p.maintenance, &p.queueRetention
	_, next := p.fsm.Bounds()
	erasesLog := p.compactionLag() > 0 && next != m.erasure.erased && p.cfg.AllPresent()
	removes := r.cleaning.Load() || r.resumeAt != 0 || p.fsm.HasRemovedRanges() && p.fsm.Dirty(true)
	return erasesLog || removes || p.fsm.Damages() != m.damages || p.fsm.HasBackgroundWork()
}

// shortenLog keeps the entries that an absent replica may need.
func (p *Partition) shortenLog() {
	index := p.fsm.Applied()
	entries, bytes := p.cfg.Node.LogSize(p.cfg.Shard, index)
	long := entries > maxSleepingEntries || bytes > maxSleepingBytes
	if long && p.cfg.AllPresent() && p.compactLog(index) == nil {
		p.maintenance.base = index
	}
}

// nextRetention returns how long it is until a segment is to be sealed or dropped, or cleaned records are too old.
func (p *Partition) nextRetention() time.Duration {
	maxAge := p.maintenance.maxAgeMs.Load()
	if p.cfg.RetentionPaused() && p.compactionLag() == 0 {
		maxAge = 0
	}
	up := p.age().Milliseconds()
	due := p.fsm.NextExpiry(p.sealAge(), maxAge)
	first, _ := p.fsm.LogicalBounds()
	start, _ := p.fsm.Bounds()
	if first < start && p.compactionLag() == 0 && maxAge > 0 && maxAge < math.MaxInt64/2 {
		appended, _ := p.fsm.LogicalAppendTime(first) // After an error, the record counts as overdue.
		due = min(due, up+appended+int64(maxAge)-p.now())
	}
	if due > up {
		return millisUntil(up, due)
	}
	// Something holds the records, such as their timestamps, or the leader's segments end elsewhere.
	longest := maxOverdueWait
	if !p.maintenance.dates.final {
		longest = settleTime
	}
	return max(min(millisUntil(due, up), longest), p.retentionEvery())
}

// nextHistoryTrim returns how long it is until the oldest outcomes of jobs are to be forgotten.
func (p *Partition) nextHistoryTrim() time.Duration {
	limits, now := p.cfg.History, p.cfg.Steady().UnixMilli()
	if p.cfg.RetentionPaused() {
		limits.AgeMillis = 0
	}
	horizon := int(limits.AgeMillis) + 2
	wait := sort.Search(horizon, func(ms int) bool { return p.fsm.HistoryExceeds(limits, now+int64(ms)) })
	if wait == horizon {
		return Never
	}
	return time.Duration(wait) * time.Millisecond
}

// nextKeyExpiry returns how long it is until the sweeper has work.
func (p *Partition) nextKeyExpiry() time.Duration {
	if !p.fsm.Compacted() {
		return Never
	}
	due, err := p.nextSweep()
	switch {
	case err != nil:
		return 0
	case due == keyindex.Never:
		return Never
	}
	return millisUntil(p.now(), due)
}

// millisUntil returns the time between two moments in milliseconds. It is 0 if the second has passed, and Never if that
// is too far ahead.
func millisUntil(now, then int64) time.Duration {
	switch {
	case then <= now:
		return 0
	case uint64(then)-uint64(now) >= uint64(Never/time.Millisecond):
		return Never
	}
	return time.Duration(then-now) * time.Millisecond
}
