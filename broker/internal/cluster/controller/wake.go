package controller

import (
	"cmp"
	"context"
	"slices"
	"time"

	"github.com/trunkline/trunkline/broker/internal/raft/raftnode"
	"github.com/trunkline/trunkline/internal/budget"
	"github.com/trunkline/trunkline/internal/engine/access"
	"github.com/trunkline/trunkline/internal/failpoint"
	"github.com/trunkline/trunkline/internal/wait"
	"github.com/trunkline/trunkline/protocol"
)

const (
	// maxWakeWait is how long a request waits for the election of a partition that it has woken.
	maxWakeWait = 2 * time.Second
	// The broker's own work may keep one in backgroundShare of the permitted replicas awake, besides those of clients.
	backgroundShare   = 8
	minBackground     = 16
	maxBackgroundTime = 2 * time.Minute
	// visitPause is how often a visitor asks for room.
	visitPause = 250 * time.Millisecond
)

// wakeCause decides which limit applies to a wake.
type wakeCause uint8

const (
	byStart   wakeCause = iota // the replica has not slept
	byRequest                  // up to SleepConfig.MaxAwake
	byLookup                   // up to three quarters of that, because monitoring asks for the offsets of all partitions
	byAlarm                    // up to the background's share
	byPeer                     // without a limit, because that of the peer or of the planner has applied
)

// wake is the reason for which a replica is started.
type wake struct {
	cause wakeCause
	unfit protocol.BrokerID // is known to be unable to lead; may be 0
}

var _ raftnode.Sleepers = (*Controller)(nil)

var errSealed = protocol.Errorf(protocol.CodeUnavailable, "the partition sleeps, and the cluster may be switching to another site")

// Wake records a client's use of some partitions, and wakes the local replicas that sleep. It waits until those have
// leaders, for at most maxWakeWait. The error says why some stay asleep. Unless there is room for all, it wakes none.
func (c *Controller) Wake(tps ...protocol.TopicPartition) error { return c.wakeAll(byRequest, tps) }

// WakeForLookup is Wake for a request that only asks for offsets, which leaves room for the others.
func (c *Controller) WakeForLookup(tp protocol.TopicPartition) error {
	return c.wakeAll(byLookup, []protocol.TopicPartition{tp})
}

func (c *Controller) wakeAll(cause wakeCause, tps []protocol.TopicPartition) (refusal error) {
	if len(tps) > 1 {
		if err := c.admitAll(tps); err != nil {
			return err
		}
	}
	var limit <-chan time.Time
	var waking []*usage
	for _, tp := range tps {
		u, err := c.use(tp, cause)
		if refusal = cmp.Or(refusal, err); u != nil && u.ready != nil && !u.readyOnce.Load() {
			waking = append(waking, u)
		}
	}
	for _, u := range waking {
		if limit == nil {
			limit = time.After(maxWakeWait)
		}
		select {
		case <-u.ready:
		case <-limit:
			return refusal
		case <-c.stopped:
			return refusal
		}
	}
	return refusal
}

// AwaitWake waits for the election of a local replica that has just been started after sleeping. It wakes nothing.
func (c *Controller) AwaitWake(tp protocol.TopicPartition) {
	c.mu.RLock()
	r := c.byTP[tp]
	c.mu.RUnlock()
	if r != nil {
		r.usage.await(context.Background()) // resume ends the wait within maxWakeWait.
	}
}

// use returns nil if the partition has no replica here.
func (c *Controller) use(tp protocol.TopicPartition, cause wakeCause) (*usage, error) {
	c.mu.RLock()
	r, sleeps := c.byTP[tp], c.sleepers.byTP[tp] != nil
	if r != nil {
		r.usage.use() // under the lock, so that replaceBySleeper sees it
	}
	c.mu.RUnlock()
	switch {
	case r != nil:
		return r.usage, nil
	case !sleeps:
		return nil, nil
	}
	c.mu.Lock()
	defer c.mu.Unlock()
	u, err := c.awaken(tp, wake{cause: cause})
	if u != nil {
		u.use()
	}
	return u, err
}

// awaken returns the usage of a replica that runs, or that it wakes if there is room. c.mu is held.
func (c *Controller) awaken(tp protocol.TopicPartition, w wake) (*usage, error) {
	if r := c.byTP[tp]; r != nil {
		return r.usage, nil
	}
	s := c.sleepers.byTP[tp]
	if s == nil {
		return nil, nil
	}
	if s.usage == nil {
		if err := c.admit(w.cause, s.spec.topic, 1); err != nil {
			return nil, err
		}
		c.beginWake(s, w)
	}
	return s.usage, nil
}

func (c *Controller) admitAll(tps []protocol.TopicPartition) error {
	c.mu.RLock()
	defer c.mu.RUnlock()
	asleep, topic := 0, ""
	for _, tp := range tps {
		if s := c.sleepers.byTP[tp]; s != nil && s.usage == nil {
			asleep, topic = asleep+1, s.spec.topic
		}
	}
	if asleep == 0 {
		return nil
	}
	return c.admit(byRequest, topic, asleep)
}

// admit returns why so many more replicas of a topic may not wake, or nil. c.mu is held, at least for reading.
func (c *Controller) admit(cause wakeCause, topic string, more int) error {
	// A switch of sites relies on replicas that sleep (StayingAsleep). After a restart, only current metadata can tell.
	if t := c.cfg.Meta.Image().Timeline; t.ID != "" && (!c.current || t.SealedFor != "") {
		return errSealed
	}
	all := &c.sleepers
	limit := c.cfg.Sleep.MaxAwake(len(all.byShard))
	awake, share := len(c.byShard)+len(all.waking)+more, max(minBackground, limit.Replicas/backgroundShare)
	full := c.cfg.MaxReplicas > 0 && awake > c.cfg.MaxReplicas
	switch cause {
	case byRequest:
		full = full || awake-all.background > limit.Replicas || c.takesReserve(topic, more, awake-all.background, limit.Replicas)
	case byLookup:
		full = full || awake-all.background > limit.Replicas-limit.Replicas/4
	case byAlarm:
		if full || all.background >= share || awake > limit.Replicas+2*share {
			return protocol.ErrOverloaded
		}
	}
	if !full {
		return nil
	}
	c.refusedWakes.Add(1)
	return protocol.Errorf(protocol.CodeOverloaded, "a sleeping partition cannot wake, because broker %d has %d replicas in use, and %s "+
		"allows %d: %s, or add brokers", c.cfg.Self, awake-more, limit.Cause, limit.Replicas, limit.Remedy)
}

// takesReserve reports whether a tenant that has many replicas awake would get some of the last. c.mu is held.
func (c *Controller) takesReserve(topic string, more, awake, limit int) bool {
	if !access.InReserve(awake, limit) {
		return false
	}
	tenant, own := c.cfg.Meta.Image().TenantPattern(topic), more
	if tenant == "" {
		return false
	}
	for _, r := range c.byShard {
		if protocol.MatchesPattern(tenant, r.spec().topic) {
			own++
		}
	}
	for s := range c.sleepers.waking {
		if protocol.MatchesPattern(tenant, s.spec.topic) {
			own++
		}
	}
	return access.CheckReserve(tenant, "awake replicas", own, awake, limit) != nil
}

// beginWake has the reconcile goroutine start a replica. c.mu is held.
func (c *Controller) beginWake(s *sleeper, w wake) {
	if s.usage != nil {
		return
	}
	s.usage = &usage{wake: w, wokenAt: time.Now(), ready: make(chan struct{})}
	c.sleepers.waking[s] = struct{}{}
	if w.cause == byAlarm {
		c.sleepers.background++
	}
	c.woken = append(c.woken, s.spec.shard)
	c.metrics.wakes.Inc()
	c.log.Debug("waking", "topic", s.spec.topic, "partition", s.spec.tp.Partition, "cause", w.cause)
	wait.Signal(c.wakeAsked)
}

// takeWoken has the slots looked at whose replicas have been asked to wake.
func (r *reconciler) takeWoken() {
	r.c.mu.Lock()
	shards := r.c.woken
	r.c.woken = nil
	r.c.mu.Unlock()
	for _, shard := range shards {
		if s := r.slots[shard]; s != nil {
			r.touch(s)
		}
	}
}

// Needed implements raftnode.Sleepers.
func (c *Controller) Needed(shard uint64) { c.wakeShard(shard, wake{cause: byPeer}) }

func (c *Controller) wakeShard(shard uint64, w wake) *usage {
	c.mu.Lock()
	defer c.mu.Unlock()
	s := c.sleepers.byShard[shard]
	if s == nil {
		return nil
	}
	u, _ := c.awaken(s.spec.tp, w) // Whoever needs the replica asks again.
	return u
}

// WakeForRecovery wakes the local replica of a shard, and waits like Wake. The replica of broker unfit cannot lead.
func (c *Controller) WakeForRecovery(ctx context.Context, shard uint64, unfit protocol.BrokerID) {
	if u := c.wakeShard(shard, wake{byPeer, unfit}); u != nil {
		u.await(ctx)
	}
}

// Remind keeps the local replica of a partition awake for some seconds, for the broker's own work. If it sleeps, Remind
// reports so, and the replica is woken when there is room. Remind does not block.
func (c *Controller) Remind(tp protocol.TopicPartition) (sleeps bool) {
	c.mu.Lock()
	defer c.mu.Unlock()
	if r := c.byTP[tp]; r != nil {
		r.usage.touched.Store(true)
	}
	s := c.sleepers.byTP[tp]
	if s != nil {
		c.remind(s)
	}
	return s != nil
}

// remind makes a replica due at once. c.mu is held.
func (c *Controller) remind(s *sleeper) {
	if s.due != 0 {
		s.due, c.sleepers.nextAlarm = 0, 0
		wait.Signal(c.sleepChanged)
	}
}

// Visit wakes the local replica of a partition for the broker's own work, and keeps it awake until leave is called. It
// waits for room until ctx ends, but gives up if too few brokers of the partition are alive.
func (c *Controller) Visit(ctx context.Context, tp protocol.TopicPartition) (leave func()) {
	for {
		if s, sleeps := c.Sleeping(tp); sleeps && s.Leader == 0 {
			return func() {}
		}
		c.mu.Lock()
		u, err := c.awaken(tp, wake{cause: byAlarm})
		if u != nil {
			u.visitors.Add(1)
		}
		c.mu.Unlock()
		if u != nil {
			u.await(ctx)
			return func() { u.visitors.Add(-1) }
		}
		if err == nil || !wait.For(ctx, visitPause) {
			return func() {}
		}
	}
}

func (u *usage) await(ctx context.Context) {
	if u.ready != nil {
		select {
		case <-u.ready:
		case <-ctx.Done():
		}
	}
}

// wakeDue wakes the replicas whose alarms are due, the earliest first, as far as there is room.
func (c *Controller) wakeDue() {
	now := c.cfg.Partition.Steady().UnixMilli()
	alive := byVoters(c.countAlive)
	for _, d := range c.takeDue(now) {
		needed := d.due <= now || slices.ContainsFunc(d.Absent, c.cfg.Alive)
		if !needed || 2*alive(d.spec) <= d.voters {
			continue
		}
		w := wake{cause: byAlarm}
		if d.moves {
			w.cause = byPeer
		}
		c.wakeShard(d.shard, w)
	}
}

// dueReplica is a sleeper whose alarm is due, or that waits for an absent replica.
type dueReplica struct {
	sleepingReplica
	due int64
}

func (c *Controller) takeDue(now int64) (due []dueReplica) {
	c.mu.Lock()
	if all := &c.sleepers; now >= all.nextAlarm {
		all.nextAlarm = never
		for _, s := range all.list {
			all.nextAlarm = min(all.nextAlarm, s.alarm())
			if s.usage == nil && s.alarm() <= now {
				due = append(due, dueReplica{sleepingReplica{s.spec, s.record}, s.due})
			}
		}
	}
	c.mu.Unlock()
	slices.SortFunc(due, func(a, b dueReplica) int { return cmp.Or(cmp.Compare(a.due, b.due), cmp.Compare(a.shard, b.shard)) })
	return due
}

// resume sees a replica that has slept through its election. The broker that clients are sent to stands first.
func (c *Controller) resume(ctx context.Context, r *replica, slept *record) {
	s, u, node := r.spec(), r.usage, c.cfg.Node
	defer u.endWait()
	failpoint.Hit("replicaWoken")
	ctx, cancel := context.WithTimeout(ctx, maxWakeWait)
	defer cancel()
	next := c.nextLeaderExcept(s.brokers(), append([]protocol.BrokerID{u.unfit}, slept.Absent...))
	hopeless := next == 0 || node.Fenced(s.shard)
	node.Resume(ctx, s.shard, s.replicas[:s.voters], next == c.cfg.Self, func() bool {
		if r.partition().FSM().Ready() != nil {
			return false
		}
		epoch, leader := r.newest()
		_, serves := r.serving()
		return hopeless || epoch > slept.Summary.Epoch && (serves || leader != c.cfg.Self)
	})
}

// Awake returns how many replicas run, of how many that may.
func (c *Controller) Awake() budget.Usage {
	c.mu.RLock()
	defer c.mu.RUnlock()
	return budget.Usage{
		Name: "awake_replicas", Unit: "replicas", Limit: c.cfg.Sleep.MaxAwake(len(c.sleepers.byShard)).Replicas,
		Used: len(c.byShard), Denied: c.refusedWakes.Load(),
	}
}
