package model

import (
	"maps"
	"slices"
	"time"
)

// detection is how long the health check may take to notice that a broker is down.
const detection = 2 * time.Second

// layoutWarnings say that the world has too few replicas, which is no sign of a fault.
var layoutWarnings = []string{"fragile_topics", "metadata_last_straw"}

func (h *Health) healthy() bool {
	return !slices.ContainsFunc(slices.Collect(maps.Keys(h.Problems)), func(code string) bool { return !slices.Contains(layoutWarnings, code) })
}

// checkHealth checks that the cluster is not called healthy while a broker is down or work is stuck, and that every
// problem that is reported at the end has a cause.
func (c *checker) checkHealth() {
	defer c.checkVoters() // afterwards, because a cluster with a surplus voter is healthy
	for _, h := range c.Health {
		for _, e := range c.events("", Down) {
			if h.healthy() && e.Sure.From > 0 && (Span{e.Sure.From + detection, e.Sure.To}).contains(h.Span) {
				c.report("falsely-healthy", "the cluster is healthy at %v, but a broker is down at %v", h.Span, e.Sure)
			}
		}
	}
	if len(c.Health) == 0 || !c.Health[len(c.Health)-1].Final {
		return
	}
	last := c.Health[len(c.Health)-1]
	if i := slices.IndexFunc(c.found, Violation.Pending); i >= 0 && last.healthy() {
		c.report("falsely-healthy", "the cluster is healthy at %v, despite %v", last.Span, c.found[i])
	}
	c.checkLeaderZone(last.Zones)
	for _, reason := range last.Unsynced {
		c.report("pending-readiness", "the cluster has recovered, but a readiness probe fails: %s", reason)
	}
	for _, code := range slices.Sorted(maps.Keys(last.Problems)) {
		if !c.justifies(code) {
			c.report("pending-health", "%s at %v: %s", code, last.Span, last.Problems[code])
		}
	}
}

// justifies reports whether a finding describes the world's layout, or something that has happened in it.
func (c *checker) justifies(code string) bool {
	anyTopic := func(match func(*topicChecker) bool) bool { return slices.ContainsFunc(c.topics, match) }
	switch code {
	case "zone_majority":
		zones := c.Health[len(c.Health)-1].Zones
		return len(zones.Brokers) < 3 || zones.ChosenMajority
	case "too_few_replicas": // A topic of a larger site can need more brokers than the restored or promoted one has.
		return len(c.Restores)+len(c.Promotions) > 0 && c.Health[len(c.Health)-1].Unplaced == 0
	case "clients_wrong_token":
		return len(c.events("", Revoked))+len(c.Passwords)+len(c.Dismissals) > 0 ||
			slices.ContainsFunc(c.Calls, func(call *Call) bool { // A broker may lack its user.
				return (call.Verb == "kafka-acls" || call.Verb == "intrude" || call.Verb == "select-keys") && !c.Calm(call.Span)
			})
	case "broker_restarts":
		return len(c.events("", Down)) > 1
	case "records_lost", "mqtt_records_missed":
		return anyTopic(func(t *topicChecker) bool {
			return slices.ContainsFunc(t.messages, func(m *Message) bool { return t.mayBeRemoved(m, c.End) })
		})
	case "queue_full", "partition_full":
		return anyTopic(func(t *topicChecker) bool { return t.mayBeFull(always) || t.mayFillDefaultDeadLetters() })
	case "unclaimed_messages":
		return anyTopic(func(t *topicChecker) bool { return t.ever(always, isQueue) })
	case "mqtt_messages_dropped":
		return len(c.events("", Revoked, Granted, Recreated)) > 0 || anyTopic(func(t *topicChecker) bool { return t.mayBeFull(always) })
	}
	return slices.Contains(layoutWarnings, code)
}

// Resources are what the brokers hold when no client is connected and the world's topics have been deleted.
type Resources struct {
	Replicas, Directories int                // of the topics that the brokers have created themselves
	Gauges                map[string]float64 // memory, streams and connections that are in use for clients
	Goroutines            []string           // the stacks of those that serve clients
}

// CheckReleased returns what the brokers should have released.
func CheckReleased(r Resources) []Violation {
	c := new(checker)
	if r.Directories != r.Replicas {
		c.report("not-released", "%d replicas have %d directories", r.Replicas, r.Directories)
	}
	for _, name := range slices.Sorted(maps.Keys(r.Gauges)) {
		if r.Gauges[name] != 0 {
			c.report("not-released", "%s is %v", name, r.Gauges[name])
		}
	}
	for _, stack := range r.Goroutines {
		c.report("not-released", "a goroutine remains: %s", stack)
	}
	return c.found
}
