package model

import (
	"testing"
	"time"
)

func TestRulesOfSchedules(t *testing.T) {
	check(t, []rule{
		{name: "schedule-ignored", tell: func(s *story, bad bool) {
			s.send(Message{BadSchedule: true}).Outcome = choose(bad, Accepted, Refused)
		}},
		{name: "scheduled-beyond-retention", Settings: Settings{Retention: time.Minute}, tell: func(s *story, bad bool) {
			s.send(Message{Due: choose(bad, time.Hour, time.Minute)})
		}},
		{name: "removed-before-due", tell: func(s *story, bad bool) {
			m := s.send(Message{Due: time.Hour, WantsReceipt: true, Expires: choose(bad, 0, time.Second)})
			s.now += time.Minute
			s.Receipts = []Receipt{{Topic: "acme.t", Group: Work, Outcome: "expired", Place: *m.Place, Time: s.now}}
		}},
		{name: "early", tell: func(s *story, bad bool) { // A publisher's wrong clock does not affect a delay.
			s.event(Event{Kind: AppClockWrong, Value: int64(time.Hour)}, time.Second)
			s.consume(Worker, Work, s.send(Message{Due: time.Minute, Relative: bad}))
		}},
		{name: "cancelled-but-delivered", tell: func(s *story, bad bool) {
			m := s.send(Message{Due: time.Minute})
			s.event(Event{Kind: Filtered, Target: "acme.t", Group: "acme1/"}, 0)
			s.event(Event{Kind: Cancelled, Target: "acme.t", Message: m.ID, Everywhere: bad}, 0)
			s.now += time.Minute
			s.consume(Device, "", m)
		}},
		{name: "resent-to-another-queue", tell: func(s *story, bad bool) { s.consume(Worker, "mail", s.send(Message{Resent: bad})) }},
	})
}
