package controller

import (
	"context"
	"sync/atomic"
	"time"

	"github.com/trunkline/trunkline/broker/internal/cluster/meta"
	"github.com/trunkline/trunkline/broker/internal/raft/raftnode"
	"github.com/trunkline/trunkline/broker/internal/replica/partition"
	"github.com/trunkline/trunkline/internal/failpoint"
	"github.com/trunkline/trunkline/internal/wait"
)

const (
	// briefIdle replaces SleepConfig.After for a replica that no client has asked for, and for all while memory is short.
	// It is longer than the intervals at which the statistics and the backlog look at replicas.
	briefIdle = 12 * time.Second
	// idleEvery is how often replicas are looked at, and idlePause the least time between two looks.
	idleEvery = time.Second
	idlePause = 20 * time.Millisecond
)

// usage says why a replica is awake.
type usage struct {
	touched   atomic.Bool  // it was used since watchIdle last looked
	requested atomic.Bool  // a client has used it
	visitors  atomic.Int32 // see Controller.Visit
	released  atomic.Bool  // its leader has gone to sleep since watchIdle last looked
	drowsy    atomic.Bool  // it has been asked to sleep

	wake
	wokenAt   time.Time
	ready     chan struct{} // closed when the replica has a leader, or is not worth waiting for; nil if it has not slept
	readyOnce atomic.Bool

	// These belong to watchIdle.
	applied   uint64
	usedAt    time.Time // by a client or visitor
	changedAt time.Time // by an entry, or by a failed attempt to sleep
}

// use records a client's request. The loads keep a busy partition's cache line shared.
func (u *usage) use() {
	if !u.touched.Load() {
		u.touched.Store(true)
	}
	if !u.requested.Load() {
		u.requested.Store(true)
	}
}

// endWait releases the requests that wait for the replica. u may be nil.
func (u *usage) endWait() {
	if u != nil && u.ready != nil && u.readyOnce.CompareAndSwap(false, true) {
		close(u.ready)
	}
}

// watchIdle lets idle replicas sleep, and wakes those that have work, until ctx ends.
func (c *Controller) watchIdle(ctx context.Context) {
	noticeEvery := max(idleEvery, min(briefIdle, c.cfg.Sleep.After)/3)
	var notified, sampled time.Time
	var nextShard uint64 // when it was sampled
	for wait.For(ctx, idlePause) {
		if known := c.cfg.Partition.TimeKnown; known == nil || known() {
			c.startClock.Observe(c.cfg.Partition.Now())
		}
		now := time.Now()
		if now.Sub(sampled) >= firstElectionTime {
			c.firstRecentShard.Store(max(nextShard, c.firstRecentShard.Load()))
			sampled, nextShard = now, c.cfg.Meta.Image().NextShard
		}
		notify := now.Sub(notified) >= noticeEvery-idleEvery/2 && c.cfg.Meta.Image().Level >= meta.LevelRelease05
		idle, inUse := c.idleReplicas(now, notify)
		if notify {
			notified = now
			c.cfg.Node.KeepLeadersAwake(inUse, 5*noticeEvery/2)
		}
		if len(idle) > 0 {
			c.askToSleep(ctx, idle)
		}
		c.wakeDue()
		select {
		case <-ctx.Done():
		case <-c.sleepChanged:
		case <-time.After(wait.Aligned(idleEvery)):
		}
	}
}

// idleReplicas returns the leaders that nobody has used for long enough, and the followers of sleeping leaders. With notify,
// it also returns the shards of the followers that are in use.
func (c *Controller) idleReplicas(now time.Time, notify bool) (idle []*replica, inUse []uint64) {
	running, awake := c.running(), c.Awake()
	short, background := awake.Used >= awake.Limit-awake.Limit/4, 0
	for _, r := range running {
		u := r.usage
		if u.isBackground(now) {
			background++
		}
		if u.drowsy.Load() {
			continue
		}
		u.observe(r.applied(), now)
		patience := min(briefIdle, c.cfg.Sleep.After)
		if u.requested.Load() && !short {
			patience = c.cfg.Sleep.After
		}
		_, leads := r.serving()
		unused := u.visitors.Load() == 0 && now.Sub(u.usedAt) >= patience
		switch {
		case u.released.Swap(false), leads && unused && now.Sub(u.changedAt) >= patience:
			u.changedAt = now
			idle = append(idle, r)
		case notify && !leads && (!unused || c.cfg.Sleep.InUse(r.spec().tp)):
			inUse = append(inUse, r.spec().shard)
		}
	}
	c.mu.Lock()
	defer c.mu.Unlock()
	for s := range c.sleepers.waking {
		if s.usage.isBackground(now) {
			background++
		}
	}
	c.sleepers.background = background
	return idle, inUse
}

// isBackground reports whether a replica counts against the share of the broker's own work. One that stays awake for
// other reasons must not hold up that work for ever.
func (u *usage) isBackground(now time.Time) bool {
	return u.cause == byAlarm && !u.requested.Load() && now.Sub(u.wokenAt) < maxBackgroundTime
}

func (u *usage) observe(applied uint64, now time.Time) {
	if u.touched.Swap(false) {
		u.usedAt = now
	}
	if applied != u.applied || u.changedAt.IsZero() {
		u.applied, u.changedAt = applied, now
	}
}

func (c *Controller) askToSleep(ctx context.Context, idle []*replica) {
	select {
	case c.requests <- func(r *reconciler) {
		for _, one := range idle {
			if s := r.slots[one.spec().shard]; s != nil && s.replica == one {
				one.usage.drowsy.Store(true)
				r.touch(s)
			}
		}
	}:
	case <-ctx.Done():
	}
}

// sleepJob stops a replica if it is still idle.
func (r *reconciler) sleepJob(ctx context.Context, s *slot) outcome {
	c, idle := r.c, s.replica
	defer idle.usage.drowsy.Store(false)
	sleeping, at := c.prepareSleep(idle)
	if sleeping == nil || !c.replaceBySleeper(idle, sleeping) {
		if _, leads := idle.serving(); !leads { // Its leader sleeps.
			c.cfg.Node.WakePeers(s.shard, s.stored, idle.spec().replicas)
		}
		return outcome{replica: idle}
	}
	idle.partition().Close()
	asleep, err := c.cfg.Node.Sleep(s.shard, at)
	select {
	case <-idle.stateClosed():
	case <-ctx.Done():
		return outcome{sleeper: sleeping}
	}
	if index, _ := c.cfg.Node.StoredIndex(s.shard, s.stored); err != nil || !asleep || index != at.Index {
		c.mu.Lock()
		defer c.mu.Unlock()
		c.beginWake(sleeping, wake{cause: byPeer})
		return outcome{sleeper: sleeping}
	}
	failpoint.Hit("replicaAsleep")
	saved := *sleeping.record // Others already read the original.
	saved.Files = c.dirs.filesDigest(s.shard)
	if err := c.dirs.writeRecord(s.shard, &saved); err != nil {
		c.log.Warn("a sleeping replica will be started with the broker", "shard", s.shard, "err", err)
	}
	return outcome{sleeper: sleeping}
}

// prepareSleep returns nil if the replica must stay awake.
func (c *Controller) prepareSleep(r *replica) (*sleeper, raftnode.Standstill) {
	s, im, clock := r.spec(), c.cfg.Meta.Image(), &c.cfg.Partition
	standstill := func() (raftnode.Standstill, bool) { return c.cfg.Node.MaySleep(s.shard, s.replicas, c.cfg.Alive) }
	at, still := standstill()
	needed := c.cfg.Diverged(s.tp) || c.cfg.Sleep.InUse(s.tp)
	if !still || needed || !c.maySleep(s, im) || !clock.SteadyKnown() {
		return nil, at
	}
	sleep, ok := r.partition().PrepareSleep()
	if after, still := standstill(); !ok || !still || after.Index != at.Index {
		return nil, at
	}
	saved := &record{Summary: sleep.Summary, Index: at.Index, Due: never, Settings: c.settingsDigest(s, im), Absent: at.Absent}
	if sleep.WakeIn != partition.Never {
		saved.Due = clock.Steady().UnixMilli() + sleep.WakeIn.Milliseconds() + 1
	}
	return &sleeper{record: saved, carryover: sleep.Carryover, spec: s}, at
}

// replaceBySleeper takes a replica out of service, unless somebody has found it since it was asked to sleep.
func (c *Controller) replaceBySleeper(r *replica, s *sleeper) bool {
	c.mu.Lock()
	defer c.mu.Unlock()
	if r.usage.touched.Load() || r.usage.visitors.Load() > 0 {
		return false
	}
	delete(c.byTP, s.spec.tp)
	delete(c.byShard, s.spec.shard)
	c.sleepers.add(s)
	return true
}
