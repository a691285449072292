package model

import (
	"slices"
	"time"
)

// doubt is the period whose effects a forced promotion may have lost: from the safe time until the old site stopped.
type doubt struct {
	Span
	began time.Duration // see Restore.Began
}

type doubts []doubt

// doubtsOf leaves out the time in which only the new site can have answered.
func (h *History) doubtsOf(r *Restore) doubts {
	whole, away := Span{min(h.safe(r), r.Fenced), r.Fenced}, r.Unreachable
	for _, o := range r.Outdated {
		whole.From = min(whole.From, o.Since)
	}
	if away.To == 0 || whole.To < away.To {
		return doubts{{whole, r.Began}}
	}
	return doubts{{Span{min(whole.From, away.From), away.From}, r.Began}, {Span{away.To, whole.To}, max(r.Began, away.To)}}
}

func (h *History) doubts() (all doubts) {
	for _, r := range h.Restores {
		if !r.Drill {
			all = append(all, h.doubtsOf(r)...)
		}
	}
	return all
}

func (all doubts) cover(s Span) bool {
	return slices.ContainsFunc(all, func(d doubt) bool { return d.overlaps(s) })
}

// split reports whether two sites may have served during a span.
func (all doubts) split(s Span) bool {
	return slices.ContainsFunc(all, func(d doubt) bool { return d.began < d.To && s.overlaps(Span{d.began, d.To}) })
}

// InDoubt reports whether a forced promotion may have lost what happened during a span.
func (h *History) InDoubt(s Span) bool { return h.doubts().cover(s) }

// MayBeLost reports whether a device has subscribed in such a period.
func (h *History) MayBeLost(s *DeviceSubscription) bool {
	return h.InDoubt(Span{s.From - propagation, s.From})
}

// mayComeBack reports whether one recovery may have lost a message, and a later one may have returned by a time to a
// moment before that loss. It may then follow messages with higher offsets, but only those that the later one has lost.
func (h *History) mayComeBack(m *Message, by time.Duration, higher ...*Message) bool {
	return slices.ContainsFunc(h.Restores, func(first *Restore) bool {
		return !first.Drill && h.doubtsOf(first).cover(m.Span) && slices.ContainsFunc(h.Restores, func(next *Restore) bool {
			restoresIt := !next.Drill && first.Began < next.Began && next.Began < by && m.From <= next.Cut && next.Cut < first.Began
			survives := func(o *Message) bool { return o.To < next.Cut || o.From > next.Fenced }
			return restoresIt && !slices.ContainsFunc(higher, survives)
		})
	})
}

// mayUseOldSite reports whether the old site may have made a delivery while other members of the subscription already
// read from the new one. Only a lease prevents that. A single consumer must never go back.
func (h *History) mayUseOldSite(d received, earlier []received) bool {
	return h.Lease == 0 && d.inDoubt && h.doubts().split(Span{d.by.From, d.From}) && !slices.ContainsFunc(earlier, func(e received) bool {
		return e.by == d.by && e.Place.Partition == d.Place.Partition && e.Place.Offset > d.Place.Offset
	})
}

// mayMissCommit reports whether one member of a subscription may have committed on the new site what the old site then
// delivered to another. Only a lease prevents that.
func (h *History) mayMissCommit(m *Message, commit, d received, earlier []received) bool {
	return h.Lease == 0 && commit.by != d.by && slices.ContainsFunc(h.Restores, func(r *Restore) bool {
		away, all := r.Unreachable, h.doubtsOf(r)
		oldSiteHasIt := m.From < away.From || all.cover(m.Span)
		// A native client never returns from the new site.
		hasLeft := d.by.Via == Native && d.by.From > away.From && slices.ContainsFunc(earlier, func(e received) bool {
			return e.by == d.by && e.From < away.To
		})
		return !r.Drill && commit.Committed > r.Began && all.split(Span{d.by.From, d.From}) && oldSiteHasIt && !hasLeft
	})
}

// mayBeOnTwoSites reports whether only the old site may have stored one message, and only the new site another. No log
// then has both messages, so they have no order. Only a lease prevents that.
func (h *History) mayBeOnTwoSites(lost, other *Message) bool {
	return h.Lease == 0 && lost.Outcome == Unknown && slices.ContainsFunc(h.Restores, func(r *Restore) bool {
		return !r.Drill && h.doubtsOf(r).split(lost.Span) && other.To > r.Began
	}) && !h.doubts().survivors(h)[lost.ID]
}

// surviving returns the history to which all ordinary rules apply. It differs only in the periods of doubt, where it
// makes answers uncertain. This file and the uses of LostTail and twoSites are all that a forced promotion may do to a client.
func (h *History) surviving() *History {
	all := h.doubts()
	if len(all) == 0 {
		return h
	}
	s := *h
	s.Topics, s.Events = all.configuration(h)
	s.Messages, s.Consumers = all.messages(h), all.consumers(h)
	s.Subscriptions = slices.DeleteFunc(slices.Clone(h.Subscriptions), h.MayBeLost)
	return &s
}

// mayBeGrantedTwice reports whether each of two sites may have granted a lock, which only a lease prevents. The tokens
// differ even so; see checkReuse.
func (h *History) mayBeGrantedTwice(hold *Hold) bool {
	return h.Lease == 0 && h.doubts().split(hold.Span)
}

func clones[T any](originals []*T) (all []*T) {
	for _, o := range originals {
		all = append(all, new(*o))
	}
	return all
}

// configuration treats each change that is in doubt like one that was never answered.
func (all doubts) configuration(h *History) ([]*Topic, []*Event) {
	topics, events := clones(h.Topics), clones(h.Events)
	for _, e := range events {
		switch {
		case e.Kind == Down || !all.cover(Span{e.From, max(e.To, e.Sure.From)}):
		case h.outlastsDoubt(e):
		case e.Kind == Recreated || e.Kind == Switched:
			e.To = Never
		default:
			e.Sure = Span{}
		}
	}
	for _, t := range topics {
		t.Settings = slices.Clone(t.Settings)
		for i, s := range t.Settings {
			if all.cover(s.Span) && i == 0 {
				events = append(events, &Event{Kind: Recreated, Target: t.Name, Span: Span{s.From, Never}})
			} else if all.cover(s.Span) {
				t.Settings[i].To = Never
			}
		}
	}
	for _, d := range all {
		events = append(events, &Event{Kind: Fault, Span: d.Span})
	}
	return topics, events
}

// survivors returns the messages that a reader has seen beyond doubt.
func (all doubts) survivors(h *History) map[int]bool {
	readers, seen := slices.Clone(h.Consumers), map[int]bool{}
	for _, r := range h.Restores {
		if !r.Drill {
			readers = append(readers, r.Scans...)
		}
	}
	for _, r := range readers {
		for _, d := range r.Deliveries {
			seen[d.Message] = seen[d.Message] || !all.cover(Span{r.From, d.From})
		}
	}
	return seen
}

// messages makes the outcome of a write in doubt unknown, unless the write has survived.
func (all doubts) messages(h *History) []*Message {
	messages, survived := clones(h.Messages), all.survivors(h)
	for _, m := range messages {
		if m.Expected != 0 && h.learned(m, all.cover) { // The read on which its condition rests is no longer in the history.
			if m.Conditional = false; m.Outcome == Rejected {
				m.Outcome = Refused
			}
		}
		if m.InSession && all.cover(Span{m.From, m.Expiry.To}) { // The end of its session may be lost.
			m.Expiry.To = max(m.Expiry.To, all[len(all)-1].To)
		}
		switch {
		case !all.cover(m.Span):
		case m.Outcome == Accepted && m.Committing > 0 && !all.cover(Span{m.Committing, m.To}): // The new site has committed it.
		case m.Will: // Its registration or its withdrawal may be lost.
			m.Outcome, m.Owed = Unknown, m.Owed && !all.cover(Span{m.From, h.settled(m.From)})
		case m.Outcome == Rejected: // The value that made its condition fail may be lost.
			m.Outcome = Refused
		case m.Outcome == Accepted && h.allow(LostTail, !survived[m.ID] || m.Repeated):
			m.Outcome, m.Place, m.Revision = Unknown, nil, 0
		}
	}
	return messages
}

// learned reports whether a read in one of some spans has returned the revision that a write expects.
func (h *History) learned(m *Message, in func(Span) bool) bool {
	return slices.ContainsFunc(h.Consumers, func(r *Consumer) bool {
		got := r.latest(m.Key)
		return r.Role == Getter && r.Topic == m.Topic && got != nil && got.Revision == m.Expected && in(r.Span)
	})
}

// consumers lets reads in doubt see either timeline, and forgets the acknowledgements in doubt.
func (all doubts) consumers(h *History) []*Consumer {
	c, last := newChecker(h), map[int]int64{} // the highest offset of each message
	for _, r := range h.Consumers {
		for _, d := range r.Deliveries {
			if m := c.message(d); m != nil && d.Place != nil {
				if last[m.ID] = max(last[m.ID], d.Place.Offset); m.Place != nil {
					last[m.ID] = max(last[m.ID], m.Place.Offset)
				}
			}
		}
	}
	consumers := clones(h.Consumers)
	for _, r := range consumers {
		if r.Role == Watcher && all.split(Span{r.To - watchDelay, r.To}) || r.Role != Watcher && all.cover(r.Span) {
			r.Complete = false
		}
		r.Deliveries = clones(r.Deliveries)
		for _, d := range r.Deliveries {
			if d.Committed > 0 && all.cover(Span{d.From, d.Committed}) {
				d.Committed = 0
			}
			if d.QoS == 2 && all.cover(Span{d.From, h.settled(d.From)}) {
				d.QoS = 1
			}
			m := c.message(d)
			d.inDoubt = m != nil && all.cover(Span{r.From, d.From}) && all.cover(Span{m.From, c.topic(m.Topic).applied(m)})
		}
		// If the new site has stored or refused a repetition of a lost write, the first attempt no longer counts.
		r.Deliveries = slices.DeleteFunc(r.Deliveries, func(d *Delivery) bool {
			m := c.message(d)
			return d.inDoubt && (d.Place != nil && d.Place.Offset < last[m.ID] || (m.Outcome == Refused || m.Outcome == Rejected) &&
				slices.ContainsFunc(all, func(in doubt) bool { return in.overlaps(m.Span) && m.To > in.began }))
		})
	}
	return consumers
}
