package model

import (
	"strings"
	"testing"

	"github.com/stretchr/testify/require"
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
		{name: "key-overlap", topic: ordered, tell: func(s *story, bad bool) {
			r := s.consume(Worker, Work, s.send(Message{}), s.send(Message{}))
			r.Deliveries[0].To = choose(bad, r.To, r.Deliveries[0].To)
		}},
	})
}

// Only a growth that no ordered queue could have prevented is the known defect.
func TestAGrowthIsNamedOnlyIfItPrecedesTheQueue(t *testing.T) {
	for _, hadQueue := range []bool{false, true} {
		s := newStory(Topic{Policy: Policy{Ordered: true}}, Settings{})
		if hadQueue {
			s.consume(Worker, Work)
		}
		a, b := s.send(Message{}), s.send(Message{})
		s.event(Event{Kind: Grown, Target: "acme.t", Value: 1}, 0)
		b.Place = &Place{Partition: 1}
		s.consume(Worker, Work, b, a)
		require.Equal(t, !hadQueue, strings.HasSuffix(Check(&s.History)[0].Detail, "[partitions added before the queue]"))
	}
}
