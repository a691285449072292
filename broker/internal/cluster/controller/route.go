package controller

import (
	"slices"
	"time"

	"github.com/trunkline/trunkline/broker/internal/cluster/meta"
	"github.com/trunkline/trunkline/internal/xslices"
	"github.com/trunkline/trunkline/protocol"
)

// electionTime is how long after a leader's death a broker without a replica waits for the announcement of a successor.
// If none has come, the partition probably sleeps.
const electionTime = time.Second

// firstElectionTime is the least time for which it waits for the first leader of a partition that does not begin asleep.
const firstElectionTime = 3 * time.Second

// Route returns the broker to which the requests for a partition go, and the newest epoch. That is its leader or, if it
// sleeps, the broker that will lead when it wakes. Nobody announces the latter, so a failover costs sleepers nothing.
func (c *Controller) Route(tp protocol.TopicPartition) (protocol.BrokerID, protocol.Epoch) {
	leader, epoch := c.cfg.Leaders.Leader(tp)
	c.mu.RLock()
	runs := c.byTP[tp] != nil
	c.mu.RUnlock()
	im := c.cfg.Meta.Image()
	if runs && leader != 0 && c.cfg.Alive(leader) || c.cfg.Sleep.After == 0 || im.Level < meta.LevelRelease05 {
		return leader, epoch
	}
	if s, sleeps := c.Sleeping(tp); sleeps && s.Epoch >= epoch {
		return s.Leader, s.Epoch
	}
	p, exists := im.Partition(tp)
	if !exists {
		return leader, epoch
	}
	t, _ := im.Topic(tp.Topic)
	if protocol.InternalTopic(t.Name, t.Config.Compacted) || !c.isPresumedAsleep(tp, p, leader, im) {
		return leader, epoch
	}
	if next := c.nextLeader(p.Brokers()); next != 0 {
		return next, epoch
	}
	return leader, epoch
}

// isPresumedAsleep reports whether a partition has no leader because it sleeps or is just waking.
func (c *Controller) isPresumedAsleep(tp protocol.TopicPartition, p *meta.Partition, leader protocol.BrokerID, im *meta.Image) bool {
	c.mu.RLock()
	r, starting := c.byTP[tp], !c.ready.Load() && c.sleepers.byTP[tp] == nil
	c.mu.RUnlock()
	_, _, isLocal := p.Placed(c.cfg.Self)
	_, _, hasReplica := p.Placed(leader)
	switch {
	case r != nil:
		return r.usage.ready != nil && !r.usage.readyOnce.Load()
	case isLocal && starting:
		return false
	case leader == 0 && p.Shard >= c.firstRecentShard.Load() && im.Partitions <= c.cfg.Sleep.MaxEager: // It is about to be announced.
		return false
	}
	return !hasReplica || c.cfg.Sleep.DeadFor(leader) >= electionTime
}

// nextLeader returns the voter that stands first when a partition wakes, or 0 if no majority is alive.
func (c *Controller) nextLeader(voters []protocol.BrokerID) protocol.BrokerID {
	if 2*c.countAlive(voters) <= len(voters) {
		return 0
	}
	return c.firstFit(voters)
}

// nextLeaderExcept is nextLeader, but passes over the brokers that cannot win. They still count towards the majority.
func (c *Controller) nextLeaderExcept(voters, unfit []protocol.BrokerID) protocol.BrokerID {
	next := c.nextLeader(voters)
	if next == 0 || !slices.Contains(unfit, next) {
		return next
	}
	return c.firstFit(xslices.Filter(voters, func(b protocol.BrokerID) bool { return !slices.Contains(unfit, b) }))
}

func (c *Controller) firstFit(voters []protocol.BrokerID) protocol.BrokerID {
	for _, fit := range []func(protocol.BrokerID) bool{c.cfg.CanServe, c.cfg.CanLead, c.cfg.Alive} {
		if i := slices.IndexFunc(voters, fit); i >= 0 {
			return voters[i]
		}
	}
	return 0
}

func (c *Controller) countAlive(voters []protocol.BrokerID) int {
	return xslices.Count(voters, c.cfg.Alive)
}
