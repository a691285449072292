package model

import (
	"testing"
	"time"
)

func TestRuleOfErasure(t *testing.T) {
	check(t, []rule{
		{name: "not-erased", topic: Topic{Compacted: true}, tell: func(s *story, bad bool) {
			m := s.send(Message{})
			s.send(Message{Delete: true})
			s.now += ErasureTime(0) + choose(bad, time.Second, -time.Second)
			s.Copies = []Copy{{Message: m.ID, At: s.now}}
		}},
	})
}
