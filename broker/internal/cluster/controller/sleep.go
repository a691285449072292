package controller

import (
	"context"
	"sync/atomic"
	"time"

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
	ready     chan struct{} // closed when the replica has a leader, or is not worth waiting for; nil if it has not slept
	readyOnce atomic.Bool

	// These belong to watchIdle.
	applied    uint64
	usedAt     time.Time // by a client or visitor
	changedAt  time.Time // by an entry, or by a failed attempt to sleep
	isFollower bool      // it has been released since it last applied something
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
	for wait.For(ctx, idlePause) {
		if known := c.cfg.Partition.TimeKnown; known == nil || known() {
			c.startClock.Observe(c.cfg.Partition.Now())
		}
		if idle := c.idleReplicas(time.Now()); len(idle) > 0 {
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

// idleReplicas returns the leaders that nobody has used for long enough, and the unused followers of sleeping leaders.
func (c *Controller) idleReplicas(now time.Time) (idle []*replica) {
	running, awake := c.running(), c.Awake()
	short := awake.Used >= awake.Limit-awake.Limit/4
	background, brief := 0, min(briefIdle, c.cfg.Sleep.After)
	for _, r := range running {
		u := r.usage
		if u.cause == byAlarm && !u.requested.Load() {
			background++
		}
		if u.drowsy.Load() {
			continue
		}
		u.observe(r.applied(), now)
		patience := brief
		if u.requested.Load() && !short {
			patience = c.cfg.Sleep.After
		}
		_, leads := r.serving()
		quiet := now.Sub(u.changedAt)
		mayStop := leads && quiet >= patience || u.released.Swap(false) || u.isFollower && quiet >= brief
		if mayStop && u.visitors.Load() == 0 && now.Sub(u.usedAt) >= patience {
			u.changedAt = now
			idle = append(idle, r)
		}
	}
	c.mu.Lock()
	defer c.mu.Unlock()
	for s := range c.sleepers.waking {
		if s.usage.cause == byAlarm {
			background++
		}
	}
	c.sleepers.background = background
	return idle
}

func (u *usage) observe(applied uint64, now time.Time) {
	if u.touched.Swap(false) {
		u.usedAt = now
	}
	if applied != u.applied || u.changedAt.IsZero() {
		u.applied, u.changedAt, u.isFollower = applied, now, false
	}
	u.isFollower = u.isFollower || u.released.Load()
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
	if err := c.dirs.writeRecord(s.shard, sleeping.record); err != nil {
		c.log.Warn("a sleeping replica will be started with the broker", "shard", s.shard, "err", err)
	}
	return outcome{sleeper: sleeping}
}

// prepareSleep returns nil if the replica must stay awake.
func (c *Controller) prepareSleep(r *replica) (*sleeper, raftnode.Standstill) {
	s, im, clock := r.spec(), c.cfg.Meta.Image(), &c.cfg.Partition
	standstill := func() (raftnode.Standstill, bool) { return c.cfg.Node.MaySleep(s.shard, s.replicas, c.cfg.Alive) }
	at, still := standstill()
	needed := c.cfg.Diverged(s.tp) || c.cfg.Sleep.InUse(s.tp.Topic)
	if !still || needed || !c.maySleep(s, im) || !clock.SteadyKnown() {
		return nil, at
	}
	sleep, ok := r.partition().PrepareSleep()
	if after, still := standstill(); !ok || !still || after != at {
		return nil, at
	}
	saved := &record{Summary: sleep.Summary, Index: at.Index, Due: never, Settings: settingsDigest(s, im), Incomplete: at.Incomplete}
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
