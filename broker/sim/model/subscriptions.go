package model

import "slices"

// checkSubscriptions checks the exclusive subscriptions and the Kafka groups of a topic.
func (t *topicChecker) checkSubscriptions() {
	var checked []string
	for _, r := range t.consumers {
		if r.Role == Subscriber && r.Final && !slices.Contains(checked, r.Group) {
			checked = append(checked, r.Group)
			t.checkSubscription(r.Group, r.Via)
		}
	}
}

func (t *topicChecker) checkSubscription(group string, via Protocol) {
	all := t.deliveries(inGroup(group))
	seen, committed, highest := map[int]bool{}, map[int]*Delivery{}, map[int]int64{}
	for _, d := range all {
		m := t.message(d.Delivery)
		if m == nil || d.by.From < t.born {
			seen[d.Message] = true
			continue
		}
		moved := t.moved(m, group, Replayed, Unsubscribed)
		if earlier := committed[m.ID]; earlier != nil && earlier.Committed < d.by.From && !moved {
			t.report("redelivered", "%v got %v, which was committed at %v", d.by, m, earlier.Committed)
		}
		if !seen[m.ID] && d.Place.Offset < highest[d.Place.Partition] && !moved {
			t.report("reordered", "%v first got %v after offset %d", d.by, m, highest[d.Place.Partition])
		}
		seen[m.ID], highest[d.Place.Partition] = true, max(d.Place.Offset, highest[d.Place.Partition])
		if d.Committed > 0 && committed[m.ID] == nil {
			committed[m.ID] = d.Delivery
		}
	}
	for _, m := range t.accepted() {
		if !seen[m.ID] && !m.Delete && !t.mayMiss(m, group, via) {
			t.report("pending-delivery", "the %s subscription %s never got %v", via, group, m)
		}
	}
}

// mayMiss reports whether a subscription need not get a message.
func (t *topicChecker) mayMiss(m *Message, group string, via Protocol) bool {
	switch {
	case t.visible(m) >= t.End || m.Key == Object || t.moved(m, group, Skipped):
		return true
	case t.Compacted:
		return !t.stable(m, always)
	case via == Native && t.subscribed(group, m):
		return t.mayBeDropped(m, t.End) // Queue retention waits for the subscription.
	}
	return t.mayBeRemoved(m, t.End)
}

// subscribed reports whether a subscription existed when a message was sent, and ever since.
func (t *topicChecker) subscribed(group string, m *Message) bool {
	return !t.happened(group, Unsubscribed) && slices.ContainsFunc(t.consumers, func(r *Consumer) bool {
		return r.Group == group && r.Opened > 0 && r.Opened < m.From && t.Calm(Span{r.From, r.Opened + propagation})
	})
}

// moved reports whether the operator has done something to a subscription that may affect a message.
func (t *topicChecker) moved(m *Message, group string, kinds ...Kind) bool {
	return slices.ContainsFunc(t.events(t.Name, kinds...), func(e *Event) bool { return e.Group == group && m.From < e.To })
}

func (t *topicChecker) happened(group string, kinds ...Kind) bool {
	return t.moved(&Message{}, group, kinds...)
}
