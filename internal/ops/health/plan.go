package health

import (
	"cmp"
	"fmt"

	"github.com/trunkline/trunkline/client"
	"github.com/trunkline/trunkline/internal/ops/phrase"
	"github.com/trunkline/trunkline/internal/xslices"
	"github.com/trunkline/trunkline/protocol"
)

// Step says what a planned step does.
func Step(s client.PlannedStep) string {
	at := phrase.Partition(cmp.Or(s.Topic, phrase.Metadata), uint32(s.Partition))
	switch {
	case s.Action == "retire":
		return fmt.Sprintf("broker %d is retired", s.Broker)
	case s.Action == "prefer":
		return fmt.Sprintf("%s is led by broker %d", at, s.Broker)
	case s.Action == "undo" && s.Add == 0:
		return fmt.Sprintf("the removal of %s from broker %d is cancelled", at, s.Remove)
	case s.Action == "undo":
		return fmt.Sprintf("the move of %s to broker %d is cancelled", at, s.Add)
	case s.Remove == 0:
		return fmt.Sprintf("%s gets a replica on broker %d", at, s.Add)
	case s.Add == 0:
		return fmt.Sprintf("%s loses its replica on broker %d", at, s.Remove)
	}
	return fmt.Sprintf("%s moves from broker %d to broker %d", at, s.Remove, s.Add)
}

// Consequences says what follows if a broker is given another state.
func (c *Snapshot) Consequences(id protocol.BrokerID, to protocol.BrokerState) []string {
	b := Find(c.Brokers, id)
	if b == nil {
		return nil
	}
	after := *c
	after.Brokers = append([]client.BrokerStatus{}, c.Brokers...)
	Find(after.Brokers, id).State = to
	replicas, leads := 0, 0
	for _, t := range c.Topics {
		for _, p := range t.Partitions {
			for _, r := range p.Replicas {
				if r == id {
					replicas++
				}
			}
			if p.Leader == id {
				leads++
			}
		}
	}
	switch to {
	case protocol.BrokerActive:
		return []string{fmt.Sprintf("Broker %d gets replicas and leaderships again.", id)}
	case protocol.BrokerLeaving:
		if held := after.tooFewBrokers(); held != "" {
			return []string{"Warning: the cluster will refuse this change. " + held}
		}
		return append([]string{
			fmt.Sprintf("The cluster moves %s from broker %d to other brokers, a few at a time.", phrase.Plural(replicas, "replica"), id),
			"Then the broker is retired permanently. Its ID can return only with an empty data directory. Until then, you can cancel the change.",
		}, after.stopWarning(id)...)
	}
	stay := after.WithoutSuccessor(id)
	return append([]string{
		fmt.Sprintf("Other brokers take over %s that broker %d leads. Each partition pauses for a few milliseconds.", phrase.Plural(leads-len(stay), "partition"), id),
		fmt.Sprintf("It keeps its %s and gets no new ones, until it is made active again.", phrase.Plural(replicas, "replica")),
	}, after.stopWarning(id)...)
}

// tooFewBrokers says that a topic wants more replicas than there are active brokers, "" if none does.
func (c *Snapshot) tooFewBrokers() string {
	active := xslices.Count(c.Brokers, func(b client.BrokerStatus) bool { return b.State == protocol.BrokerActive })
	for _, t := range c.Topics {
		if t.Replicas > active {
			return fmt.Sprintf("Topic %s needs %d replicas, and only %s would be left: add a broker first.", t.Name, t.Replicas, phrase.Plural(active, "active broker"))
		}
	}
	return ""
}

// stopWarning warns of what happens if the broker is stopped afterwards.
func (c *Snapshot) stopWarning(id protocol.BrokerID) []string {
	if pausing := c.PauseWarning(id); pausing != "" {
		return []string{"Warning: " + pausing + "."}
	}
	return nil
}
