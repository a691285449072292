package kafkagroup

import (
	"cmp"
	"slices"

	"github.com/trunkline/trunkline/broker/internal/kafkagroup/grouprecord"
	"github.com/trunkline/trunkline/protocol"
)

// The names of the server-side assignors.
const (
	uniformAssignor = "uniform"
	rangeAssignor   = "range"
)

// assignors add each partition of the topics to the allotment of one of its subscribers. They leave their own result as
// it is, so a new coordinator moves nothing in a stable group.
var assignors = map[string]func([]*allotment, []*assignedTopic){uniformAssignor: assignUniformly, rangeAssignor: assignRanges}

// allotment is the target of one member while an assignor runs.
type allotment struct {
	*member
	partitions []protocol.TopicPartition
}

type assignedTopic struct {
	topicShape
	subscribers []*allotment // never empty
}

// computeTargets sets the target of each member.
func computeTargets(assignor string, members []*member, shapes map[string]topicShape) {
	all := make([]*allotment, len(members))
	for i, m := range members {
		all[i] = &allotment{member: m}
	}
	// A static member keeps its place in this order, and so its range, when it restarts.
	slices.SortFunc(all, func(a, b *allotment) int {
		return cmp.Or(cmp.Compare(a.InstanceID, b.InstanceID), cmp.Compare(a.ID, b.ID))
	})
	var topics []*assignedTopic
	byName := map[string]*assignedTopic{}
	for _, a := range all {
		for _, name := range a.Topics {
			if byName[name] == nil {
				byName[name] = &assignedTopic{topicShape: shapes[name]}
				topics = append(topics, byName[name])
			}
			byName[name].subscribers = append(byName[name].subscribers, a)
		}
	}
	assignors[assignor](all, topics)
	for _, a := range all {
		a.Target = make(grouprecord.PartitionSet, len(a.partitions))
		for _, tp := range a.partitions {
			a.Target[tp] = 0
		}
	}
}

// assignRanges gives a member the same partitions of all topics that have the same size and subscribers.
func assignRanges(_ []*allotment, topics []*assignedTopic) {
	for _, t := range topics {
		next, n := 0, len(t.subscribers)
		for i, a := range t.subscribers {
			for range (t.partitions + n - 1 - i) / n {
				a.partitions, next = append(a.partitions, t.partition(next)), next+1
			}
		}
	}
}

// assignUniformly keeps the previous targets as far as it can. In its result, no member has a partition that a member
// with at least two fewer could take.
func assignUniformly(all []*allotment, topics []*assignedTopic) {
	slices.SortStableFunc(topics, func(a, b *assignedTopic) int { return len(a.subscribers) - len(b.subscribers) })
	previous := map[protocol.TopicPartition]*allotment{}
	for _, a := range all {
		for tp := range a.Target {
			previous[tp] = a
		}
	}
	subscribers := map[protocol.TopicID][]*allotment{}
	var promised, free []protocol.TopicPartition
	for _, t := range topics {
		subscribers[t.id] = t.subscribers
		for p := range t.partitions {
			tp := t.partition(p)
			switch a := previous[tp]; {
			case a == nil || !a.subscribes(t.name):
				free = append(free, tp)
			case a.Assigned.Has(tp):
				a.partitions = append(a.partitions, tp)
			default:
				promised = append(promised, tp)
			}
		}
	}
	for _, tp := range promised { // they come last, because they are the cheapest to give away
		previous[tp].partitions = append(previous[tp].partitions, tp)
	}
	for _, tp := range free {
		a := slices.MinFunc(subscribers[tp.Topic], byLoad)
		a.partitions = append(a.partitions, tp)
	}
	for moved := len(all) > 0; moved; {
		moved = false
		// The fullest members give first, so that none gives up a partition and then needs another.
		least := len(slices.MinFunc(all, byLoad).partitions)
		for level := len(slices.MaxFunc(all, byLoad).partitions); level > least+1; level-- {
			for _, a := range all {
				if len(a.partitions) == level && level > least+1 && a.giveOne(subscribers, least) {
					moved, least = true, len(slices.MinFunc(all, byLoad).partitions)
				}
			}
		}
	}
}

func byLoad(a, b *allotment) int { return len(a.partitions) - len(b.partitions) }

// giveOne moves a partition to the emptiest member that can take one, if that improves the balance. No member has
// fewer than least.
func (a *allotment) giveOne(subscribers map[protocol.TopicID][]*allotment, least int) bool {
	const enoughTopics = 16 // after which any improvement will do, so that a move stays cheap
	best, index, tried := a, 0, 0
	var last protocol.TopicID
	for i, tp := range slices.Backward(a.partitions) {
		if tp.Topic == last {
			continue
		}
		if to := slices.MinFunc(subscribers[tp.Topic], byLoad); byLoad(to, best) < 0 {
			best, index = to, i
		}
		if last, tried = tp.Topic, tried+1; len(best.partitions) == least || tried >= enoughTopics && byLoad(a, best) > 1 {
			break
		}
	}
	if byLoad(a, best) < 2 {
		return false
	}
	best.partitions = append(best.partitions, a.partitions[index])
	a.partitions = slices.Delete(a.partitions, index, index+1)
	return true
}

func (m *member) subscribes(topic string) bool {
	_, found := slices.BinarySearch(m.Topics, topic)
	return found
}

// selectAssignor returns the assignor that most members prefer.
func (g *group) selectAssignor() string {
	votes := map[string]int{}
	for _, m := range g.members {
		votes[m.Assignor]++
	}
	if votes[rangeAssignor] > votes[uniformAssignor] {
		return rangeAssignor
	}
	return uniformAssignor
}
