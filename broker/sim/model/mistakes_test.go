package model

import (
	"testing"
	"time"
)

func TestRulesOfMistakes(t *testing.T) {
	check(t, []rule{
		{name: "mistake-accepted", tell: func(s *story, bad bool) { s.Mistakes = []Mistake{{Impossible: true, Accepted: bad}} }},
		{name: "mistake-creates", tell: func(s *story, bad bool) {
			s.Mistakes, s.Inventory.Names = []Mistake{{Impossible: true, Mistyped: "acm"}}, []string{choose(bad, "acm", "acme")}
		}},
		{name: "mistake-repeats-job", tell: func(s *story, bad bool) {
			before, m := s.tick(), s.send(Message{})
			s.consume(Worker, Work, m)
			s.Mistakes = []Mistake{{Span: choose(bad, s.tick(), before), Topic: m.Topic, Mistyped: "wor", Jobs: []int{m.ID}}}
		}},
		{name: "settings-changed", Settings: Settings{Partitions: 2}, tell: func(s *story, bad bool) {
			s.Inventory.Settings = map[string]Settings{"acme.t": {Partitions: choose(bad, 3, 2)}}
		}},
		{name: "dead-letters-removed", tell: func(s *story, bad bool) {
			s.event(Event{Kind: DeadLettersAdded, Target: "acme.t"}, 0)
			s.event(Event{Kind: choose(bad, Replayed, Unsubscribed), Target: "acme.t", Group: Work}, 0)
			s.Inventory = Inventory{Settings: map[string]Settings{"acme.t": {}}, OtherDeadLetters: []string{"acme.t"}}
		}},
	})
}

func TestRulesOfBackups(t *testing.T) {
	check(t, []rule{
		{name: "backup-stops", tell: func(s *story, bad bool) {
			s.event(Event{Kind: Down}, time.Minute)
			s.event(Event{Kind: choose(bad, Rebalanced, Down)}, time.Minute)
			s.Backups = []Backup{{At: s.send(Message{}).To + 2*resumption}}
		}},
		{name: "unarchived", tell: func(s *story, bad bool) {
			s.event(Event{Kind: choose(bad, Rebalanced, StoreFault)}, time.Minute)
			s.Unarchived = []Unarchived{{Span: Span{s.now, s.now}}}
		}},
		{name: "copies-share-offset", tell: func(s *story, bad bool) {
			s.drill(0).Probes = []*Message{{Topic: "acme.t", Place: &Place{Offset: 7}}}
			s.drill(0).Probes = []*Message{{Topic: "acme.t", Place: &Place{Offset: choose[int64](bad, 7, 8)}}}
		}},
		{name: "time-not-reached", tell: func(s *story, bad bool) {
			m := s.send(Message{})
			s.event(Event{Kind: StoreFault}, time.Minute)
			s.now += maxLoss
			s.drill(m.From).Named = bad
		}},
	})
}
