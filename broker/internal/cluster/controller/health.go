package controller

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"golang.org/x/sync/errgroup"

	"github.com/trunkline/trunkline/broker/internal/cluster/meta"
	"github.com/trunkline/trunkline/broker/internal/raft/raftnode"
	"github.com/trunkline/trunkline/internal/wait"
	"github.com/trunkline/trunkline/internal/xslices"
	"github.com/trunkline/trunkline/protocol"
)

const (
	// markEvery is how often each leader notes how long its log is: who has what the leader had then is not behind, whatever the load.
	markEvery = time.Second
	// silentFor is how long a follower may give no answer; heartbeats ask it each second.
	silentFor = 3 * time.Second
	// offlineAfter is how long an election among running voters may take before a partition counts as offline.
	offlineAfter = 30 * time.Second
	// maxUnhealthy bounds the partitions that Health names; the others are counted.
	maxUnhealthy = 100
	// syncParallel bounds the replicas that CaughtUp asks for at one time.
	syncParallel = 16
)

// UnhealthyPartition is a partition in trouble, meta.Metadata for the metadata shard.
type UnhealthyPartition struct {
	TP      protocol.TopicPartition
	Brokers []protocol.BrokerID // of the voters that lack something
}

// Health is what this broker knows of the partitions that it has a replica of. Lists are in the order of partitions and hold at most
// maxUnhealthy; totals count all.
type Health struct {
	Missing int // replicas placed here that do not run
	// Behind are led here, and some voters lack what this leader had a second ago or are silent. AtMinQuorum counts those of them that
	// stop when one more voter is lost.
	Behind                   []UnhealthyPartition
	BehindTotal, AtMinQuorum int
	// Leaderless have had no leader for silentFor, as the replica here knows: one that starts hears of it with the next heartbeat.
	Leaderless      []UnhealthyPartition
	LeaderlessTotal int
}

// Health looks at every replica here.
func (c *Controller) Health() Health {
	h := Health{Missing: int(c.missing.Load())}
	now := time.Now()
	for _, r := range c.running() {
		s := r.spec()
		l, _ := c.host.leader(s.shard)
		switch {
		case l.Self:
			h.behind(s.tp, c.laggingVoters(s.shard, s.replicas[:s.voters], r.mark.Load(), now), s.voters)
		case l.Leader == 0 && r.lostFor(now) >= silentFor && slices.Contains(s.brokers(), c.cfg.Self):
			h.LeaderlessTotal++
			h.Leaderless = append(h.Leaderless, UnhealthyPartition{TP: s.tp})
		}
	}
	c.addSleepingHealth(&h)
	if l, _ := c.host.leader(raftnode.MetaShard); l.Self {
		voters := make([]raftnode.Replica, 0, protocol.MaxReplicas)
		for _, b := range c.metaVoters() {
			voters = append(voters, raftnode.Replica{Broker: b, ReplicaID: c.cfg.Meta.Image().MetaReplica(b)})
		}
		h.behind(protocol.TopicPartition{}, c.laggingVoters(raftnode.MetaShard, voters, c.metaMark.Load(), now), len(voters))
	}
	h.Behind, h.Leaderless = first(h.Behind), first(h.Leaderless)
	return h
}

// addSleepingHealth reports the sleeping partitions that have a replica on a broker that is down, or was when they last ran.
func (c *Controller) addSleepingHealth(h *Health) {
	c.mu.RLock()
	sleepers, waitsForAbsent := len(c.sleepers.list), c.sleepers.nextAlarm == 0
	c.mu.RUnlock()
	allAlive := !slices.ContainsFunc(c.cfg.Meta.Image().Brokers(), func(b meta.Broker) bool { return !c.cfg.Alive(b.ID) })
	if sleepers == 0 || allAlive && !waitsForAbsent {
		return
	}
	leader := byVoters(c.nextLeader)
	down := byVoters(func(voters []protocol.BrokerID) []protocol.BrokerID {
		return xslices.Filter(voters, func(b protocol.BrokerID) bool { return c.cfg.Sleep.DeadFor(b) >= silentFor })
	})
	for _, s := range c.sleeping() {
		switch next := leader(s.spec); {
		case next == 0:
			h.LeaderlessTotal++
			h.Leaderless = append(h.Leaderless, UnhealthyPartition{TP: s.tp})
		case len(s.Absent) > 0 && c.firstFit(s.present()) == c.cfg.Self: // The absent replicas do not know that they lag.
			h.behind(s.tp, s.Absent, s.voters)
		case len(s.Absent) == 0 && next == c.cfg.Self:
			h.behind(s.tp, down(s.spec), s.voters)
		}
	}
}

// behind notes a partition whose voters on some brokers lack something.
func (h *Health) behind(tp protocol.TopicPartition, lacking []protocol.BrokerID, voters int) {
	if len(lacking) == 0 {
		return
	}
	h.BehindTotal++
	if voters-len(lacking)-1 <= voters/2 {
		h.AtMinQuorum++
	}
	h.Behind = append(h.Behind, UnhealthyPartition{TP: tp, Brokers: lacking})
}

// first sorts what is in trouble and keeps the first of it.
func first(all []UnhealthyPartition) []UnhealthyPartition {
	slices.SortFunc(all, func(a, b UnhealthyPartition) int {
		return cmp.Or(cmp.Compare(a.TP.Topic, b.TP.Topic), cmp.Compare(a.TP.Partition, b.TP.Partition))
	})
	return all[:min(len(all), maxUnhealthy)]
}

// laggingVoters returns the brokers of the voters of a shard led here that do not have its log up to mark, or are silent.
func (c *Controller) laggingVoters(shard uint64, voters []raftnode.Replica, mark uint64, now time.Time) []protocol.BrokerID {
	var out []protocol.BrokerID
	for _, v := range voters {
		if v.Broker == c.cfg.Self {
			continue
		}
		match, at, ok := c.host.progress(shard, v.ReplicaID)
		if !ok || match < mark || now.Sub(at) > silentFor {
			out = append(out, v.Broker)
		}
	}
	return out
}

// follow marks, each markEvery until ctx ends, how long the logs of the leaders here are and which replicas have no leader.
func (c *Controller) follow(ctx context.Context) {
	for {
		now := time.Now()
		for _, r := range c.active() {
			shard := r.spec().shard
			l, _ := c.host.leader(shard)
			r.mark.Store(c.lengthIf(l.Self, shard))
			r.ledBy(l.Leader, now)
		}
		l, _ := c.host.leader(raftnode.MetaShard)
		c.metaMark.Store(c.lengthIf(l.Self, raftnode.MetaShard))
		if !wait.For(ctx, wait.Aligned(markEvery)) {
			return
		}
	}
}

// ledBy takes in who leads the replica's shard at now, 0: nobody.
func (r *replica) ledBy(leader protocol.BrokerID, now time.Time) {
	if leader != 0 {
		r.lost.Store(nil)
		return
	}
	r.lost.CompareAndSwap(nil, &now)
}

// lostFor returns for how long a replica has been found without a leader.
func (r *replica) lostFor(now time.Time) time.Duration {
	since := r.lost.Load()
	if since == nil {
		return 0
	}
	return now.Sub(*since)
}

// lengthIf returns the last index of a shard's log if this broker leads it. A new leader owes nobody anything.
func (c *Controller) lengthIf(leads bool, shard uint64) uint64 {
	if !leads {
		return 0
	}
	last, _ := c.host.last(shard)
	return last
}

// CaughtUp returns nil if every replica here, learners and the metadata too, got everything that was committed before the call. It asks
// each shard's leader, syncParallel at a time, until ctx ends; the error names the first partition that did not succeed and counts them.
func (c *Controller) CaughtUp(ctx context.Context) error { return c.caughtUp(ctx, false) }

// CaughtUpWhereOnline is like CaughtUp, but passes over the partitions that no broker can serve.
func (c *Controller) CaughtUpWhereOnline(ctx context.Context) error { return c.caughtUp(ctx, true) }

// offline reports whether a replica has no leader because its partition has none. If another running broker is known to
// lead it, the fault may be this broker's.
func (c *Controller) offline(r *replica) bool {
	switch s, lost := r.spec(), r.lostFor(time.Now()); {
	case lost < silentFor:
		return false
	case !c.majorityAlive(s):
		return true
	default:
		leader, _ := c.cfg.Leaders.Leader(s.tp)
		ledElsewhere := leader != 0 && leader != c.cfg.Self && c.cfg.Alive(leader)
		return lost >= offlineAfter && !ledElsewhere
	}
}

func (c *Controller) majorityAlive(s *spec) bool {
	alive := xslices.Filter(s.brokers(), func(b protocol.BrokerID) bool { return b == c.cfg.Self || c.cfg.Alive(b) })
	return len(alive) > s.voters/2
}

func (c *Controller) caughtUp(ctx context.Context, onlyOnline bool) error {
	if !c.Ready() {
		return errors.New("replicas of this broker are starting")
	}
	if err := c.cfg.Meta.Sync(ctx); err != nil {
		return fmt.Errorf("the metadata is not current: %w", err)
	}
	for _, s := range c.sleeping() {
		_, epoch := c.cfg.Leaders.Leader(s.tp)
		if inUse := epoch > s.Summary.Epoch; inUse && (!onlyOnline || c.majorityAlive(s.spec)) {
			return fmt.Errorf("topic %q partition %d is in use, and its replica here has yet to wake", s.topic, s.tp.Partition)
		}
	}
	running := c.running()
	if onlyOnline {
		running = xslices.Filter(running, func(r *replica) bool { return !c.offline(r) })
	}
	errs := make([]error, len(running))
	g := errgroup.Group{}
	g.SetLimit(syncParallel)
	for i, r := range running {
		g.Go(func() error {
			if err := c.catchUp(ctx, r); err != nil {
				errs[i] = fmt.Errorf("topic %q partition %d: %w", r.spec().topic, r.spec().tp.Partition, err)
			}
			return nil
		})
	}
	_ = g.Wait() // the functions return nil
	errs = slices.DeleteFunc(errs, func(err error) bool { return err == nil })
	if len(errs) == 0 {
		return nil
	}
	return fmt.Errorf("%d of %d replicas are behind or have no leader, for example %w", len(errs), len(running), errs[0])
}

// catchUp waits until a replica has everything that was committed before the call. It wakes no partition.
func (c *Controller) catchUp(ctx context.Context, r *replica) error {
	r.usage.visitors.Add(1)
	defer r.usage.visitors.Add(-1)
	r.usage.await(ctx)
	s := r.spec()
	done := func() bool {
		if _, sleeps := c.Sleeping(s.tp); sleeps {
			return true
		}
		return c.cfg.Sleep.After > 0 && c.cfg.Node.Released(s.shard)
	}
	if done() {
		return nil
	}
	if err := c.host.sync(ctx, s.shard); err != nil && !done() {
		return err
	}
	return nil
}

// Redundant returns nil unless brokers that are down leave the metadata, or a partition with a replica here, without a voter to spare.
func (c *Controller) Redundant(down []protocol.BrokerID) error {
	if err := spare(c.metaVoters(), down); err != nil {
		return fmt.Errorf("the metadata %w", err)
	}
	spared := byVoters(func(voters []protocol.BrokerID) error { return spare(voters, down) })
	specs := xslices.Map(c.running(), (*replica).spec)
	for _, s := range c.sleeping() {
		if specs = append(specs, s.spec); len(s.Absent) > 0 && len(down) == 0 {
			return fmt.Errorf("topic %q partition %d has yet to wake and bring a replica up to date", s.topic, s.tp.Partition)
		}
	}
	for _, s := range specs {
		if err := spared(s); err != nil {
			return fmt.Errorf("topic %q partition %d %w", s.topic, s.tp.Partition, err)
		}
	}
	return nil
}

// spare returns an error if some voters are down and the rest are needed for a majority. Groups that are too small to ever have a spare voter
// pass while all are up, or a cluster that has one could never be restarted.
func spare(voters, down []protocol.BrokerID) error {
	missing := slices.DeleteFunc(slices.Clone(voters), func(b protocol.BrokerID) bool { return !slices.Contains(down, b) })
	if len(missing) == 0 || len(voters)-len(missing)-1 > len(voters)/2 {
		return nil
	}
	return fmt.Errorf("has no majority if another broker stops: of its voters %v, %v do not answer", voters, missing)
}
