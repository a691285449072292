package model

import (
	"slices"
	"time"
)

// checkSchedules checks that the brokers refuse a delivery time that they cannot honour, whatever the protocol.
func (t *topicChecker) checkSchedules() {
	for _, m := range t.accepted() {
		switch {
		case m.BadSchedule:
			t.report("schedule-ignored", "%v was accepted, although its delivery time is malformed", m)
		case m.Due > 0 && t.outlastsRetention(m):
			t.report("scheduled-beyond-retention", "%v was accepted, although retention may remove it before %v", m, m.Due)
		}
		t.checkKeptUntilDue(m)
		for _, e := range t.changed(m, Rescheduled) {
			due, wrong := time.Duration(e.Value), t.stampError(e.To)+propagation
			keeps := func(s Settings) bool { return s.Retention == 0 || due-m.To-wrong < s.Retention }
			if e.Sure.From > 0 && due > e.To+wrong && !t.ever(e.Span, keeps) {
				t.report("scheduled-beyond-retention", "%v was postponed to %v, although retention may remove it before then", m, due)
			}
		}
	}
}

// checkKeptUntilDue checks that retention by age ends no job before it is due, even if it is shortened.
func (t *topicChecker) checkKeptUntilDue(m *Message) {
	if m.Due == 0 || m.Place == nil || t.changed(m, Rescheduled) != nil || t.clocksDiffer() {
		return
	}
	for _, r := range t.receiptsOf(m, *m.Place) {
		life := Span{m.From, r.Time + clockError}
		otherwise := t.mayExpireBy(m, life.To) || t.during(life, t.Name, Purged) || t.ever(life, func(s Settings) bool { return s.Limit > 0 })
		if r.Outcome == "expired" && r.Forwarded == 0 && life.To < m.Due && !otherwise && !t.InDoubt(Span{m.From, t.End}) {
			t.report("removed-before-due", "%v has expired at %v, but it is due at %v", m, r.Time, m.Due)
		}
	}
}

// awaitsScheduledJob reports whether a message may have been kept during a span by a job, at or before it, whose delay
// outlasts a shortened retention. That retention counts from the job's delivery time.
func (t *topicChecker) awaitsScheduledJob(m *Message, s Span) bool {
	return slices.ContainsFunc(t.messages, func(job *Message) bool {
		if job.Due == 0 && t.changed(job, Rescheduled) == nil || job != m && (t.precedes(m, job) || t.inDifferentPartitions(m, job)) {
			return false
		}
		due := slices.Max(t.dueTimes(job, 0)) + t.stampError(s.To) + propagation
		return t.ever(Span{job.From, s.To}, func(set Settings) bool {
			return set.Retention > 0 && due-job.From >= set.Retention && s.From < due+set.Retention
		})
	})
}

// outlastsRetention reports whether a message's delay exceeded the retention in all settings that a broker may have applied.
func (t *topicChecker) outlastsRetention(m *Message) bool {
	delay := t.due(m).From - m.To - t.stampError(m.To)
	return !t.ever(m.Span, func(s Settings) bool { return s.Retention == 0 || delay < s.Retention+propagation })
}

// CancelKey records a call that has cancelled the waiting jobs of a key in Work. If it is complete, no worker held one,
// so it has certainly cancelled those that were published before it, and had no reason to be due or to have ended.
func (h *History) CancelKey(topic, tenant, key string, call Span, complete bool) {
	for _, m := range h.Messages {
		if m.Topic != topic || m.Key != key {
			continue
		}
		e := &Event{Kind: Cancelled, Target: topic, Group: tenant, Message: m.ID, Span: call}
		untouched := !slices.ContainsFunc(h.Events, func(e *Event) bool { return e.Message == m.ID })
		waiting := m.Outcome == Accepted && m.To < call.From && h.due(m).From > call.To && untouched
		if complete && waiting && h.Calm(call) && !h.during(Span{m.From, call.To}, topic, Skipped, Purged, Open) {
			e.Sure = Span{call.To, Never}
		}
		h.Events = append(h.Events, e)
	}
}

// withdrawn reports whether a message was cancelled for all subscribers before it was due.
func (t *topicChecker) withdrawn(m *Message) bool {
	return m.Due > 0 && slices.ContainsFunc(t.changed(m, Cancelled), func(e *Event) bool {
		return e.Everywhere && e.Sure.From > 0 && e.Sure.From < t.due(m).From
	})
}

func (t *topicChecker) mayBeWithdrawn(m *Message) bool {
	return slices.ContainsFunc(t.changed(m, Cancelled), func(e *Event) bool { return e.Everywhere })
}

// checkAudience checks that a queue other than Work gets neither a withdrawn job nor one that was resent to Work.
func (t *topicChecker) checkAudience(m *Message, d received) {
	switch {
	case d.by.Group == Work:
	case t.withdrawn(m):
		t.report("cancelled-but-delivered", "%v got %v at %v", d.by, m, d.From)
	case m.Resent:
		t.report("resent-to-another-queue", "%v got %v, which had failed only in %s", d.by, m, Work)
	}
}
