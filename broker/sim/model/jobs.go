package model

import (
	"cmp"
	"maps"
	"slices"
	"time"

	"github.com/trunkline/trunkline/internal/xslices"
)

// Work is the name of the shared subscription that has the topic's [Policy] and sends receipts.
const Work = "work"

// clockError covers the rounding of times to milliseconds.
const clockError = 5 * time.Millisecond

func isWorker(r *Consumer) bool { return r.Role == Worker || r.Role == Leaser || r.Role == Member }

// checkJobs follows each message through the shared subscription.
func (t *topicChecker) checkJobs() {
	for _, d := range t.deliveries(isWorker) {
		if m := t.message(d.Delivery); m != nil && m.From > t.born {
			t.checkStart(m, d)
			t.checkAudience(m, d)
		}
	}
	if !slices.ContainsFunc(t.consumers, func(r *Consumer) bool { return r.Group == Work && r.Final }) {
		return
	}
	all := t.deliveries(inGroup(Work))
	attempts := byMessage(all)
	for _, m := range t.accepted() {
		t.checkAttempts(m, attempts[m.ID])
		t.checkVerdicts(m, attempts[m.ID])
		t.checkEnding(m, attempts[m.ID])
	}
	if t.Ordered {
		t.checkKeyOrder(all)
	}
}

// changed returns the cancellations or reschedulings of a message that may have succeeded.
func (t *topicChecker) changed(m *Message, kind Kind) (found []*Event) {
	for _, e := range t.events(t.Name, kind) {
		if e.Message == m.ID {
			found = append(found, e)
		}
	}
	return found
}

// dueTimes returns the earliest and latest times at which a message may be due, as seen at a given time.
func (t *topicChecker) dueTimes(m *Message, at time.Duration) []time.Duration {
	times := []time.Duration{t.due(m).From, t.due(m).To}
	changes := t.changed(m, Rescheduled)
	for _, e := range changes {
		if len(changes) == 1 && e.Sure.From > 0 && e.Sure.From < at && !t.wasMoved(m, Work, Replayed, Unsubscribed) {
			times = nil
		}
		times = append(times, t.aroundRescheduled(e).From, t.aroundRescheduled(e).To)
	}
	return times
}

// checkStart checks that a job was due, and had neither expired nor been cancelled.
func (t *topicChecker) checkStart(m *Message, d received) {
	// A worker that has lost its lease in a fault may not know that yet.
	life := Span{d.by.From, d.From}
	current := t.Calm(life) && !t.hindered(d.by.Client, t.Name, life)
	leased := current || t.isPrompt(d)
	due, rounding := t.due(m).From, clockError
	if d.by.Group == Work && slices.ContainsFunc(t.changed(m, Rescheduled), func(e *Event) bool { return e.From <= d.From }) {
		due = slices.Min(t.dueTimes(m, d.From))
	}
	if d.Account != nil { // Its times are whole milliseconds, like those of the brokers.
		rounding = 0
	}
	switch {
	case d.From < due-rounding && !t.allow(lostLease, !leased && due != t.due(m).From):
		t.report("early", "%v got %v at %v, but it is due at %v", d.by, m, d.From, due)
	case m.Expires > 0 && d.From > t.expires(m).To+propagation && !t.allow(lostLease, !current) && !t.allow(wrongClock, t.mayLookValid(m, d)):
		t.report("expired-but-delivered", "%v got %v at %v, but it expired at %v", d.by, m, d.From, m.Expires)
	case d.by.Group != Work:
	case t.MaxAttempts > 0 && d.Attempt > t.MaxAttempts && !t.allow(seek, t.movedDuring(Span{0, d.From}, Work, Unsubscribed)):
		t.report("too-many-attempts", "%v got %v for attempt %d", d.by, m, d.Attempt)
	case slices.ContainsFunc(t.changed(m, Cancelled), func(e *Event) bool { return e.Sure.From > 0 && e.Sure.From < d.From }) &&
		!t.allow(lostLease, !leased) && !t.allow(seek, t.movedDuring(Span{m.From, d.From}, Work, Unsubscribed)):
		t.report("cancelled-but-delivered", "%v got %v at %v", d.by, m, d.From)
	}
}

// mayLookValid reports whether a cold start may have set the time back to before a job's expiry, while no queue had the
// job in order to end it.
func (t *topicChecker) mayLookValid(m *Message, d received) bool {
	expiry := t.expires(m)
	return d.From-expiry.To <= t.coldStartError(Span{expiry.From, d.From}) && !t.subscribed(d.by.Group, m)
}

// checkAttempts checks that a job runs again only after it has failed, unless its worker has lost the lease.
func (t *topicChecker) checkAttempts(m *Message, attempts []received) {
	for i := 1; i < len(attempts); i++ {
		previous, next := attempts[i-1], attempts[i]
		between := Span{min(previous.by.From, next.by.From), next.From}
		cut := previous.by.Role == Leaser && (next.From < previous.To && next.by.From > previous.From || previous.Verdict == Stale)
		repeated := next.From < previous.To || previous.ends()
		switch {
		case !cut && !repeated && !t.awaitsRetry(m, previous, Span{next.From, next.From}):
		case previous.by.Role == Leaser && next.by.Role == Leaser && previous.From > next.by.From: // Their order is unknown.
		case t.allow(seek, t.wasMoved(m, Work, Replayed, Unsubscribed)), t.allow(leaderChange, previous.LeaderMoved):
		case t.allow(LostTail, t.InDoubt(Span{previous.by.From, next.From})): // The lease, or the answer to it, may be lost.
		case cut:
			t.report("lease-cut", "%v got %v at %v, while %v had it", next.by, m, next.From, previous.by)
		case t.allow(lostLease, !t.Calm(between) || t.hindered(previous.by.Client, t.Name, between) ||
			t.hindered(next.by.Client, t.Name, between)):
		case repeated:
			t.report("job-repeated", "%v got %v at %v, after %v had it at %v with the verdict %q", next.by, m, next.From,
				previous.by, previous.Span, previous.Verdict)
		default:
			t.report("early", "%v got %v at %v, but its retry is due at %v", next.by, m, next.From, previous.RetryAt)
		}
	}
}

// endings returns the outcomes that a job may have by a time, after some attempts.
func (t *topicChecker) endings(m *Message, attempts []received, by time.Duration) map[string]bool {
	possible := map[string]bool{
		"cancelled": t.changed(m, Cancelled) != nil,
		"expired":   t.mayExpireBy(m, by) || t.mayBeTrimmed(m, by),
		"discarded": t.wasMoved(m, Work, Skipped) || t.during(Span{m.From, Never}, t.Name, Purged),
		"exhausted": slices.ContainsFunc(t.Consumers, func(r *Consumer) bool { return r.Group == Work && t.mayConsumeUnseen(r, m) }),
	}
	if t.Accounts != nil && t.isExhausted(m) {
		possible["exhausted"] = true
	}
	for _, d := range attempts {
		switch {
		case d.ends():
			possible[string(d.Verdict)] = true
		case d.Verdict == Uncertain || d.Verdict == Stale: // The answer may be that to a repetition.
			possible["done"] = true
			fallthrough
		case t.MaxAttempts > 0 && d.Attempt >= t.MaxAttempts:
			possible["exhausted"] = true
		}
	}
	maps.DeleteFunc(possible, func(_ string, ok bool) bool { return !ok })
	return possible
}

// mayLoseLastVerdict reports whether an attempt was a job's last, and the brokers may not have heard how it ended.
func (t *topicChecker) mayLoseLastVerdict(d received) bool {
	return t.MaxAttempts > 0 && d.Attempt >= t.MaxAttempts && !t.Undisturbed(d.by.Client, t.Name, Span{d.From, d.To + propagation})
}

// checkEnding checks that a job has ended, with one true receipt and one dead letter if it needs them.
func (t *topicChecker) checkEnding(m *Message, attempts []received) {
	possible := t.endings(m, attempts, t.End)
	ended, due := len(possible) > 0, slices.Max(t.dueTimes(m, t.End)) < t.End && t.visible(m) < t.End && !t.mayBePostponed(m)
	if due && !ended && !t.mayMiss(m, Work, Native, t.End) {
		t.report("pending-job", "%v has not ended after %d attempts", m, len(attempts))
	}
	place := m.Place
	if place == nil && len(attempts) > 0 {
		place = attempts[0].Place
	}
	if place == nil {
		return
	}
	reports := t.receiptsOf(m, *place)
	t.checkReceipts(m, attempts, reports)
	receipts, letters := outcomes(reports), outcomes(t.reports(t.History.DeadLetters, *place))
	traced := t.checkTraces(m, *place)
	for _, outcome := range slices.Concat(receipts, letters, traced) {
		t.allow(unseenAttempt, outcome == "exhausted" && possible[outcome] && len(attempts) < t.MaxAttempts)
		explained := possible[outcome] || outcome == "exhausted" && t.allow(lostLease, slices.ContainsFunc(attempts, t.mayLoseLastVerdict))
		if !explained {
			t.report("false-receipt", "%v is reported as %s", m, outcome)
		}
	}
	// A job that is replayed can fail again, but its publisher has had the final outcome.
	twice := len(receipts) > 1 && !t.allow(seek, t.wasMoved(m, Work, Unsubscribed)) ||
		len(letters) > 1 && !t.allow(seek, t.wasMoved(m, Work, Replayed, Unsubscribed))
	// An attempt proves that the subscription had the job, unless a forced promotion may have lost the subscription.
	attempted := slices.ContainsFunc(attempts, func(d received) bool { return !t.InDoubt(Span{d.by.From, cmp.Or(d.by.Opened, d.From)}) })
	// Receipts are dropped with a subscription that is deleted.
	owed := func() bool {
		return due && !t.allow(seek, t.everMoved(Work, Unsubscribed)) &&
			!t.allow(topicFull, (possible["rejected"] || possible["exhausted"]) && t.mayFillDefaultDeadLetters()) &&
			(attempted || t.subscribed(Work, m) || !t.allow(removal, t.mayBeRemoved(m, t.End)) && !t.allow(seek, t.wasMoved(m, Work, Skipped)))
	}
	failed := slices.Contains(receipts, "rejected") || slices.Contains(receipts, "exhausted") || t.removedAfterFailure(m, *place, attempts) ||
		ended && !possible["done"] && !possible["cancelled"] && !possible["expired"] && !possible["discarded"] && len(attempts) > 0
	switch {
	case twice || !m.WantsReceipt && len(receipts) > 0:
		t.report("two-endings", "%v has the receipts %v and the dead letters %v", m, receipts, letters)
	case m.WantsReceipt && len(receipts) == 0 && owed():
		t.report("pending-receipt", "%v has no receipt%s", m, t.circumstances(Span{m.From, Never}, m.Tenant, Revoked))
	case !t.Drops && len(letters) == 0 && failed && owed():
		t.report("pending-dead-letter", "%v has failed, but has no dead letter", m)
	}
	committed := slices.ContainsFunc(attempts, func(d received) bool { return d.Committed > 0 })
	if committed && t.deleted == 0 && !slices.ContainsFunc(t.Results, func(r Result) bool { return r.Group == Work && r.Message == m.ID }) {
		t.report("pending-result", "the transaction that acknowledged %v has no result", m)
	}
}

// removedAfterFailure reports whether retention has ended a job whose last attempt had certainly failed.
func (t *topicChecker) removedAfterFailure(m *Message, at Place, attempts []received) bool {
	if m.Expires != 0 || len(attempts) == 0 || !slices.Contains(outcomes(t.reports(t.Receipts, at)), "expired") {
		return false
	}
	last := attempts[len(attempts)-1]
	return last.Verdict == Failed && !t.allow(seek, t.wasMoved(m, Work, Replayed)) && !t.allow(topicFull, t.mayFillDefaultDeadLetters()) &&
		!t.allow(faultDelay, !t.Undisturbed(last.by.Client, t.Name, Span{last.From, t.End}))
}

// mayFillDefaultDeadLetters reports whether a storage quota may have left too little room for the topic's failed jobs.
func (t *topicChecker) mayFillDefaultDeadLetters() bool {
	const smallest = 1 << 20
	usesDefault := !t.Policy.DeadLetters && !t.Drops
	return usesDefault && t.during(always, t.Tenant, StorageQuota) && t.bytes(t.End, func(*Message) bool { return true }) > smallest
}

// mayBePostponed reports whether a cold start with wrong clocks may have put off, beyond the end of the world, a job's
// delivery time, its retry, or the retry of a job which holds up its key. A time may pass while all brokers are down.
func (t *topicChecker) mayBePostponed(m *Message) bool {
	postponed := func(at time.Duration) bool { return at < t.End && at+t.coldStartError(Span{at, t.End}) >= t.End }
	if m.Due > 0 && postponed(m.Due) {
		return true
	}
	return t.clocksDiffer() && slices.ContainsFunc(t.deliveries(inGroup(Work)), func(d received) bool {
		holdsKey := d.Key == m.Key && (t.Ordered || d.Verdict == Parked)
		return (d.Message == m.ID || holdsKey) && !d.ends() && postponed(d.To)
	})
}

func (t *topicChecker) reports(all []Receipt, at Place) []Receipt {
	return xslices.Filter(all, func(r Receipt) bool { return r.Place == at && r.Topic == t.Name && r.Group == Work })
}

func outcomes(all []Receipt) []string {
	return xslices.Map(all, func(r Receipt) string { return r.Outcome })
}

// mayBeEvicted reports whether a size limit may have ended a job by some time, even on its way to a worker.
func (t *topicChecker) mayBeEvicted(m *Message, by time.Duration) bool {
	return t.mayBeTrimmed(m, by) && t.ever(Span{m.From, by}, func(s Settings) bool { return s.Limit > 0 && !s.Queue })
}
