package controller

import (
	"cmp"
	"fmt"
	"hash/fnv"
	"iter"
	"math"
	"slices"
	"time"

	"github.com/trunkline/trunkline/broker/internal/cluster/meta"
	"github.com/trunkline/trunkline/broker/internal/replica/partition"
	"github.com/trunkline/trunkline/internal/xslices"
	"github.com/trunkline/trunkline/protocol"
)

// SleepConfig says when replicas sleep. With the zero value none does; otherwise all fields are required.
type SleepConfig struct {
	// After is how long a partition must be unused.
	After time.Duration
	// MaxEager is the number of local replicas above which a new one is not even created before it is used.
	MaxEager int
	// MaxAwake returns how many replicas may run while so many others sleep.
	MaxAwake func(asleep int) meta.ReplicaLimit
	// InUse reports whether a client waits for the records of a partition on this broker.
	InUse func(protocol.TopicPartition) bool
	// DeadFor returns for how long a broker has been down, or 0.
	DeadFor func(protocol.BrokerID) time.Duration
}

const never = math.MaxInt64

// sleeper is a replica that is stopped until it is needed. Controller.mu guards the fields that change.
type sleeper struct {
	*record
	carryover *partition.Carryover // nil unless it has run in this process

	position int // in sleepers.list
	spec     *spec
	due      int64  // when it is to be woken in the background, by the steady clock in Unix ms
	usage    *usage // not nil from when it is asked to wake
}

// unborn is the record of a replica that has never run.
var unborn = &record{Summary: &partition.Summary{}, Due: never}

// sleepers holds the sleeping replicas. Controller.mu guards it.
type sleepers struct {
	byTP    map[protocol.TopicPartition]*sleeper
	byShard map[uint64]*sleeper
	list    []*sleeper            // A walk over it is many times faster than one over a map.
	waking  map[*sleeper]struct{} // those that have a usage
	// nextAlarm is no later than the first alarm.
	nextAlarm int64
	// background counts the replicas that are awake only for the broker's own work. It may be too high for a second.
	background int
}

func newSleepers() sleepers {
	return sleepers{byTP: map[protocol.TopicPartition]*sleeper{}, byShard: map[uint64]*sleeper{}, waking: map[*sleeper]struct{}{}, nextAlarm: never}
}

func (all *sleepers) add(s *sleeper) {
	all.byTP[s.spec.tp], all.byShard[s.spec.shard] = s, s
	s.due, s.position, all.list = s.Due, len(all.list), append(all.list, s)
	all.nextAlarm = min(all.nextAlarm, s.alarm())
}

// alarm returns from when on wakeDue must look at the replica.
func (s *sleeper) alarm() int64 {
	if len(s.Absent) > 0 {
		return 0
	}
	return s.due
}

func (all *sleepers) remove(shard uint64) {
	if s := all.byShard[shard]; s != nil {
		delete(all.byTP, s.spec.tp)
		delete(all.byShard, shard)
		delete(all.waking, s)
		last := len(all.list) - 1
		all.list[s.position], all.list[last].position = all.list[last], s.position
		all.list = slices.Delete(all.list, last, last+1)
	}
}

// maySleep reports whether a replica is of the kind that sleeps. Coordinators keep timers on the internal topics, and a
// broker of release 0.4 would not wake its peers.
func (c *Controller) maySleep(s *spec, im *meta.Image) bool { return c.cfg.Sleep.permits(s, im) }

func (c *SleepConfig) permits(s *spec, im *meta.Image) bool {
	return c.After > 0 && im.Level >= meta.LevelRelease05 && !s.moves && !protocol.InternalTopic(s.topic, s.config.Compacted)
}

// settingsDigest covers the metadata and the configuration that a running replica acts on. Writes to a hash cannot fail.
func (c *Controller) settingsDigest(s *spec, im *meta.Image) uint64 {
	h, live := fnv.New64a(), c.cfg.Partition.RetentionPaused
	// The image counts too, because the pause may have ended since the replica has worked out when it must wake.
	paused := im.Timeline.RetentionPaused || live != nil && live()
	_, _ = fmt.Fprint(h, s.config, slices.Sorted(slices.Values(s.brokers())), paused, c.cfg.Partition.History)
	for _, sub := range im.Subscriptions(s.tp.Topic) {
		_, _ = fmt.Fprint(h, sub.Name, sub.Shared, sub.Policy)
	}
	return h.Sum64()
}

// beginAsleep lets a replica sleep instead of starting it for the first time in this process, if it slept when the
// broker stopped, or if it is new and one of many.
func (r *reconciler) beginAsleep(s *slot) {
	c, found := r.c, s.record
	if s.started || s.sleeper != nil || r.needs(s) != start || c.cfg.Sleep.After == 0 {
		return
	}
	s.record = nil
	if s.spec.voters == 1 && c.cfg.Node.Fenced(s.shard) { // Its start reports that the only copy is outdated.
		return
	}
	if s.stored == 0 && c.maySleep(s.spec, r.image) && len(r.slots) > c.cfg.Sleep.MaxEager {
		found = unborn
	}
	if found == nil {
		return
	}
	s.sleeper = &sleeper{record: found, spec: s.spec}
	c.mu.Lock()
	c.sleepers.add(s.sleeper)
	c.mu.Unlock()
}

// updateSleeper follows the metadata for a replica that sleeps, and hands the replica back if it must not go on sleeping.
func (r *reconciler) updateSleeper(s *slot) {
	c, sleeping := r.c, s.sleeper
	if sleeping == nil || s.busy {
		return
	}
	c.mu.Lock()
	defer c.mu.Unlock()
	gone := s.spec == nil || s.spec.replica != sleeping.spec.replica || s.marked
	if gone || s.fault != nil || s.job != nil {
		c.sleepers.remove(s.shard)
		sleeping.usage.endWait()
		s.sleeper = nil
		return
	}
	sleeping.spec, s.waking = s.spec, sleeping.usage != nil
	if r.current && !s.waking && c.isOutdated(sleeping, r.image) {
		c.remind(sleeping)
	}
}

// isOutdated reports whether the metadata has changed in a way that the replica must act on.
func (c *Controller) isOutdated(s *sleeper, im *meta.Image) bool {
	if s.record == unborn { // An added partition must get the cursors of its topic.
		return s.spec.moves || len(im.Subscriptions(s.spec.tp.Topic)) > 0
	}
	askedToYield := s.spec.yields != 0 && s.spec.yields >= s.Summary.Epoch
	return s.spec.moves || askedToYield || s.Settings != unknownSettings && s.Settings != c.settingsDigest(s.spec, im)
}

// Asleep is a sleeping replica as lists and metrics see it.
type Asleep struct {
	*partition.Summary
	TP      protocol.TopicPartition
	Topic   string
	Brokers []protocol.BrokerID // of the voters; shared, so nobody may change them
	// Leader is the broker that will lead when the partition wakes, or 0 if no majority of its brokers is alive.
	Leader protocol.BrokerID
}

// Sleeping returns the local replica of a partition if it sleeps.
func (c *Controller) Sleeping(tp protocol.TopicPartition) (Asleep, bool) {
	c.mu.RLock()
	s := c.sleepers.byTP[tp]
	if s == nil {
		c.mu.RUnlock()
		return Asleep{}, false
	}
	name, brokers := s.spec.topic, s.spec.brokers()
	c.mu.RUnlock()
	return Asleep{s.Summary, tp, name, brokers, c.sleepingLeader(tp, s.record, brokers)}, true
}

// sleepingLeader is nextLeader, but names no broker whose replica has missed an epoch, unless no other is alive.
func (c *Controller) sleepingLeader(tp protocol.TopicPartition, r *record, voters []protocol.BrokerID) protocol.BrokerID {
	next := c.nextLeader(voters)
	if next == 0 {
		return 0
	}
	leader, epoch := c.cfg.Leaders.Leader(tp)
	outdatedHere := next == c.cfg.Self && epoch > r.Summary.Epoch
	if outdatedHere && c.cfg.Alive(leader) {
		return leader
	}
	return cmp.Or(c.nextLeaderExcept(voters, r.Absent), next)
}

// AllSleeping yields the local replicas that sleep, in no order. With used, it leaves out those that have never run.
func (c *Controller) AllSleeping(used bool) iter.Seq[Asleep] {
	return func(yield func(Asleep) bool) {
		placed := byVoters(func(voters []protocol.BrokerID) Asleep { return Asleep{Brokers: voters, Leader: c.nextLeader(voters)} })
		for _, s := range c.sleeping() {
			if used && s.record == unborn {
				continue
			}
			one := placed(s.spec)
			one.Summary, one.TP, one.Topic = s.Summary, s.tp, s.topic
			if !yield(one) {
				return
			}
		}
	}
}

// sleepingReplica is a copy of a sleeper that needs no lock.
type sleepingReplica struct {
	*spec
	*record
}

// present returns the brokers of the voters that have the whole log.
func (s sleepingReplica) present() []protocol.BrokerID {
	return slices.DeleteFunc(s.brokers(), func(b protocol.BrokerID) bool { return slices.Contains(s.Absent, b) })
}

func (c *Controller) sleeping() []sleepingReplica {
	c.mu.RLock()
	defer c.mu.RUnlock()
	return xslices.Map(c.sleepers.list, func(s *sleeper) sleepingReplica { return sleepingReplica{s.spec, s.record} })
}

// byVoters returns f for the voters of a replica. It calls f once for each list of brokers.
func byVoters[T any](f func([]protocol.BrokerID) T) func(*spec) T {
	known := map[[protocol.MaxReplicas]protocol.BrokerID]T{}
	return func(s *spec) T {
		var key [protocol.MaxReplicas]protocol.BrokerID
		for i, r := range s.replicas[:min(s.voters, len(key))] {
			key[i] = r.Broker
		}
		answer, ok := known[key]
		if !ok {
			answer = f(s.brokers())
			known[key] = answer
		}
		return answer
	}
}

// SleepsAt implements raftnode.Sleepers.
func (c *Controller) SleepsAt(shard uint64) (index uint64, ok bool) {
	c.mu.RLock()
	defer c.mu.RUnlock()
	if s := c.sleepers.byShard[shard]; s != nil {
		return s.Index, true
	}
	return 0, false
}

// StayingAsleep returns the shards whose replicas here sleep. While the metadata is sealed for a switch of sites, none of
// them wakes.
func (c *Controller) StayingAsleep() (shards []uint64) {
	c.mu.RLock()
	defer c.mu.RUnlock()
	for shard, s := range c.sleepers.byShard {
		if s.usage == nil {
			shards = append(shards, shard)
		}
	}
	return shards
}

// carryover returns what a replica that is being started continues with, or nil if it has not slept.
func (c *Controller) carryover(shard uint64) *partition.Carryover {
	c.mu.RLock()
	defer c.mu.RUnlock()
	if s := c.sleepers.byShard[shard]; s != nil && s.record != unborn {
		return cmp.Or(s.carryover, c.startClock.Carryover())
	}
	return nil
}
