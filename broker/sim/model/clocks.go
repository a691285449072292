package model

import "time"

// Events of wall clocks. They are not faults, and a client's clock affects only the times in its records.
const (
	ClockWrong      Kind = "clock wrong"                   // by Value nanoseconds, in either direction, beside its skew
	AppClockWrong   Kind = "clock of an application wrong" // likewise
	TimeServerWrong Kind = "time server wrong"             // during a ClockWrong that the native clients share
	ColdStart       Kind = "cold start"                    // of a broker that may have found no other running
)

const (
	// Whatever the clocks do, a time to live is right to within clockSlack and one part in clockShare.
	clockSlack, clockShare = time.Second, 100
	// retentionSlack is the same bound for the records of a log.
	retentionSlack = 10 * time.Second
)

// MayBeCut reports whether running brokers may have been unable to reach each other at a time.
func (h *History) MayBeCut(at time.Duration) bool { return h.disturbed(Span{at, at}, Partition, Fault) }

func (h *History) clocksDiffer() bool { return h.Skew > 0 || len(h.events("", ClockWrong)) > 0 }

// stampError returns by how much a timestamp that was given by a time may differ from a broker's clock, or from another.
func (h *History) stampError(by time.Duration) time.Duration {
	sum := 2 * h.Skew
	for _, e := range h.events("", ClockWrong, AppClockWrong) {
		if e.From <= by {
			sum += time.Duration(e.Value)
		}
	}
	return sum
}

// coldStartError returns by how much a cold start in a span may have moved the time. Only wall clocks can tell how long
// all brokers were down, so their errors count then: those of that start, and those of any start before it.
func (h *History) coldStartError(s Span) (sum time.Duration) {
	starts := h.events("", ColdStart)
	restarted := false
	for _, start := range starts {
		restarted = restarted || s.overlaps(Span{start.From, h.settled(start.To)})
	}
	if !restarted {
		return 0
	}
	for _, e := range h.events("", ClockWrong) {
		for _, start := range starts {
			if start.From <= s.To && e.overlaps(Span{start.From, h.settled(start.To)}) {
				sum += time.Duration(e.Value)
				break
			}
		}
	}
	return sum + 2*h.Skew
}

// elapsed widens the span in which a time to live ends by the bound for wrong clocks, given when it may have begun.
func (h *History) elapsed(began time.Duration, end Span) Span {
	if !h.clocksDiffer() || end.From >= Never {
		return end
	}
	bound := func(at time.Duration) time.Duration {
		return clockSlack + (at-began)/clockShare + h.coldStartError(Span{began, at + clockSlack})
	}
	from := max(began, end.From-bound(end.From))
	if end.To >= Never {
		return Span{from, end.To}
	}
	return Span{from, end.To + bound(end.To)}
}

// around returns the span in which the brokers may reach a time that a client gave them during a call. The time 0 stands
// for none.
func (h *History) around(call Span, at time.Duration) Span {
	if at == 0 || !h.clocksDiffer() {
		return Span{at, at}
	}
	e := h.elapsed(call.From, Span{at, at})
	return Span{e.From - 2*h.Skew, e.To + 2*h.Skew}
}

// aroundPublished is around for a time in a record, which is as wrong as its publisher's clock alone, unless it is a
// delay. If only the brokers' clocks have stepped, the record's timestamp tells them so, unless the step is short beside
// the time in transit. Without a timestamp, they cannot know whose clock is wrong.
func (h *History) aroundPublished(m *Message, at time.Duration) Span {
	s, doubt := h.around(m.Span, at), time.Duration(0)
	if at > 0 && m.Relative && m.Via == Kafka { // The broker counts the delay from when it gets the record.
		s.To += min(m.To, h.End) - m.From + time.Millisecond
	}
	switch {
	case at == 0:
	case !m.Relative && h.wrongDuring(m.Span, AppClockWrong), h.leftTimeServer(m.Span),
		h.wrongDuring(m.Span, ClockWrong) && (m.Unstamped || !m.Relative && h.lostSteadyTime(m.To)):
		doubt = h.stampError(m.To)
	case h.wrongDuring(m.Span, ClockWrong):
		doubt = 2 * (2*h.Skew + clockSlack + min(m.To, h.End) - m.From)
	}
	return Span{s.From - doubt, s.To + doubt}
}

// aroundRescheduled is around for a new delivery time. Unless it is a delay, only the brokers' clocks can interpret it.
func (h *History) aroundRescheduled(e *Event) Span {
	s := h.around(e.Span, time.Duration(e.Value))
	if e.Relative || !h.wrongDuring(e.Span, ClockWrong) {
		return s
	}
	return Span{s.From - h.stampError(e.To), s.To + h.stampError(e.To)}
}

// leftTimeServer reports whether a further step may have set the brokers apart from clients that follow a wrong time server.
func (h *History) leftTimeServer(s Span) bool {
	return h.steps(s, TimeServerWrong) > 0 && h.steps(s, ClockWrong) > h.steps(s, TimeServerWrong)
}

// lostSteadyTime reports whether a cold start may have set the steady clock to a wrong wall clock by a time. A right
// timestamp then agrees with neither of the brokers' clocks while the wall clocks are wrong again.
func (h *History) lostSteadyTime(by time.Duration) bool {
	return h.coldStartError(Span{0, by}) > 2*h.Skew
}

// wrongDuring reports whether a clock may have been wrong in a span, as far as the brokers knew.
func (h *History) wrongDuring(s Span, kind Kind) bool { return h.steps(s, kind) > 0 }

func (h *History) steps(s Span, kind Kind) (n int) {
	for _, e := range h.events("", kind) {
		if s.overlaps(Span{e.From, e.To + propagation}) {
			n++
		}
	}
	return n
}

// due and expires return the spans in which a message becomes due as it was published, and in which it expires.
func (h *History) due(m *Message) Span     { return h.aroundPublished(m, m.Due) }
func (h *History) expires(m *Message) Span { return h.aroundPublished(m, m.Expires) }

// mayExpireBy reports whether a message may have expired before a time.
func (h *History) mayExpireBy(m *Message, by time.Duration) bool {
	return m.Expires > 0 && h.expires(m).From < by
}

// ageError returns by how much the brokers may be wrong about the age of a log's record that has lived through a span.
func (h *History) ageError(life Span) time.Duration {
	if !h.clocksDiffer() {
		return 0
	}
	return retentionSlack + h.coldStartError(life)
}
