package model

import (
	"slices"
	"time"
)

// checkSubscriptions checks the exclusive subscriptions and the Kafka groups of a topic.
func (t *topicChecker) checkSubscriptions() {
	var checked []string
	for _, r := range t.consumers {
		if r.Role == Subscriber && r.Final && !slices.Contains(checked, r.Group) {
			checked = append(checked, r.Group)
			t.checkSubscription(r.Group, r.Via)
		}
		if (r.Role == Subscriber || r.Role == Worker) && r.Opened > 0 && !t.Compacted {
			t.checkProgress(r)
			t.checkSeeks(r)
		}
	}
}

// higherThan returns the messages of earlier deliveries that have higher offsets in the partition of a delivery.
func (t *topicChecker) higherThan(d received, earlier []received) (higher []*Message) {
	for _, e := range earlier {
		if m := t.message(e.Delivery); m != nil && e.Place.Partition == d.Place.Partition && e.Place.Offset > d.Place.Offset {
			higher = append(higher, m)
		}
	}
	return higher
}

func (t *topicChecker) checkSubscription(group string, via Protocol) {
	all := t.deliveries(inGroup(group))
	seen, committed, highest := map[int]bool{}, map[int][]received{}, map[int]int64{}
	for i, d := range all {
		m := t.message(d.Delivery)
		if m == nil || d.by.From < t.born {
			seen[d.Message] = true
			continue
		}
		if m.Resent && via == Native {
			t.report("resent-to-another-queue", "%v got %v, which had failed only in %s", d.by, m, Work)
		}
		moved := t.wasMoved(m, group, Replayed, Unsubscribed)
		for _, earlier := range committed[m.ID] {
			if (earlier.Committed < d.by.From || earlier.by == d.by) && !t.allow(seek, moved) &&
				!t.allow(twoSites, t.mayMissCommit(m, earlier, d, all[:i])) {
				t.report("redelivered", "%v got %v, which was committed at %v", d.by, m, earlier.Committed)
				break
			}
		}
		if !seen[m.ID] && d.Place.Offset < highest[d.Place.Partition] && !t.allow(seek, moved) &&
			!t.allow(twoSites, t.mayUseOldSite(d, all[:i])) && !t.allow(LostTail, t.mayComeBack(m, d.From, t.higherThan(d, all[:i])...)) &&
			!t.allow(LostTail, t.InDoubt(Span{m.From, d.From}) && t.mayMiss(m, group, via, d.From)) { // Its removal may have been lost.
			t.report("reordered", "%v first got %v after offset %d", d.by, m, highest[d.Place.Partition])
		}
		seen[m.ID], highest[d.Place.Partition] = true, max(d.Place.Offset, highest[d.Place.Partition])
		if d.Committed > 0 {
			committed[m.ID] = append(committed[m.ID], d)
		}
	}
	for _, m := range t.accepted() {
		if !seen[m.ID] && !m.Delete && !t.mayMiss(m, group, via, t.End) {
			t.report("pending-delivery", "the %s subscription %s never got %v", via, group, m)
		}
	}
}

// checkProgress checks that a running consumer gets a message promptly, or once the cluster has recovered from a fault.
func (t *topicChecker) checkProgress(r *Consumer) {
	const lease = 35 * time.Second // how long a job may stay with a worker that is gone
	all := t.deliveries(inGroup(r.Group))
	for _, m := range t.accepted() {
		from := t.settled(max(t.visible(m), r.Opened))
		switch {
		case r.Role != Worker:
		case r.Group == Work:
			from = t.settled(max(t.visible(m), r.Opened, slices.Max(t.dueTimes(m, 0))))
		default:
			from = t.settled(max(t.visible(m), r.Opened, t.due(m).To))
		}
		wait, got := Span{from, from + propagation}, only(m, all)
		past := Span{from - lease - propagation, wait.To}
		switch {
		case wait.To+propagation > r.To || wait.To > t.End || len(got) > 0 && got[0].From < wait.To:
		case t.mayMiss(m, r.Group, r.Via, wait.To), t.allowFault(faultDelay, wait):
		case t.allowDuring(wait, t.Name, openTransaction, newPartition, seek):
		case slices.ContainsFunc(t.Consumers, func(o *Consumer) bool {
			return o.Topic == t.Name && o.Group == r.Group && past.overlaps(o.Span) &&
				(t.allow(busyConsumer, o.Slow) || t.allowHindered(o.Client, t.Name, o.Span))
		}):
		case r.Role == Worker && t.allowFault(lostLease, past):
		case r.Role == Worker && t.allow(removal, t.mayExpireBy(m, wait.To+propagation) || t.changed(m, Cancelled) != nil):
		case slices.ContainsFunc(all, func(d received) bool {
			running := r.Role == Worker && d.overlaps(Span{from - 3*time.Second, wait.To})
			retrying := t.Ordered && d.Key == m.Key && d.From < wait.To && t.around(d.Span, d.RetryAt).To > wait.From
			blocked := d.Message == m.ID || t.Ordered && d.Key == m.Key
			leased := blocked && d.Unsettled > 0 && d.From < wait.To && t.leaseEnd(d, all)+RetryDelay > wait.From
			return t.allow(busyConsumer, running || retrying) || t.allow(lostLease, leased)
		}):
		default:
			t.report("stalled", "%v did not get %v by %v", r, m, wait.To)
		}
	}
}

// leaseEnd returns the latest end of a lease that its worker has failed to settle. A new leader cannot know how much of a
// lease has passed, so it grants the full length again. The job's next delivery shows that the lease has ended.
func (t *topicChecker) leaseEnd(d received, all []received) time.Duration {
	end := d.From + d.Unsettled
	for _, e := range t.Events {
		newLeader := e.Kind == LeaderLeft && e.Target == t.Name || slices.Contains([]Kind{Down, Partition, Fault}, e.Kind)
		if newLeader && e.From < end {
			end = max(end, t.settled(min(e.To, t.End))+d.Unsettled)
		}
	}
	for _, next := range all {
		if next.Message == d.Message && next.From > d.To {
			end = min(end, next.From)
		}
	}
	return end
}

// checkSeeks checks the last seek of a subscription to either end of the log.
func (t *topicChecker) checkSeeks(r *Consumer) {
	var last *Event
	for _, e := range t.events(t.Name, Replayed, Skipped, Unsubscribed) {
		if e.Group == r.Group && (last == nil || e.To > last.To) {
			last = e
		}
	}
	if last == nil || last.Sure.From == 0 || r.From < last.To || last.From < t.born ||
		slices.ContainsFunc(t.events(t.Name, Replayed, Skipped, Unsubscribed), func(e *Event) bool { return e != last && e.overlaps(last.Span) }) {
		return
	}
	all := t.deliveries(inGroup(r.Group))
	for _, m := range t.accepted() {
		again := slices.ContainsFunc(only(m, all), func(d received) bool { return d.To > last.From })
		unwanted := last.Kind == Skipped && t.has(r, m)
		missing := last.Kind == Replayed && r.Final && r.Role == Subscriber && !again
		switch {
		case t.visible(m) > last.From || !unwanted && !missing:
		case missing && t.allow(removal, t.mayBeRemoved(m, t.End)), t.allowDuring(last.Span, t.Name, openTransaction, newPartition):
		case unwanted:
			t.report("skipped-but-delivered", "%v got %v after a seek to the end at %v", r, m, last.Span)
		default:
			t.report("pending-delivery", "%v did not get %v after a seek to the start at %v", r, m, last.Span)
		}
	}
}

// mayMiss reports whether a subscription need not get a message by a time. It counts the allowance for that.
func (t *topicChecker) mayMiss(m *Message, group string, via Protocol, by time.Duration) bool {
	switch {
	case m.Key == Object, m.To >= t.End, t.allow(deferredWrite, t.visible(m) >= t.End), t.allow(seek, t.wasMoved(m, group, Skipped)):
		return true
	case m.Resent && group != Work && via != Kafka: // It is only for the queue in which it has failed, and for readers of the log.
		return true
	case via == Kafka && t.allow(oldOffsets, t.mayHaveOldOffsets(group)):
		return true
	case t.Compacted:
		return t.allow(compaction, !t.stable(m, always))
	case via == Native && t.subscribed(group, m):
		return t.allow(removal, t.mayBeTrimmed(m, by)) // Queue retention waits for the subscription.
	}
	return t.allow(removal, t.mayBeRemoved(m, by))
}

// mayHaveOldOffsets reports whether a member of a Kafka group was running when the topic was re-created. It commits by
// name, so it can give the new topic an offset of the old one, as in Kafka. An empty group stands for any.
func (t *topicChecker) mayHaveOldOffsets(group string) bool {
	return slices.ContainsFunc(t.Consumers, func(r *Consumer) bool {
		return r.Topic == t.Name && r.Via == Kafka && r.Group != "" && (group == "" || r.Group == group) && t.during(r.Span, t.Name, Recreated)
	})
}

// subscribed reports whether a subscription existed when a message was sent, and ever since.
func (t *topicChecker) subscribed(group string, m *Message) bool {
	return !t.everMoved(group, Unsubscribed) && slices.ContainsFunc(t.consumers, func(r *Consumer) bool {
		return r.Group == group && r.Opened > 0 && r.Opened < m.From && t.Calm(Span{r.From, r.Opened + propagation})
	})
}

// Established reports whether a consumer has certainly created a subscription on all partitions that the topic then had.
func (h *History) Established(topic, group string) bool {
	return slices.ContainsFunc(h.Consumers, func(r *Consumer) bool {
		start := Span{r.From, r.Opened + propagation}
		hasRun := r.Opened > 0 && start.To < r.To && r.To < Never
		return r.Topic == topic && r.Group == group && hasRun && h.Undisturbed(r.Client, topic, start) && !h.during(start, topic, Grown)
	})
}

// wasMoved reports whether the operator has done something to a subscription that may affect a message.
func (t *topicChecker) wasMoved(m *Message, group string, kinds ...Kind) bool {
	return t.movedDuring(Span{m.From, Never}, group, kinds...)
}

func (t *topicChecker) movedDuring(s Span, group string, kinds ...Kind) bool {
	return slices.ContainsFunc(t.events(t.Name, kinds...), func(e *Event) bool { return e.Group == group && s.overlaps(e.Span) })
}

func (t *topicChecker) everMoved(group string, kinds ...Kind) bool {
	return t.movedDuring(always, group, kinds...)
}
