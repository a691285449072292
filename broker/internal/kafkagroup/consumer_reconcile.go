package kafkagroup

import (
	"bytes"
	"maps"
	"slices"

	"github.com/trunkline/trunkline/broker/internal/kafkagroup/grouprecord"
	"github.com/trunkline/trunkline/internal/engine/catalog"
	"github.com/trunkline/trunkline/protocol"
	"github.com/trunkline/trunkline/protocol/batch"
)

// consumerGroup is the memory that only a group of type Consumer uses.
type consumerGroup struct {
	// holders counts the members that have a partition in Assigned or Revoking. Only the claims that members bring from a
	// classic group can make that more than one.
	holders map[protocol.TopicPartition]int

	shapes     map[string]topicShape // the subscribed topics, as the targets assume them
	partitions int                   // their sum
	version    uint64                // of the metadata with which shapes were last compared
	targeted   bool                  // the targets agree with the members and their subscriptions

	unsaved []batch.Record // of members; empty whenever the group is unlocked
}

// topicShape has neither an ID nor partitions if the topic does not exist.
type topicShape struct {
	name       string
	id         protocol.TopicID
	partitions int
}

func (t topicShape) partition(p int) protocol.TopicPartition {
	return protocol.TopicPartition{Topic: t.id, Partition: protocol.Partition(p)}
}

func shapeOf(all catalog.Catalog, name string) topicShape {
	t := all.Topic(name)
	if t == nil {
		return topicShape{name: name}
	}
	return topicShape{name, t.ID, len(t.Partitions)}
}

// adoptMembers fills in the memory of a group that has been loaded or upgraded.
func (g *group) adoptMembers() {
	g.consumerGroup = consumerGroup{holders: map[protocol.TopicPartition]int{}}
	for _, m := range g.members {
		m.Target = m.Assigned
		g.countHolder(m, 1)
		g.setDeadline(m, false)
	}
}

func (g *group) countHolder(m *member, change int) {
	for _, set := range []grouprecord.PartitionSet{m.Assigned, m.Revoking} {
		for tp := range set {
			if g.holders[tp] += change; g.holders[tp] == 0 {
				delete(g.holders, tp)
			}
		}
	}
}

// updateTargets runs the assignor if members, subscriptions or topics have changed.
func (g *group) updateTargets() {
	metadata := g.s.c.cfg.Metadata()
	if metadata.Version != g.version {
		g.version = metadata.Version
		for name, shape := range g.shapes {
			g.targeted = g.targeted && shape == shapeOf(metadata, name)
		}
	}
	if g.targeted {
		return
	}
	g.shapes, g.partitions, g.targeted, g.Protocol = map[string]topicShape{}, 0, true, g.selectAssignor()
	for _, m := range g.members {
		for _, name := range m.Topics {
			if _, known := g.shapes[name]; !known {
				g.shapes[name] = shapeOf(metadata, name)
				g.partitions += g.shapes[name].partitions
			}
		}
	}
	computeTargets(g.Protocol, g.members, g.shapes)
	for _, m := range g.members {
		m.updateReconciled()
	}
	g.recharge()
}

func (m *member) updateReconciled() { m.reconciled = len(m.Revoking) == 0 && m.Assigned.Same(m.Target) }

// mustChange reports whether a member has partitions to give up, or can be given some.
func (g *group) mustChange(m *member) bool {
	if m.reconciled {
		return false
	}
	for tp := range m.Target {
		if g.holders[tp] == 0 {
			return true
		}
	}
	return len(m.Revoking) > 0 || m.Assigned.Shared(m.Target) < len(m.Assigned)
}

// reconcile takes a member one step towards its target. Owned is what the member says that it has, or nil if it does not
// say. The member stays in its epoch while it gives partitions up, so that it can commit their offsets. Every other step
// raises its epoch, so that a delayed request cannot release a partition that the member has got since.
func (g *group) reconcile(m *member, owned grouprecord.PartitionSet) {
	mayOwn := func(set grouprecord.PartitionSet) bool {
		return len(set) > 0 && (owned == nil || set.Shared(owned) > 0)
	}
	if m.Epoch != joinEpoch && !g.mustChange(m) || mayOwn(m.Revoking) {
		return
	}
	cancel(&m.deadline)
	g.countHolder(m, -1)
	kept, surplus := grouprecord.PartitionSet{}, maps.Clone(m.Assigned)
	for tp, epoch := range m.Assigned {
		if m.Target.Has(tp) {
			kept[tp] = epoch
			delete(surplus, tp)
		}
	}
	if !mayOwn(surplus) {
		g.Generation = max(g.Generation, m.Epoch+1)
		m.Epoch, m.PreviousEpoch, surplus = g.Generation, m.Epoch, nil
		for tp := range m.Target {
			if !kept.Has(tp) && g.holders[tp] == 0 {
				kept[tp] = m.Epoch
			}
		}
	}
	m.Assigned, m.Revoking, m.confirmed = kept, surplus, false
	g.countHolder(m, 1)
	m.updateReconciled()
	g.setDeadline(m, false)
	g.noteProgress(m)
}

// setDeadline removes a member after its rebalance timeout if it still has partitions to give up, or owes a request.
func (g *group) setDeadline(m *member, owesRequest bool) {
	switch {
	case !owesRequest && len(m.Revoking) == 0:
		cancel(&m.deadline)
	case m.deadline == nil:
		g.schedule(&m.deadline, millis(m.RebalanceMillis), func() {
			g.s.c.cfg.Log.Info("a group member has exceeded its rebalance timeout", "group", g.name, "member", m.ID, "host", m.ClientHost)
			g.removeIf(func(other *member) bool { return other == m })
			g.publish()
		})
	}
}

// putMember adds a member, or lets it take the place and the partitions of old.
func (g *group) putMember(old *member, r grouprecord.Member) *member {
	m := old
	switch {
	case old == nil:
		m = &member{}
		g.members = append(g.members, m)
	case old.ID != r.ID:
		g.noteRemoval(old.ID)
	case bytes.Equal(old.AppendMember(nil), r.AppendMember(nil)):
		return old
	}
	if old == nil || old.Assignor != r.Assignor || !slices.Equal(old.Topics, r.Topics) {
		g.Generation, g.targeted = g.Generation+1, false
	}
	r.Progress = m.Progress
	m.set(r)
	g.noteMember(m)
	return m
}

// release frees the partitions of a member that is being removed.
func (g *group) release(m *member) {
	cancel(&m.deadline)
	g.countHolder(m, -1)
	g.noteRemoval(m.ID)
	g.Generation, g.targeted = g.Generation+1, false
}

func (g *group) note(kind grouprecord.Kind, id string, value []byte) {
	g.unsaved = append(g.unsaved, batch.Record{Key: grouprecord.MemberKey(kind, g.name, id), Value: value})
}

func (g *group) noteMember(m *member) { g.note(grouprecord.KindMember, m.ID, m.AppendMember(nil)) }
func (g *group) noteProgress(m *member) {
	g.note(grouprecord.KindProgress, m.ID, m.AppendProgress(nil))
}

func (g *group) noteRemoval(id string) {
	g.note(grouprecord.KindMember, id, nil)
	g.note(grouprecord.KindProgress, id, nil)
}

// publish ends every change of a group of type Consumer. It derives the group's state, and queues what has changed as
// one batch.
func (g *group) publish() {
	g.updateTargets()
	before, state := g.State, grouprecord.Stable
	if len(g.members) == 0 {
		state = grouprecord.Empty
	} else if slices.ContainsFunc(g.members, func(m *member) bool { return !m.reconciled }) {
		state = grouprecord.Reconciling
	}
	if state != before {
		if g.settled() {
			g.beginSeries()
		}
		g.setState(state)
	}
	if !g.tryDowngrade() && (state != before || len(g.unsaved) > 0) {
		g.save()
	}
}
