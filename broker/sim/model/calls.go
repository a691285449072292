package model

import (
	"fmt"
	"slices"
	"time"
)

// Call is a step of a plan, with its result.
type Call struct {
	Client
	Span
	Verb, Topic string
	Also        string        // a second topic
	Compressed  bool          // its records exceed the limit only before compression
	Size        int           // of its largest record, as it was sent
	Delay       time.Duration // of its jobs
	Partition   int64         // of the message that it cancels or reschedules
	Takeover    bool          // it replaces an MQTT connection that the broker still has
	AtLogin     bool          // it failed before it had a connection
	MayBeOutage bool          // the answer stands for both a limit and an outage
	Invalid     bool          // the answer says that no broker would ever accept the request
	Final       bool          // it ran after the plan
	Stored      []StoredTopic // the topics of its tenant, just after a limit had stopped it
	Status      int           // of its last HTTP response
	Failure     Failure
	Error       string
}

func (c *Call) String() string {
	return fmt.Sprintf("%s by %s on %s at %v failed with %s (%s)", c.Verb, c.App, c.Topic, c.Span, c.Failure, c.Error)
}

// Failure classifies the errors of all protocols. An answer such as "the key exists" is not a failure.
type Failure string

// The failures. A call that succeeds has none.
const (
	Timeout      Failure = "timeout"
	Forbidden    Failure = "forbidden"
	NoTopic      Failure = "no topic"
	NoPartition  Failure = "no partition"
	NoLeader     Failure = "no leader"
	Full         Failure = "limit"
	TooLarge     Failure = "too large"
	DiskFull     Failure = "disk full"
	BeyondEnd    Failure = "offset beyond the end"
	FewBrokers   Failure = "too few brokers"
	Aborted      Failure = "aborted"
	SnapshotLost Failure = "lost snapshot"
	DataLost     Failure = "lost data"
	Mismatch     Failure = "state mismatch"
	BadTimestamp Failure = "timestamp out of range"
	Closed       Failure = "closed connection"
	Wrong        Failure = "wrong answer" // the answer contradicts the request
	Other        Failure = "error"
)

// checkCalls checks that a call fails only because of a fault or of something that its own tenant or the
// operator has done. No other tenant can therefore be the cause.
func (c *checker) checkCalls() {
	for _, call := range c.Calls {
		switch {
		case call.Failure == "":
		case call.Failure == Wrong:
			c.report("wrong-answer", "%v%s", call, c.circumstances(Span{0, call.To}, call.App, AbandonedLogin))
		case !c.forCall(call).explains(call, call.Topic) && (call.Also == "" || !c.forCall(call).explains(call, call.Also)):
			denied := call.Failure == Closed && c.deniesQoS0(call.App, Span{call.From - Recovery, call.To})
			c.report("call-failed", "%v%s%s%s", call, tag(call.Compressed, "compressed"), tag(denied, "publishing without the right"),
				c.circumstances(call.Span, call.Tenant, ByteQuota, RecordQuota, ConnectionQuota, PartitionQuota, StorageQuota))
		}
	}
}

// explains reports whether the state of the cluster or of a topic is a reason for a call's failure.
func (c *checker) explains(call *Call, topic string) bool {
	t := c.topic(topic)
	switch {
	case call.Failure == Mismatch: // No fault separates a processor's state from its input.
		return c.allow(stateMismatch, t != nil && t.mayMismatch(call))
	case call.Verb == Sift && call.Failure == TooLarge:
		return c.allow(tooLarge, t != nil && t.mayNotKeep(call))
	case call.Failure == DataLost:
		return c.allow(LostTail, c.InDoubt(call.Span))
	case call.Verb != "mqtt-ping" && c.explainsFailure(call, topic): // Control packets are never held back.
		return true
	case call.Verb == "kafka-reassign" && c.allowDuring(call.Span, "", drain):
		return true // A broker that is not active gets no replica and no leadership.
	case call.Failure == Full && call.MayBeOutage: // The reasons below apply.
	case call.Failure == TooLarge, call.Failure == BadTimestamp, call.Failure == Full && t != nil:
		return false // These answers blame the request, so nothing else explains them.
	}
	return c.allow(noRight, c.mayLackRight(call.Client, topic, call.Span) && !c.granted(call)) ||
		c.allowDuring(call.Span, call.App, clientGone) ||
		topic != "" && c.allow(recreation, t == nil || call.From < t.Settings[0].To || c.during(call.Span, topic, Recreated)) ||
		c.faultExplains(call, topic) ||
		call.Failure == Timeout && topic != "" && c.allowDuring(call.Span, topic, openTransaction)
}

// faultExplains reports whether a call has failed during a fault, and in a way that a fault can cause.
func (c *checker) faultExplains(call *Call, topic string) bool {
	administrative := call.Tenant == "" || call.Verb == "resend" || call.Verb == "count-jobs"
	switch call.Failure {
	case Other, NoPartition: // The SDK waits until a fault has ended, but an administrative call may report what is unavailable.
		return !call.Invalid && (call.Via != Native || administrative) && c.allowFault(outage, call.Span)
	case Forbidden: // A call without a topic may use a right or an identity that it has just created.
		return topic == "" && c.allowFault(staleBroker, call.Span)
	}
	return c.allowFault(outage, call.Span)
}

// explainsFailure has the reasons that apply to only one kind of failure.
func (c *checker) explainsFailure(call *Call, topic string) bool {
	t := c.topic(topic)
	switch call.Failure {
	case Other:
		needsKind := call.Via == Native || call.Via == HTTP || call.Verb == "kafka-work" || call.Verb == "kafka-move-work"
		delay := call.Delay + propagation + 2*c.Skew
		stamped := call.Span
		if call.Verb == "reschedule" { // Its delay counts from the publish.
			stamped.From = max(0, call.From-call.Delay)
		}
		if c.wrongDuring(stamped, AppClockWrong) || c.wrongDuring(stamped, TimeServerWrong) || c.wrongDuring(stamped, ClockWrong) {
			delay += c.stampError(call.To) // The application names a time by its own clock.
		}
		outlivesRetention := func(s Settings) bool { return s.Retention > 0 && s.Retention <= delay }
		return needsKind && topic != "" && c.allowDuring(call.Span, topic, switched) ||
			call.Delay > 0 && t != nil && c.allow(removal, t.ever(call.Span, outlivesRetention))
	case Timeout:
		if call.Verb == "count-jobs" { // A rate quota holds back records, but not the requests on the same connection.
			return c.allow(overQuota, c.during(Span{call.From - Recovery, call.To}, call.Tenant, ConnectionQuota))
		}
		return c.allow(throttling, c.throttled(call.Client, call.Span))
	case NoTopic: // A client that had no connection during a re-creation still knows the deleted topic.
		if call.Verb == Count && c.allow(stateMismatch, c.during(call.Span, topic, StateDeleted)) {
			return true
		}
		return !call.Final && slices.ContainsFunc(c.events(topic, Recreated), func(e *Event) bool {
			return e.From < call.From && c.allow(recreation, !c.Calm(e.Span) || c.hindered(call.Client, topic, e.Span))
		})
	case NoPartition:
		return c.allow(LostTail, c.mayUseLostPartition(call, topic))
	case NoLeader: // A new partition may wait for a broker that is still starting, and Kafka's tools retry only briefly.
		return c.resizedDuring(call.Span) && c.allowDuring(call.Span, topic, newPartition)
	case SnapshotLost:
		return c.allow(lostSnapshot, c.during(call.Span, topic, LeaderLeft) || !c.Calm(call.Span))
	case BadTimestamp:
		return c.allow(wrongStamp, c.stampError(call.To) >= time.Hour)
	case BeyondEnd:
		return c.allow(oldOffsets, t != nil && t.mayHaveOldOffsets(""))
	case FewBrokers:
		return c.allowDuring(call.Span, "", drain)
	case TooLarge:
		exceeds := func(s Settings) bool { return s.KafkaBatch > 0 && call.Size > s.KafkaBatch }
		exceedsBatch := call.Via == Kafka && t != nil && t.ever(call.Span, exceeds)
		return c.allow(tooLarge, call.Size > c.MaxRecord-overhead || exceedsBatch)
	case Aborted:
		return c.allowDuring(call.Span, "", abortCommand) || c.allow(throttling, c.throttled(call.Client, call.Span)) ||
			(call.Verb == "lock" || call.Verb == "session") && c.allowDuring(call.Span, topic, switched)
	case Closed:
		if call.Via == HTTP && c.allowDuring(call.Span, "", drain) { // A broker that leaves takes its requests with it.
			return true
		}
		return c.allow(throttling, c.throttled(call.Client, call.Span)) || call.Via == MQTT &&
			(c.allowDuring(call.Span, "", drain) || c.refusesDevice(call.App, Span{call.From - Recovery, call.To}))
	case Full:
		return c.explainsLimit(call, t)
	}
	return false
}

// explainsLimit reports whether a call may have met a limit. Its topic is nil if it has none.
func (c *checker) explainsLimit(call *Call, t *topicChecker) bool {
	switch {
	case call.Verb == "create-own":
		return c.allow(overQuota, c.during(call.Span, call.Tenant, StorageQuota, ConnectionQuota) || c.mayLackPartitions(call))
	case slices.Contains(streamProcessors, call.Verb): // A processor creates a topic for its state.
		return c.allow(overQuota, c.during(call.Span, call.Tenant, PartitionQuota, ConnectionQuota)) ||
			c.allow(reservedStorage, t != nil && t.mayLackStorage(call))
	case t == nil:
	case call.Verb == "purge" && c.allowDuring(call.Span, t.Name, switched):
		return true
	case call.Tenant == "" && c.allow(overQuota, c.during(call.Span, t.Tenant, PartitionQuota, StorageQuota)):
		return true
	case !call.AtLogin && c.allow(topicFull, t.mayBeFull(call.Span)):
		t.checkRoom(call)
		return true
	}
	return c.during(call.Span, call.Tenant, ConnectionQuota) && c.allow(overQuota, !call.Takeover || !c.Calm(call.Span))
}

// mayUseLostPartition reports whether a call may name a partition whose addition a forced promotion has undone. A
// message ID names its partition, and a stream processor uses all that it has found on the old site.
func (c *checker) mayUseLostPartition(call *Call, topic string) bool {
	return slices.ContainsFunc(c.events(topic, Grown), func(e *Event) bool {
		return slices.ContainsFunc(c.doubts(), func(d doubt) bool {
			names := slices.Contains([]string{"cancel", "http-cancel", "reschedule"}, call.Verb) && call.Partition >= e.Value ||
				slices.Contains(streamProcessors, call.Verb) && call.From < d.To+propagation
			return names && d.overlaps(e.Span) && d.began < call.To
		})
	})
}

// refusesDevice reports whether the brokers may have closed a device's connection during a span.
func (c *checker) refusesDevice(app string, s Span) bool {
	return slices.ContainsFunc(c.Calls, func(call *Call) bool {
		used := call.App == app && call.Via == MQTT && call.Topic != "" && call.From <= s.To
		return used && (c.allowDuring(s, call.Topic, recreation) || c.allow(noRight, c.during(s, call.Topic, Granted)))
	}) || slices.ContainsFunc(c.Messages, func(m *Message) bool {
		if m.App != app || m.Via != MQTT || !s.overlaps(m.Span) {
			return false
		}
		denied := m.QoS > 0 && !m.ReasonCode && c.mayLackRight(m.Client, m.Topic, m.Span)
		return c.allow(deviceRefused, denied) || c.allow(tooLarge, m.Size > c.MaxRecord-overhead) ||
			c.allow(topicFull, c.topic(m.Topic).mayBeFull(s)) // In version 5 too, a message with QoS 2 may wait for room until it times out.
	})
}

// deniesQoS0 reports whether a device may have lacked the right for a message with QoS 0. That is no reason to close its
// connection, because the broker can drop the message without a false acknowledgement.
func (h *History) deniesQoS0(app string, s Span) bool {
	return slices.ContainsFunc(h.Messages, func(m *Message) bool {
		return m.App == app && m.Via == MQTT && m.QoS == 0 && s.overlaps(m.Span) && h.mayLackRight(m.Client, m.Topic, m.Span)
	})
}

// Harmless reports whether a device has given the brokers no reason to close its connection since a time.
func (h *History) Harmless(app string, since time.Duration) bool {
	s := Span{since, Never}
	return !newChecker(h).refusesDevice(app, s) && !h.deniesQoS0(app, s) && !h.during(s, "", Inactive)
}

// mayLackRight reports whether a client may be refused. An empty topic stands for its tenant's own topics.
func (h *History) mayLackRight(c Client, topic string, s Span) bool {
	foreign := slices.ContainsFunc(h.Topics, func(t *Topic) bool { return t.Name == topic && t.Tenant != c.Tenant })
	return h.AccessControl && c.Tenant != "" && (foreign || h.during(s, c.Tenant, Revoked))
}

// granted reports whether a call certainly had the right that it needs from another tenant.
func (h *History) granted(call *Call) bool {
	role := map[string]string{"publish": "publish", "http-publish": "publish", "read": "consume", "get": "consume"}[call.Verb]
	return !h.during(call.Span, call.Tenant, Revoked) &&
		slices.ContainsFunc(h.events(call.Topic, Granted), func(e *Event) bool { return e.Group == role && h.certainly(e, call.Span) })
}

// lacksRight reports whether a client certainly did not have a role on a topic.
func (t *topicChecker) lacksRight(c Client, role string, s Span) bool {
	granted := slices.ContainsFunc(t.events(t.Name, Granted), func(e *Event) bool {
		return e.Group == role && s.overlaps(Span{e.From, t.settled(e.To)})
	})
	revoked := slices.ContainsFunc(t.events(c.Tenant, Revoked), func(e *Event) bool { return t.certainly(e, s) })
	return t.AccessControl && c.Tenant != "" && !granted && (c.Tenant != t.Tenant || revoked)
}

// checkRights checks that nothing is written or read without the right to it.
func (c *checker) checkRights() {
	if !c.AccessControl {
		return
	}
	for _, t := range c.topics {
		for _, m := range t.messages {
			if m.Outcome == Accepted && t.lacksRight(m.Client, "publish", m.Span) {
				c.report("unauthorised", "%v was accepted", m)
			}
		}
		for _, e := range t.events(t.Name, Cancelled, Rescheduled) {
			if by := (Client{Tenant: e.Group}); e.Sure.From > 0 && t.lacksRight(by, "consume", e.Span) && t.lacksRight(by, "publish", e.Span) {
				c.report("unauthorised", "message %d was %s by %s at %v", e.Message, e.Kind, e.Group, e.Span)
			}
		}
		for _, d := range t.deliveries(func(*Consumer) bool { return true }) {
			m, since := c.message(d.Delivery), d.by.From
			if m != nil {
				since = max(since, m.From)
			}
			if t.lacksRight(d.by.Client, "consume", Span{since, d.From}) {
				c.report("unauthorised", "%v got key %s at %v", d.by, d.Key, d.From)
			}
			if m != nil && t.lacksRight(m.Client, "publish", Span{m.From, d.From}) {
				c.report("unauthorised", "%v was stored", m)
			}
		}
	}
}

// checkQuotas checks that tenants stay within their rates and their partitions.
func (c *checker) checkQuotas() {
	for _, quota := range c.events("", ByteQuota, RecordQuota) {
		c.checkRate(quota)
	}
	for _, quota := range c.events("", PartitionQuota) {
		for _, e := range c.events(quota.Target, CreatedOwn) {
			total := e.Value + c.fewestPartitions(e.Target, e.Span)
			if e.Sure.From > 0 && c.certainly(quota, e.Span) && total > quota.Value {
				c.report("quota-exceeded", "%s reached %d partitions at %v with a quota of %d", e.Target, total, e.Span, quota.Value)
			}
		}
	}
}

// checkRate allows each broker a burst, and each connection the batch that a broker accepts before it pauses it.
func (c *checker) checkRate(quota *Event) {
	const window = 2 * time.Second
	used, largest := map[int]int64{}, map[Client]int64{}
	var total, overdraft int64
	for _, m := range c.Messages {
		if m.Tenant == quota.Target && m.Outcome == Accepted && !m.Compressible && c.certainly(quota, m.Span) {
			cost := int64(1)
			if quota.Kind == ByteQuota {
				cost = int64(m.Size / 2) // Payloads compress by less than half.
			}
			used[m.Sequence] += cost
			total, largest[m.Client] = total+cost, max(largest[m.Client], used[m.Sequence])
		}
	}
	for _, n := range largest {
		overdraft += n
	}
	within := func(d time.Duration) int64 { return quota.Value * int64(d) / int64(time.Second) }
	lasted := quota.Sure.To - quota.Sure.From
	if total > 0 && total > within(lasted) && !c.allow(burst, total <= int64(c.Brokers)*(within(lasted+window)+overdraft)) &&
		!c.allowFault(burst, quota.Span) { // A broker that restarts grants a new burst.
		c.report("quota-exceeded", "%s published %d under a %s of %d a second at %v", quota.Target, total, quota.Kind, quota.Value, quota.Sure)
	}
}
