package model

import "slices"

// Allowance is an exception by which the model accepts what looks like a broken promise. Its reason says why no correct
// system could do better, or names a peer that documents the same. An exception without such a reason is a defect.
//
// A rule tests for its violation first and for an allowance afterwards, so that only a use that decides is counted.
type Allowance struct {
	Name, Reason string
	kinds        []Kind // the events during which allowDuring applies it
}

// Allowances has the rows of the following table.
var Allowances []*Allowance

var (
	// Faults.
	outage        = row("outage", "A call cannot succeed while a fault hides the brokers that must agree on its answer.")
	faultDelay    = row("fault-delay", "A broker that is down or cut off cannot deliver, remove or move anything on time.")
	staleBroker   = row("stale-broker", "A broker that is cut off cannot learn of a change, as with Kafka's ACLs and passwords.")
	lostLease     = row("lost-lease", "A consumer that is cut off looks dead, so its work goes to another before it can know that.")
	unseenAttempt = row("unseen-attempt", "A broker cannot tell a lost delivery from one that has killed its worker, so it counts both.")
	lateReport    = row("late-report", "A paused worker reports a job late, so the order of reports is not that of deliveries.")
	leaderChange  = row("leader-change", "Kafka too keeps the locks of a share group only in the leader's memory (KIP-932).")
	lostSnapshot  = row("lost-snapshot", "A snapshot ends with its leader; Kubernetes too answers 410 Gone to a list that it cannot continue.")
	lockQueue     = row("lock-queue", "Waiters reach a new leader in any order; Hazelcast's FencedLock is unfair too.", LeaderLeft)
	MovedGroup    = row("moved-group", "Kafka too answers NOT_COORDINATOR when a group's coordinator moves, and its members join again.")
	FailedStart   = row("failed-start", "A broker cannot run on a full disk, or join a cluster that it cannot find or reach.")

	// Forced promotions and the recovery of a lost majority.
	LostTail          = row("lost-tail", "A recovery from an asynchronous copy cannot have the last changes before the disaster.")
	offlineTail       = row("offline-tail", "A backup cannot get the last changes of a partition whose brokers are down or cut off.")
	wholeTransactions = row("whole-transactions", "A backup that goes on without a part of a committed transaction would tear it.")
	twoSites          = row("two-sites", "Without a lease, a site that is cut off cannot know that another has replaced it.")

	// Tenants and applications.
	noRight         = row("no-right", "A client without a right must be refused, and cannot be served until it has the right again.")
	clientGone      = row("client-gone", "An application that has died or was disconnected cannot finish its work.", Vanished, Disconnected)
	throttling      = row("throttling", "A quota must delay its tenant, as Kafka's producer_byte_rate does.")
	burst           = row("burst", "Kafka too applies a rate on each broker, and throttles only after it has accepted a batch.")
	overQuota       = row("over-quota", "What exceeds a quota of connections, partitions or storage must be refused.")
	reservedStorage = row("reserved-storage", "JetStream too charges an account for the max_bytes of its streams before they fill.")
	tooLarge        = row("too-large", "A record above the limit must be refused, as with Kafka's max.message.bytes.")
	topicFull       = row("topic-full", "A full queue or bucket must refuse more, as a JetStream stream with DiscardNew does.")
	busyConsumer    = row("busy-consumer", "A message must wait for a consumer that is slow, or for the jobs before it.")

	// Topics and subscriptions.
	removal         = row("removal", "The user has asked for the removal, by retention, a size limit, a time to live or a purge.")
	lateRemoval     = row("late-removal", "Kafka too removes whole segments, and none soon after a start. A running job needs its record.")
	compaction      = row("compaction", "In Kafka too, a reader can miss a value that is overwritten (min.compaction.lag.ms).")
	recreation      = row("re-creation", "A topic that does not exist, or is being replaced, cannot serve its clients.", Recreated)
	switched        = row("switched", "Only a compacted topic has keys, and Kafka too refuses DeleteRecords for one.", Switched)
	newPartition    = row("new-partition", "Kafka's clients too learn late of an added partition (metadata.max.age.ms).", Grown)
	twoPartitions   = row("two-partitions", "Kafka too orders records only within a partition.")
	openTransaction = row("open-transaction", "Kafka's read_committed too waits at the first open transaction.", Open)
	nearestReplica  = row("nearest-replica", "The reader has chosen a replica that may lag, as with Kafka's client.rack.")
	seek            = row("seek", "The operator has moved or deleted the subscription.", Replayed, Skipped, Unsubscribed)
	oldOffsets      = row("old-offsets", "Kafka's groups commit by a topic's name, so its successor can get their offsets.")
	stateMismatch   = row("state-mismatch", "A processor whose state or input is gone can only stop or give wrong results.")

	// The operator's changes to the cluster.
	abortCommand = row("abort-command", "The operator has aborted the transaction, as kafka-transactions.sh can.", AbortedByCommand)
	drain        = row("drain", "A broker that is drained or leaving must give up its replicas and its devices.", Inactive)

	// MQTT.
	deviceRefused = row("device-refused", "MQTT 3.1.1 can refuse a message only by closing the connection (MQTT-3.3.5-2).")
	deferredWrite = row("deferred-write", "An acknowledged message may wait for room or a right; Mosquitto drops it (max_queued_messages).")
	sparedWill    = row("spared-will", "A broker's own restart or drain is no failure of a device that returns within mqtt.will_grace.")
	lingeringWill = row("lingering-will", "A broker cannot know that a device has left during a fault and returned with another ID.")

	// HTTP.
	ForgottenKey    = row("forgotten-key", "The idempotency keys of a topic end with it, so its successor stores a repetition again.")
	MissingQueue    = row("missing-queue", "A request for jobs cannot use a subscription that was deleted, or that a recovery has lost.")
	RepeatedVerdict = row("repeated-verdict", "A verdict that a broker repeats after a lost answer finds that its lease has ended.")

	// The model itself.
	undecided = row("undecided", "Linearizability is NP-complete, so the search for an order must have a time limit.")

	// Clocks.
	wrongClock = row("wrong-clock", "No broker can measure time better than its clocks do; docs/limits.md has the bounds.")
	wrongStamp = row("wrong-timestamp", "Kafka too keeps or refuses a record by its timestamp (message.timestamp.after.max.ms).")
	lateRecord = row("late-record", "Kafka Streams too drops a record that comes after the grace period of its window.")
)

func row(name, reason string, kinds ...Kind) *Allowance {
	a := &Allowance{name, reason, kinds}
	Allowances = append(Allowances, a)
	return a
}

// Audit is [Check], and also returns how often each allowance has decided, by its name.
func Audit(h *History) ([]Violation, map[string]int) {
	counted := *h
	counted.uses = map[string]int{}
	for _, name := range h.Excused {
		counted.uses[name]++
	}
	return Check(&counted), counted.uses
}

// allow returns applies, and counts a use of the allowance if that is true.
func (h *History) allow(a *Allowance, applies bool) bool {
	if applies && h.uses != nil {
		h.uses[a.Name]++
	}
	return applies
}

// allowFault applies an allowance if a fault may have affected a span.
func (h *History) allowFault(a *Allowance, s Span) bool { return h.allow(a, !h.Calm(s)) }

// allowDuring applies the first of some allowances whose events may have affected a span.
func (h *History) allowDuring(s Span, target string, all ...*Allowance) bool {
	return slices.ContainsFunc(all, func(a *Allowance) bool { return h.allow(a, h.during(s, target, a.kinds...)) })
}

// allowHindered is hindered with the allowance for each cause.
func (h *History) allowHindered(c Client, topic string, s Span) bool {
	return h.allow(noRight, h.mayLackRight(c, topic, s)) || h.allow(throttling, h.throttled(c, s)) || h.allowDuring(s, c.App, clientGone)
}
