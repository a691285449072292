package controller

import (
	"slices"

	"github.com/trunkline/trunkline/broker/internal/cluster/liveness"
	"github.com/trunkline/trunkline/broker/internal/raft/raftnode"
	"github.com/trunkline/trunkline/internal/xslices"
	"github.com/trunkline/trunkline/protocol"
)

var _ liveness.Shards = (*Controller)(nil)

// ledBy reports whether by leads, or led last and nobody does now: of a leader's death two survivors may learn at different
// times, and when the first one campaigns the other knows no leader any more. It must stand for election all the same,
// for it may be the only one whose log is good enough.
func ledBy(l raftnode.Leadership, by protocol.BrokerID) bool {
	return l.Leader == by || by != 0 && l.Leader == 0 && l.Last == by
}

// Led implements liveness.Shards.
func (c *Controller) Led(by protocol.BrokerID) []liveness.Shard {
	var out []liveness.Shard
	replicas := c.running
	if by == 0 { // a replica without a leader is never quiescent
		replicas = c.active
	}
	for _, r := range replicas() {
		if l := r.lead.Load(); l == nil && by == 0 || l != nil && ledBy(*l, by) {
			// A replica that has slept leaves the first election to Controller.resume.
			out = append(out, liveness.Shard{ID: r.spec().shard, Replicas: r.spec().brokers(), Starting: r.usage.cause == byStart})
		}
	}
	if c.hasMeta() {
		out = append(out, liveness.Shard{ID: raftnode.MetaShard, Replicas: c.metaVoters(), Starting: true})
	}
	// The news that chose these may be a moment old; the node knows.
	kept, yields := out[:0], c.cfg.Aside(c.cfg.Self)
	for _, s := range out {
		if l, _ := c.host.leader(s.ID); ledBy(l, by) {
			s.Term, s.Last, s.Replicas = l.Term, l.Last, c.candidates(s.Replicas)
			if c.cfg.Aside(s.Last) { // it gave the leadership away: it is not the first to take it up again
				s.Last = 0
			}
			s.Yields, s.Starting = yields, s.Starting && l.Last == 0
			kept = append(kept, s)
		}
	}
	return kept
}

// candidates returns the voters of a shard in the order in which they stand for election: the preferred leader first, but after all others
// those that would hand the leadership on at once.
func (c *Controller) candidates(voters []protocol.BrokerID) []protocol.BrokerID {
	if !slices.ContainsFunc(voters, c.cfg.Aside) {
		return voters
	}
	stay := slices.DeleteFunc(slices.Clone(voters), c.cfg.Aside)
	for _, b := range voters {
		if !slices.Contains(stay, b) {
			stay = append(stay, b)
		}
	}
	return stay
}

// Leader implements liveness.Shards.
func (c *Controller) Leader(shard uint64) (leader protocol.BrokerID, term uint64, ok bool) {
	if !c.has(shard) {
		return 0, 0, false
	}
	l, _ := c.host.leader(shard)
	return l.Leader, l.Term, true
}

// Campaign implements liveness.Shards.
func (c *Controller) Campaign(shards ...uint64) {
	c.host.campaign(xslices.Filter(shards, c.has)...)
}

// PreVote implements liveness.Shards.
func (c *Controller) PreVote(shard uint64, voters []protocol.BrokerID, deposed protocol.BrokerID) {
	if c.has(shard) {
		c.host.preVote(shard, voters, deposed)
	}
}

func (c *Controller) has(shard uint64) bool {
	if shard == raftnode.MetaShard {
		return c.hasMeta()
	}
	c.mu.RLock()
	defer c.mu.RUnlock()
	return c.byShard[shard] != nil
}

func (c *Controller) hasMeta() bool { return slices.Contains(c.metaVoters(), c.cfg.Self) }

// metaVoters returns who votes in the metadata shard, the preferred leader first: what the metadata says as soon as all founding
// brokers have registered there.
func (c *Controller) metaVoters() []protocol.BrokerID {
	im := c.cfg.Meta.Image()
	absent := func(id protocol.BrokerID) bool {
		_, registered := im.Broker(id)
		return !registered && !im.Retired(id)
	}
	if known := im.Meta.Brokers(); len(known) >= len(c.cfg.Founders) || len(known) > 0 && !slices.ContainsFunc(c.cfg.Founders, absent) {
		return known
	}
	return c.cfg.Founders
}
