package model

import "time"

// checkDeliveries checks what holds for every consumer: it gets only messages that were sent to its topic and not
// refused, and each message has one place.
func (t *topicChecker) checkDeliveries() {
	places, occupants := map[int]Place{}, map[Place]int{}
	locate := func(m *Message, at *Place, who any) {
		if at == nil {
			return
		}
		if other, ok := places[m.ID]; ok && other != *at {
			t.report("two-places", "%v is at %v, but at %v for %v", m, other, *at, who)
		} else if other, ok := occupants[*at]; ok && other != m.ID {
			t.report("two-places", "%v has message %d, but %v for %v", *at, other, m, who)
		}
		places[m.ID], occupants[*at] = *at, m.ID
	}
	for _, m := range t.accepted() {
		locate(m, m.Place, "its producer")
	}
	for _, d := range t.deliveries(func(*Consumer) bool { return true }) {
		m := t.message(d.Delivery)
		switch {
		case d.Message == Empty && t.Compacted:
		case m == nil || m.Topic != t.Name || m.Key != d.Key || d.From < m.From:
			t.report("phantom", "%v got message %d with key %q, which was not sent there", d.by, d.Message, d.Key)
		case d.by.Key != "" && d.Key != d.by.Key:
			t.report("unwanted", "%v got %v, although it asked for key %s", d.by, m, d.by.Key)
		case m.Outcome == Refused || m.Outcome == Rejected:
			t.report("refused-but-visible", "%v got %v, which was refused or aborted%s", d.by, m, tag(d.Retained, "retained"))
		case d.From < m.Committing:
			t.report("uncommitted-read", "%v got %v at %v, but the commit began at %v", d.by, m, d.From, m.Committing)
		case d.by.From < t.born:
		case m.Outcome == Accepted && m.To < t.deleted && !d.Retained && !t.allow(recreation, m.Deferred || d.by.Role == Device):
			t.report("deleted-but-visible", "%v got %v, whose topic was deleted", d.by, m)
		default:
			locate(m, d.Place, d.by)
		}
	}
}

// precedes reports whether a must come before b in a partition.
func (h *History) precedes(a, b *Message) bool {
	if a.Sequence != 0 && a.Sequence == b.Sequence {
		return a.ID < b.ID && (a.Via != MQTT || a.Key == b.Key)
	}
	return a.Outcome == Accepted && a.To < b.From && (!a.Deferred || a.QoS == 2 && b.QoS == 2 && a.App == b.App && a.Key == b.Key)
}

// visible returns the time from which readers must see an accepted message.
func (t *topicChecker) visible(m *Message) time.Duration {
	if !m.Deferred {
		return m.To
	}
	by := t.settled(m.To)
	if t.throttled(m.Client, m.Span) {
		by = t.End
	}
	if t.mayBeFull(Span{m.From, by}) || t.during(Span{m.From, t.settled(m.To)}, m.Tenant, Revoked) {
		return Never
	}
	return by
}

// checkScans checks that whoever reads a log to its end finds every accepted message once and in order.
func (t *topicChecker) checkScans() {
	for _, r := range t.consumers {
		if r.Role != Scan {
			continue
		}
		t.checkOrder(r)
		if !r.Complete {
			continue
		}
		for _, m := range t.accepted() {
			switch {
			case t.has(r, m) || r.Key != "" && r.Key != m.Key || m.To >= r.From:
			case t.allow(removal, t.mayBeRemoved(m, r.To)), t.allow(nearestReplica, r.Nearest), t.allow(deferredWrite, t.visible(m) >= r.From):
			// Only an event that began before the message was stored, and lasted until the scan began, can hide it.
			case !r.Final && t.allowDuring(Span{r.From, t.visible(m)}, t.Name, openTransaction, newPartition):
			default:
				t.report("lost", "%v lacks %v", r, m)
			}
		}
	}
}

// checkAgreement checks that the readers which have reached the end of a log have the same messages, whatever their writers
// were told.
func (t *topicChecker) checkAgreement() {
	native, kafka := t.finalScan(Native), t.finalScan(Kafka)
	for _, r := range t.consumers {
		if atEnd := r == kafka || r.Role == Scan && r.Follows && r.Complete; native == nil || !atEnd {
			continue
		}
		for _, m := range t.messages {
			if t.has(native, m) != t.has(r, m) && !t.allow(removal, t.mayBeRemoved(m, t.End)) {
				t.report("pending-agreement", "only one of %v and %v has %v", native, r, m)
			}
		}
	}
}

// checkOrder reports the first message that a scan has twice or out of order.
func (t *topicChecker) checkOrder(r *Consumer) {
	seen, partitions := map[int]bool{}, map[int]arrivals{}
	for _, later := range r.Deliveries {
		b := t.message(later)
		if b == nil {
			continue
		}
		if seen[b.ID] {
			t.report("duplicated", "%v got %v twice", r, b)
			return
		}
		seen[b.ID] = true
		if later.Place == nil {
			continue
		}
		before := partitions[later.Place.Partition]
		from := min(before.firstSuccessor(b), max(0, len(before)-1)) // The last arrival has the highest offset.
		for _, earlier := range before[from:] {
			a := t.message(earlier.Delivery)
			overtook := t.precedes(b, a) && !t.allow(twoSites, earlier.inDoubt && t.mayBeOnTwoSites(a, b))
			if earlier.Place.Offset >= later.Place.Offset || overtook {
				t.report("reordered", "%v got %v before %v", r, a, b)
				return
			}
		}
		before.add(received{later, r}, b)
		partitions[later.Place.Partition] = before
	}
}

// checkTransactions checks that a transaction with an unknown outcome has taken effect whole if any part has.
func (c *checker) checkTransactions() {
	seen := c.firstEffects()
	for _, t := range c.topics {
		final := t.finalScan(Native)
		for _, m := range t.messages {
			_, tookEffect := seen[m.Transaction]
			if tookEffect && !t.Compacted && m.From > t.born && final != nil && !t.has(final, m) &&
				!t.allow(removal, t.mayBeRemoved(m, final.To)) {
				c.report("pending-transaction", "%v is missing, although another part of its transaction was seen", m)
			}
		}
	}
}

// firstEffects returns when each transaction was first seen.
func (c *checker) firstEffects() map[int]time.Duration {
	first := map[int]time.Duration{}
	for _, r := range c.Consumers {
		for _, d := range r.Deliveries {
			if m := c.message(d); m != nil && m.Transaction != 0 && !d.inDoubt && (first[m.Transaction] == 0 || d.From < first[m.Transaction]) {
				first[m.Transaction] = d.From
			}
		}
	}
	return first
}
