package model

import (
	"slices"
	"time"
)

// Event is a fault, an intervention or an observation that the rules must take into account.
type Event struct {
	Kind Kind
	Span // in which it may have been in effect
	// Sure is the part of Span in which it was certainly in effect, at least for the metadata.
	Sure Span
	// Target is a topic, or else the tenant or application that the kind names.
	Target  string
	Group   string // a subscription of the topic, the role that was granted, or the tenant that changed a message
	Message int
	Value   int64
	// Relative says that the client named Value as a delay, so that no clock of its own matters.
	Relative bool
	// Everywhere says that a cancellation has named no subscription.
	Everywhere bool
	// OfApp says that a Fault is only the pause of the application Target; see concerning.
	OfApp bool
}

// Kind is the kind of an event.
type Kind string

// Faults, which affect the whole cluster.
const (
	Down      Kind = "broker down"
	Partition Kind = "cut between brokers"
	Fault     Kind = "fault" // any other
)

// Events of a tenant or an application.
const (
	Revoked          Kind = "revoked"
	Granted          Kind = "granted" // the topic was open to the other tenants
	ByteQuota        Kind = "byte quota"
	RecordQuota      Kind = "record quota"
	ConnectionQuota  Kind = "connection quota"
	PartitionQuota   Kind = "partition quota"
	StorageQuota     Kind = "storage quota"
	CreatedOwn       Kind = "created a topic"       // or grew it, to Value partitions; Sure is set if that has succeeded
	Vanished         Kind = "vanished"              // an application
	Disconnected     Kind = "disconnected"          // an application, by the operator
	AbandonedLogin   Kind = "clean login abandoned" // by a device that got no answer
	Inactive         Kind = "broker drained or leaving"
	Stopped          Kind = "broker stopped gracefully" // The target of this and the previous kind is its MQTT address.
	Rebalanced       Kind = "replicas moved"            // because a broker has joined, a topic has another number of them, or the target is reassigned
	FormerRuns       Kind = "replaced disk runs"        // and was found ready Value times
	CopyRuns         Kind = "copied disk runs"          // and was ready if Value is 1; Sure is set if its last start was refused for good
	AbortedByCommand Kind = "transactions aborted"
)

// Events of a topic.
const (
	Recreated  Kind = "re-created"
	Grown      Kind = "partitions added" // Value is the new partition
	Purged     Kind = "purged"
	Unordered  Kind = "order refused"       // to Group; it lasts while the queue runs without order instead
	LeaderLeft Kind = "leader left"         // a partition's leader has given up its role
	Switched   Kind = "compaction switched" // a table had no compaction, or a log had it
	Open       Kind = "open transaction"
	Filtered   Kind = "filtered" // a device asked for a key, or for all: Group is APP/KEY, and Value is 0 or the time of its UNSUBACK
	Measured   Kind = "measured" // its largest partition had Value bytes
	// The Sure span of a seek is set only if the seek went to an end of the log.
	Replayed     Kind = "replayed"
	Skipped      Kind = "skipped"
	Unsubscribed Kind = "unsubscribed"
	Cancelled    Kind = "cancelled"
	Rescheduled  Kind = "rescheduled" // to the time Value
)

const (
	// propagation is how long a working cluster may take to apply a change everywhere.
	propagation = time.Second
	// Recovery is how long after the end of a fault the cluster and its clients must work again.
	Recovery = 20 * time.Second
)

var always = Span{0, Never}

// events returns the events of some kinds that have a target. An empty target stands for any.
func (h *History) events(target string, kinds ...Kind) (found []*Event) {
	for _, e := range h.Events {
		if slices.Contains(kinds, e.Kind) && (target == "" || e.Target == target) {
			found = append(found, e)
		}
	}
	return found
}

// during reports whether such an event, or a broker that had not yet learned of its end, may have affected a span.
func (h *History) during(s Span, target string, kinds ...Kind) bool {
	return slices.ContainsFunc(h.events(target, kinds...), func(e *Event) bool {
		return s.overlaps(Span{e.From, h.settled(e.To)})
	})
}

// certainly reports whether all brokers knew of the event throughout a span.
func (h *History) certainly(e *Event, s Span) bool {
	return e.Sure.From > 0 && Span{h.settled(e.Sure.From), e.Sure.To}.contains(s)
}

// Calm reports whether the cluster was free of faults, and had recovered from earlier ones, throughout a span.
func (h *History) Calm(s Span) bool { return !h.disturbed(s, Down, Partition, Fault) }

// Undisturbed reports whether nothing stood in the way of a client during a span.
func (h *History) Undisturbed(c Client, topic string, s Span) bool {
	return h.Calm(s) && !h.hindered(c, topic, s) && !h.during(s, topic, Recreated)
}

// RecreatedDuring reports whether a client may have seen two topics of one name during a span.
func (h *History) RecreatedDuring(topic string, s Span) bool { return h.during(s, topic, Recreated) }

// LeaderLeftDuring reports whether a partition of a topic may have changed its leader during a span.
func (h *History) LeaderLeftDuring(topic string, s Span) bool { return h.during(s, topic, LeaderLeft) }

// Recovered returns the time from which no event that has ended has any effect.
func (h *History) Recovered() (t time.Duration) {
	for _, e := range h.Events {
		switch {
		case e.To >= Never:
		case slices.Contains([]Kind{Down, Partition, Fault, StoreFault, StandbyDown, ByteQuota, RecordQuota, ConnectionQuota}, e.Kind):
			t = max(t, h.settled(e.To)+propagation, e.To+Recovery+2*propagation)
		default:
			t = max(t, h.settled(e.To))
		}
	}
	return t + clockError
}

func (h *History) disturbed(s Span, faults ...Kind) bool {
	return slices.ContainsFunc(h.events("", faults...), func(e *Event) bool { return s.overlaps(Span{e.From, e.To + Recovery}) })
}

// settled returns the time by which all brokers must know of a change that was made at t.
func (h *History) settled(t time.Duration) time.Duration {
	for _, e := range h.events("", Down, Partition, Fault) {
		if e.From <= t+propagation && t < e.To+Recovery && t < Never {
			return h.settled(e.To + Recovery)
		}
	}
	return t + propagation
}

// hindered reports whether something that was done to a client may have stopped or delayed it.
func (h *History) hindered(c Client, topic string, s Span) bool {
	return h.mayLackRight(c, topic, s) || h.throttled(c, s) || h.during(s, c.App, Vanished, Disconnected)
}

func (h *History) throttled(c Client, s Span) bool {
	// A tenant that has overdrawn its rate still waits for a while after the quota has gone.
	return h.during(Span{s.From - Recovery, s.To}, c.Tenant, ByteQuota, RecordQuota, ConnectionQuota)
}
