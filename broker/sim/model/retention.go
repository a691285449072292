package model

import (
	"slices"
	"time"
)

const (
	// overhead is the most that a record takes besides its payload.
	overhead = 300
	// CleanUp is how long a working cluster may take to remove what is due.
	CleanUp = 5 * time.Second
	// The batches that are on their way may exceed a size limit by inFlight bytes, or by so many of the largest records.
	inFlight, recordsInFlight = 256 << 10, 4
)

// settings returns all settings that some broker may have applied during a span.
func (t *topicChecker) settings(s Span) (possible []Settings) {
	for i, version := range t.Settings {
		until := Never
		if i+1 < len(t.Settings) {
			until = t.settled(t.Settings[i+1].To)
		}
		if s.overlaps(Span{version.From, until}) {
			possible = append(possible, version)
		}
	}
	return possible
}

func (t *topicChecker) ever(s Span, match func(Settings) bool) bool {
	return slices.ContainsFunc(t.settings(s), match)
}

// bytes adds up the messages that may have been stored by a time.
func (t *topicChecker) bytes(by time.Duration, counts func(*Message) bool) (sum int) {
	for _, m := range t.messages {
		if m.From < by && counts(m) {
			sum += m.Size + overhead
			if m.Repeated && t.storedTwice {
				sum += m.Size + overhead
			}
		}
	}
	return sum
}

// gapBytes returns what the offsets that recoveries have skipped by a time take in a log, which covers them with empty
// batches.
func (t *topicChecker) gapBytes(by time.Duration) (most int) {
	const batchOffsets, batchBytes = 1 << 32, 80
	if !t.InDoubt(Span{0, by}) {
		return 0
	}
	for _, m := range t.messages {
		if m.Place != nil {
			most = max(most, int(m.Place.Offset/batchOffsets)*batchBytes)
		}
	}
	return most
}

func isQueue(s Settings) bool { return s.Queue }

func anyMessage(*Message) bool { return true }

// mayBeRemoved reports whether a user has allowed the brokers to remove a message from a log by a time.
func (t *topicChecker) mayBeRemoved(m *Message, by time.Duration) bool {
	return t.mayBeTrimmed(m, by) || t.ever(Span{m.From, by}, isQueue) &&
		slices.ContainsFunc(t.groups(), func(group string) bool { return t.mayBeFinished(m, group, by) })
}

// mayBeTrimmed is mayBeRemoved for the rules that do not wait for subscriptions.
func (t *topicChecker) mayBeTrimmed(m *Message, by time.Duration) bool {
	life := Span{m.From, by}
	isNewer := func(o *Message) bool {
		elsewhere := o.Place != nil && m.Place != nil && o.Place.Partition != m.Place.Partition
		return !elsewhere && !t.precedes(o, m) && (o.Outcome != Refused || o.Transaction != 0)
	}
	return slices.ContainsFunc(t.events(t.Name, Purged), func(e *Event) bool { return life.overlaps(e.Span) }) ||
		t.ever(life, func(s Settings) bool {
			return s.Retention > 0 && by-m.From+t.ageError(life) >= s.Retention || s.Limit > 0 && !s.Queue && t.bytes(by, isNewer) >= s.Limit
		})
}

// groups returns the subscriptions that the topic may have. Kafka's groups are not subscriptions.
func (t *topicChecker) groups() (names []string) {
	for _, r := range t.Consumers {
		if r.Topic == t.Name && r.Group != "" && r.Via != Kafka && !slices.Contains(names, r.Group) {
			names = append(names, r.Group)
		}
	}
	return names
}

func (t *topicChecker) mayBeFinished(m *Message, group string, by time.Duration) bool {
	return slices.ContainsFunc(only(m, t.deliveries(inGroup(group))), func(d received) bool { return d.From < by }) ||
		t.wasMoved(m, group, Skipped) || t.mayExpireBy(m, by) || t.changed(m, Cancelled) != nil ||
		slices.ContainsFunc(t.Consumers, func(r *Consumer) bool { return r.Group == group && t.mayConsumeUnseen(r, m) })
}

// mayConsumeUnseen reports whether a consumer may have used up a message without the history showing it.
func (t *topicChecker) mayConsumeUnseen(r *Consumer, m *Message) bool {
	// These cannot report that an attempt has begun, so one counts even if a fault loses the delivery.
	unreported := r.Role == Leaser || r.Role == Worker && r.Via == Kafka
	return r.Topic == t.Name && m.From < t.settled(r.To) &&
		(r.Role == Processor || r.Role == Member || unreported && t.MaxAttempts > 0 && !t.Undisturbed(r.Client, t.Name, r.Span))
}

// mayBeFull reports whether enough was written for a partition to refuse more.
func (t *topicChecker) mayBeFull(s Span) bool {
	return t.ever(s, func(v Settings) bool {
		return v.Limit > 0 && (v.Queue || t.Compacted) && t.bytes(s.To, anyMessage)+t.gapBytes(s.To) > v.Limit*3/4
	})
}

// checkRoom checks that a topic that refuses a call as full has enough live data for that.
func (t *topicChecker) checkRoom(call *Call) {
	past := Span{call.From - CleanUp, call.To}
	if t.Compacted { // An overwritten value frees its room at once.
		past.From = call.From
		if i := slices.IndexFunc(t.messages, func(m *Message) bool { return m.App == call.App && m.From > call.From && m.Outcome != Accepted }); i >= 0 {
			past.From = min(t.messages[i].From, call.To)
		}
	}
	unfinished := func(m *Message) bool { return m.From < past.From && m.Outcome != Refused && !t.obsolete(m, past.From) }
	live := t.bytes(call.To, func(m *Message) bool {
		return unfinished(m) || m.To > past.From && (m.Outcome != Refused || m.To > call.From)
	})
	if !t.ever(past, func(s Settings) bool { return s.Limit > 0 && live+t.gapBytes(call.To) > s.Limit*7/8 }) &&
		!t.allowFault(faultDelay, past) && !t.allowDuring(past, t.Name, openTransaction) {
		t.report("full-without-data", "%v, although only %d bytes are live", call, live)
	}
}

// obsolete reports whether a message was certainly overwritten, expired, or finished by all subscriptions, before a time.
func (t *topicChecker) obsolete(m *Message, by time.Duration) bool {
	if t.Compacted {
		return t.expiry(m).To < by || slices.ContainsFunc(t.accepted(), func(o *Message) bool { return o.Key == m.Key && t.precedes(m, o) && o.To < by })
	}
	groups := t.groups()
	for _, group := range groups {
		finished := slices.ContainsFunc(only(m, t.deliveries(inGroup(group))), func(d received) bool {
			life := Span{d.From, d.by.To}
			return d.To < by && (d.Committed > 0 && d.Committed < by || d.Verdict == Done && t.Calm(life) && !t.hindered(d.by.Client, t.Name, life))
		})
		if !finished || t.wasMoved(m, group, Replayed, Unsubscribed) {
			return false
		}
	}
	return len(groups) > 0
}

// checkRetention checks that old records are removed, and that a log stays within its size.
func (t *topicChecker) checkRetention() {
	for _, e := range t.events(t.Name, Measured) {
		past := Span{e.From - CleanUp, e.To}
		recent := t.bytes(e.To, func(m *Message) bool { return m.To > past.From })
		excess := func(s Settings) int {
			return int(e.Value) - s.Limit - max(inFlight, recordsInFlight*t.MaxRecord) - recent
		}
		switch {
		case t.ever(past, func(s Settings) bool { return s.Limit == 0 || excess(s) <= 0 }):
		case t.allow(lateRemoval, t.ever(past, func(s Settings) bool { return excess(s) <= 2*s.Segment })):
		// A queue keeps what it has accepted under an earlier limit, and rewrites a segment only when half of it is removed.
		case t.ever(past, isQueue) && t.allow(lateRemoval, t.ever(Span{0, e.To}, func(s Settings) bool {
			return s.Limit == 0 || !s.Queue || excess(s) <= s.Limit+2*s.Segment
		})):
		case t.allowFault(faultDelay, past), t.allowDuring(past, t.Name, openTransaction, recreation):
		// A job is removed only when its dead letter is stored, and that counts against the tenant's quota.
		case t.allow(throttling, t.Policy.DeadLetters && t.throttled(Client{Tenant: t.Tenant}, past)):
		default:
			t.report("too-large", "a partition of %s has %d bytes at %v", t.Name, e.Value, e.Span)
		}
	}
	for _, r := range t.consumers {
		for _, d := range r.Deliveries {
			if m := t.message(d); r.Role == Scan && m != nil && m.Outcome == Accepted {
				t.checkAge(m, r)
			}
		}
	}
}

func (t *topicChecker) checkAge(m *Message, r *Consumer) {
	for _, e := range t.events(t.Name, Purged) {
		if e.Sure.From > 0 && e.Sure.From < r.From && t.visible(m) < e.From &&
			!t.allow(nearestReplica, r.Nearest) && !t.allowDuring(e.Span, t.Name, openTransaction, newPartition, recreation) {
			t.report("deleted-but-visible", "%v got %v, which was purged at %v", r, m, e.Span)
		}
	}
	past, life := Span{r.From - CleanUp, r.To}, Span{m.From, r.To}
	keeps := func(age time.Duration) bool {
		return t.ever(life, func(s Settings) bool { return s.Retention == 0 || age < 2*s.Retention }) &&
			t.ever(life, func(s Settings) bool { return s.Retention == 0 || s.SegmentAge == 0 || age < s.Retention+s.SegmentAge })
	}
	// A replica that has just started trusts its clock only after the retention period, or after 10 minutes.
	newLeader := t.ever(life, func(s Settings) bool { return t.during(Span{past.From - s.Retention, r.From}, t.Name, LeaderLeft) })
	switch age := past.From - t.visible(m); {
	case t.ever(life, func(s Settings) bool { return s.Retention == 0 || age < s.Retention }):
	case t.allow(lateRemoval, keeps(age) || t.working(past) || newLeader || t.awaitsScheduledJob(m, past)), t.allow(nearestReplica, r.Nearest):
	case t.allowFault(faultDelay, past), t.allowDuring(past, t.Name, openTransaction):
	case t.allow(wrongClock, keeps(age-t.ageError(life))), t.allow(wrongStamp, keeps(age-t.ageError(life)-t.stampedAhead(m))):
	default:
		t.report("too-old", "%v still has %v", r, m)
	}
}

// stampedAhead returns for how long wrong timestamps may keep a message: its own, or those of the messages before it in
// its partition, counted from when they were sent.
func (t *topicChecker) stampedAhead(m *Message) (ahead time.Duration) {
	if !t.ByTimestamp {
		return 0
	}
	for _, o := range t.messages {
		byBroker := t.AppendTime || o.Via == MQTT || o.Via == HTTP
		misstamped := t.wrongDuring(o.Span, AppClockWrong) || t.wrongDuring(o.Span, TimeServerWrong) ||
			byBroker && t.wrongDuring(o.Span, ClockWrong)
		if misstamped && (o == m || !t.precedes(m, o) && !t.inDifferentPartitions(m, o)) {
			ahead = max(ahead, t.stampError(o.To)-max(0, m.From-o.To))
		}
	}
	return ahead
}

// working reports whether a worker held a job during a span.
func (t *topicChecker) working(s Span) bool {
	for _, d := range t.deliveries(isWorker) {
		// The lease of a worker that has vanished, or has lost its connection, outlasts the job.
		if s.overlaps(Span{d.From, d.To + time.Minute}) {
			return true
		}
	}
	return false
}
