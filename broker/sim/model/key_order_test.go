package model

import (
	"testing"
	"time"
)

func TestRulesOfKeyOrder(t *testing.T) {
	ordered := Topic{Policy: Policy{Ordered: true}}
	check(t, []rule{
		{name: "reordered", topic: ordered, tell: func(s *story, bad bool) {
			a, b := s.send(Message{}), s.send(Message{})
			s.event(Event{Kind: Grown, Target: "acme.t", Value: 1}, 0)
			b.Place = &Place{Partition: 1}
			s.consume(Worker, Work, choose(bad, b, a), choose(bad, a, b))
		}},
		{name: "reordered", topic: ordered, tell: func(s *story, bad bool) { // A fault may repeat a job, but no retry is overtaken.
			a, b := s.send(Message{}), s.send(Message{})
			s.consume(Worker, Work, a).Deliveries[0].Verdict = choose(bad, Failed, Done)
			s.event(Event{Kind: Down}, 0)
			s.consume(Worker, Work, b, a)
		}},
		{name: "reordered", topic: ordered, tell: func(s *story, bad bool) { // Only the queue that was refused has no order.
			a, b := s.send(Message{}), s.send(Message{})
			s.event(Event{Kind: Grown, Target: "acme.t", Value: 1}, 0)
			s.event(Event{Kind: Unordered, Target: "acme.t", Group: choose(bad, "mail", Work)}, time.Minute)
			s.consume(Worker, Work, b, a)
		}},
		{name: "reordered", topic: ordered, tell: func(s *story, bad bool) { // Only a retry can have started without order.
			a, b := s.send(Message{}), s.send(Message{})
			s.event(Event{Kind: Grown, Target: "acme.t", Value: 1}, 0)
			s.event(Event{Kind: Unordered, Target: "acme.t", Group: Work}, time.Millisecond)
			s.now += 10 * time.Minute
			s.consume(Worker, Work, b, a).Deliveries[0].Attempt = choose(bad, 1, 2)
		}},
		{name: "order-refused", topic: ordered, tell: func(s *story, bad bool) {
			s.send(Message{})
			s.event(Event{Kind: choose(bad, LeaderLeft, Grown), Target: "acme.t", Value: 1}, 0)
			s.event(Event{Kind: Unordered, Target: "acme.t", Group: Work}, 0)
		}},
		{name: "order-refused", topic: ordered, tell: func(s *story, bad bool) {
			s.Kafka = true
			s.event(Event{Kind: Grown, Target: "acme.t", Value: 1}, 0)
			s.now += choose(bad, 10*time.Minute, time.Minute)
			s.event(Event{Kind: Unordered, Target: "acme.t", Group: Work}, 0)
		}},
		{name: "key-overlap", topic: ordered, tell: func(s *story, bad bool) {
			r := s.consume(Worker, Work, s.send(Message{}), s.send(Message{}))
			r.Deliveries[0].To = choose(bad, r.To, r.Deliveries[0].To)
		}},
	})
}
