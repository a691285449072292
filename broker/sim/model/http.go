package model

import (
	"slices"
	"time"
)

// Repetition is the second use of an idempotency key. Its span begins with the first use.
type Repetition struct {
	Span
	First, Second int    // the IDs of the messages, which are equal if the contents were the same
	Place         *Place // in the second answer; nil if that has none
}

// LeaseRequest is a request for jobs over HTTP that has succeeded.
type LeaseRequest struct {
	Span
	By       *Consumer
	Max, Got int
	Lease    time.Duration
}

// RetryDelay is the longest time that a job takes to become ready again after its lease has expired.
const RetryDelay = time.Second + propagation

// checkRepeatedOnce checks that a record has one place if it is sent twice under one idempotency key.
func (c *checker) checkRepeatedOnce() {
	const window = 10 * time.Minute
	for _, r := range c.Repetitions {
		if r.Second != r.First {
			continue
		}
		m, places := c.Messages[r.First-1], map[Place]bool{}
		for _, answered := range []*Place{m.Place, r.Place} {
			if answered != nil && !c.InDoubt(r.Span) {
				places[*answered] = true
			}
		}
		for _, d := range only(m, c.topic(m.Topic).deliveries(func(*Consumer) bool { return true })) {
			if d.Place != nil && !d.inDoubt {
				places[*d.Place] = true
			}
		}
		if len(places) > 1 {
			c.topic(m.Topic).storedTwice = true
		}
		if len(places) > 1 && !c.allow(wrongClock, c.coldStartError(r.Span) > window/2) {
			c.report("repeat-stored-twice", "%v was repeated by %v, and has %d places", m, r.To, len(places))
		}
	}
}

func (c *checker) checkHTTP() {
	for _, r := range c.Repetitions {
		if first := c.Messages[r.First-1]; r.Second != r.First && first.Place != nil && r.Place != nil && *first.Place == *r.Place {
			c.report("other-contents-dropped", "%v had the idempotency key of %v, and got its ID", c.Messages[r.Second-1], first)
		}
	}
	for _, call := range c.Calls {
		c.checkQuotaNamed(call)
	}
	for _, r := range c.LeaseRequests {
		c.topic(r.By.Topic).checkReadyJobs(r)
	}
	for _, quota := range c.events("", ByteQuota) {
		c.checkLeaseRate(quota)
	}
}

// checkQuotaNamed checks that a healthy cluster does not answer with a timeout if a rate quota holds a publish back.
func (c *checker) checkQuotaNamed(call *Call) {
	const gatewayTimeout = 504
	hasQuota := c.during(Span{call.From - Recovery, call.To}, call.Tenant, ByteQuota, RecordQuota)
	publishes := call.Verb == "http-publish" || call.Verb == "http-reuse-key"
	if call.Status == gatewayTimeout && publishes && hasQuota && !c.allowFault(outage, call.Span) &&
		!c.allow(overQuota, c.during(call.Span, call.Tenant, ConnectionQuota)) && !c.allow(noRight, c.during(call.Span, call.Tenant, Revoked)) &&
		!c.allowDuring(call.Span, call.Topic, openTransaction) {
		c.report("quota-not-named", "%v", call)
	}
}

// checkReadyJobs checks that a worker which has the subscription to itself gets at least half of the jobs that it could.
func (t *topicChecker) checkReadyJobs(r LeaseRequest) {
	around := Span{r.From - RetryDelay, r.To}
	hasRival := slices.ContainsFunc(t.Consumers, func(o *Consumer) bool {
		isOther := o.Topic == t.Name && o.Group == Work && o.From != r.From && o.From < r.To
		mayHoldJobs := t.mayPrefetch(o, r.From) || o.Via == Kafka || !t.Undisturbed(o.Client, t.Name, Span{o.From, r.To})
		return isOther && mayHoldJobs
	})
	all := t.deliveries(inGroup(Work))
	holdsKeys := t.Ordered || slices.ContainsFunc(all, func(d received) bool { return d.Verdict == Parked })

	ready, attempts := r.Got, byMessage(all)
	for _, m := range t.accepted() {
		if t.waitedThrough(r.Span, m, attempts[m.ID]) {
			ready++
		}
	}
	switch {
	case 2*r.Got >= min(r.Max, ready), t.allow(busyConsumer, hasRival || holdsKeys):
	case t.allowFault(faultDelay, around), t.allowHindered(r.By.Client, t.Name, around), t.allowDuring(around, "", drain):
	case t.allow(seek, t.everMoved(Work, Replayed, Unsubscribed)):
	case t.allowDuring(around, t.Name, newPartition, openTransaction, switched, recreation):
	default:
		expired := slices.ContainsFunc(all, func(d received) bool { return d.To < r.From && d.Verdict == "" })
		t.report("ready-jobs-withheld", "%v asked for %d jobs and got %d of %d%s", r.By, r.Max, r.Got, ready, tag(expired, "leases expired"))
	}
}

// mayPrefetch reports whether a consumer may hold jobs that it never reports, at some time or later. A request over HTTP
// does so only while it lasts, and only if it has found more jobs than it may return.
func (t *topicChecker) mayPrefetch(o *Consumer, from time.Duration) bool {
	if o.Via != HTTP || o.To == Never {
		return o.To > from
	}
	return slices.ContainsFunc(t.LeaseRequests, func(r LeaseRequest) bool { return r.From == o.From && r.To > from && r.Got == r.Max })
}

// waitedThrough reports whether a job was ready before a span, and was delivered only after it.
func (t *topicChecker) waitedThrough(s Span, m *Message, attempts []received) bool {
	next := slices.IndexFunc(attempts, func(d received) bool { return d.From > s.From })
	if next < 0 || attempts[next].by.From < s.To || max(t.visible(m), slices.Max(t.dueTimes(m, 0)))+propagation > s.From {
		return false
	}
	return next == 0 || slices.ContainsFunc(t.LeaseRequests, func(r LeaseRequest) bool {
		last := attempts[next-1]
		return r.From == last.by.From && last.Verdict == "" && r.To+r.Lease+RetryDelay <= s.From
	})
}

// checkLeaseRate checks that workers stay within a byte quota. Each broker may allow a burst, and one more response.
func (c *checker) checkLeaseRate(quota *Event) {
	const ahead, window = 2 * time.Second, 128 << 10 // A native worker gets that much before it waits.
	for i, first := range c.LeaseRequests {
		var total, largest int64
		for _, r := range c.LeaseRequests[i:] {
			if r.By.Tenant != quota.Target || r.From < first.From || !c.certainly(quota, Span{first.From, r.To}) {
				continue
			}
			var cost int64
			for _, d := range r.By.Deliveries {
				if m := c.message(d); m != nil && !m.Compressible {
					cost += int64(m.Size * 2 / 3) // Payloads compress by a quarter.
				}
			}
			total, largest = total+cost, max(largest, cost)
			allowed := window + int64(c.Brokers)*(quota.Value*int64(r.To-first.From+ahead)/int64(time.Second)+largest)
			if total > allowed && !c.allowFault(burst, Span{quota.From, r.To}) {
				c.report("consume-quota-exceeded", "%s leased %d bytes over HTTP at %v under a quota of %d a second",
					quota.Target, total, Span{first.From, r.To}, quota.Value)
				return
			}
		}
	}
}
