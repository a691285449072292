package kafkagroup

import (
	"maps"
	"slices"

	"github.com/trunkline/trunkline/broker/internal/kafkagroup/grouprecord"
	"github.com/trunkline/trunkline/internal/failpoint"
	"github.com/trunkline/trunkline/protocol"
)

// plainAssignors are the classic assignors whose members do not need the user data of an assignment.
var plainAssignors = []string{"range", "roundrobin", "sticky", "cooperative-sticky"}

// addTo returns a function that adds partitions of existing topics to a set, until it is larger than a group may be.
func (g *group) addTo(set grouprecord.PartitionSet) func(grouprecord.NamedPartition) {
	topics := g.s.c.cfg.Metadata()
	return func(p grouprecord.NamedPartition) {
		if t := shapeOf(topics, p.Topic); int(p.Partition) < t.partitions && len(set) <= maxOffsets {
			set[t.partition(int(p.Partition))] = g.Generation
		}
	}
}

// claimed returns the partitions that a classic member had when it last joined, and whether its subscription is well formed.
func (g *group) claimed(m *grouprecord.Member) (grouprecord.PartitionSet, bool) {
	owned := grouprecord.PartitionSet{}
	return owned, grouprecord.EachOwned(m.Protocols[0].Metadata, g.addTo(owned))
}

// checkUpgrade returns the partitions that the members of a classic group may have. A cooperative member still has those
// that it has claimed until it joins again, even if its assignment lacks them.
func (g *group) checkUpgrade(account string, staleMetadata bool) (map[*member]grouprecord.Progress, error) {
	switch {
	case g.Type == grouprecord.Consumer || g.Type == grouprecord.Classic && len(g.members) == 0:
		return nil, nil
	case g.Type != grouprecord.Classic || g.ProtocolType != ConsumerProtocol:
		return nil, ErrNotUpgradable
	case staleMetadata:
		return nil, protocol.Errorf(protocol.CodeUnavailable, "this broker cannot tell now which topics the group's members have")
	}
	inherited, total := map[*member]grouprecord.Progress{}, 0
	for _, m := range g.members {
		assigned := grouprecord.PartitionSet{}
		userData, readable := grouprecord.EachAssigned(m.Assignment, g.addTo(assigned))
		revoking, subscribed := g.claimed(&m.Member)
		if !readable || !subscribed || len(userData) > 0 && !slices.Contains(plainAssignors, g.Protocol) {
			return nil, ErrNotUpgradable
		}
		maps.DeleteFunc(revoking, func(tp protocol.TopicPartition, _ int32) bool { return assigned.Has(tp) })
		if total += len(assigned) + len(revoking); total > maxOffsets {
			return nil, ErrGroupFull
		}
		inherited[m] = grouprecord.Progress{Epoch: g.Generation, Assigned: assigned, Revoking: revoking}
	}
	return inherited, g.checkRoom(account, usage{memory: total * partitionMemory})
}

// upgrade gives a classic group the type Consumer. It abandons a rebalance, whose members then join again.
func (g *group) upgrade(inherited map[*member]grouprecord.Progress) {
	failpoint.Hit("groupUpgraded")
	cancel(&g.timer)
	g.removeIf(func(m *member) bool { return m.isNew }) // they have no partitions, and may not know their IDs
	for _, m := range g.members {
		answer(g, &m.join, JoinResult{}, ErrRebalancing)
		answer(g, &m.sync, SyncResult{}, ErrRebalancing)
		m.Progress, m.Assignment, m.Topics = inherited[m], nil, sortedSet(m.Topics)
		g.touch(m)
	}
	g.Type, g.ProtocolType, g.Leader, g.initial = grouprecord.Consumer, ConsumerProtocol, "", false
	g.adoptMembers()
	for _, m := range g.members {
		g.noteMember(m)
		g.noteProgress(m)
	}
}

// downgrading reports whether a group of type Consumer is stable and has only classic members.
func (g *group) downgrading() bool {
	return g.State == grouprecord.Stable && !slices.ContainsFunc(g.members, func(m *member) bool { return !m.IsClassic() })
}

// tryDowngrade makes a group classic once all its members are in one generation. Any earlier, their commits would be
// refused, and a cooperative assignor would disregard their claims. The rebalance that follows elects a leader.
func (g *group) tryDowngrade() bool {
	if !g.downgrading() || slices.ContainsFunc(g.members, func(m *member) bool { return m.Epoch != g.Generation || m.unsynced }) {
		return false
	}
	for _, m := range g.members {
		cancel(&m.deadline)
		m.Assignment, m.Progress = m.Assigned.ClassicAssignment(g.s.c.cfg.TopicName), grouprecord.Progress{}
		g.noteRemoval(m.ID)
	}
	g.Type, g.Protocol, g.consumerGroup = grouprecord.Classic, g.selectProtocol(), consumerGroup{unsaved: g.unsaved}
	g.rebalance()
	return true
}

// joinMixed answers a classic member of a group of type Consumer at once. Its generation is its member epoch, and it is
// never the leader.
func (g *group) joinMixed(old *member, r *JoinRequest, replies chan reply[JoinResult]) error {
	owned, readable := g.claimed(&r.Member)
	if !readable {
		return ErrInconsistentProtocol
	}
	r.Member.Topics = sortedSet(r.Member.Topics)
	if err := g.checkPartitions("", r.Member.Topics); err != nil {
		return err
	}
	if g.removePending(old) {
		old = nil
	}
	if old != nil && (old.ID != r.Member.ID || !old.IsClassic()) { // a new process has nothing
		old.Epoch, owned = joinEpoch, grouprecord.PartitionSet{}
	}
	m := g.putMember(old, r.Member)
	g.updateTargets()
	if g.reconcile(m, owned); len(m.Revoking) == 0 && m.Epoch != g.Generation {
		m.Epoch = g.Generation
		g.noteProgress(m)
	}
	m.unsynced = true
	g.touch(m)
	g.setDeadline(m, false) // the wait for this request ends, and that for the next begins
	g.setDeadline(m, true)
	g.publish()
	answer(g, &replies, JoinResult{MemberID: m.ID, Generation: m.Epoch, ProtocolType: ConsumerProtocol, Protocol: m.Protocols[0].Name}, nil)
	return nil
}

func (g *group) syncMixed(m *member, r *SyncRequest, replies chan reply[SyncResult]) error {
	result := SyncResult{ConsumerProtocol, r.Protocol, m.Assigned.ClassicAssignment(g.s.c.cfg.TopicName)}
	if r.Protocol == "" {
		result.Protocol = m.Protocols[0].Name
	}
	if r.ProtocolType != "" && r.ProtocolType != ConsumerProtocol || m.Metadata(result.Protocol) == nil {
		return ErrInconsistentProtocol
	}
	m.unsynced = false
	g.touch(m)
	g.setDeadline(m, false)
	g.publish()
	answer(g, &replies, result, nil)
	return nil
}

// heartbeatMixed returns ErrRebalancing if a classic member must join again, which is its only way to make progress.
func (g *group) heartbeatMixed(m *member) error {
	if g.publish(); g.Type == grouprecord.Classic {
		return ErrRebalancing
	}
	if g.mustChange(m) || g.downgrading() && (m.Epoch != g.Generation || m.unsynced) {
		g.setDeadline(m, true)
		return ErrRebalancing
	}
	return nil
}
