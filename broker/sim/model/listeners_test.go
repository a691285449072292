package model

import "testing"

func TestRuleOfListeners(t *testing.T) {
	check(t, []rule{
		{name: "wrong-listener", tell: func(s *story, bad bool) {
			s.Dials = []Dial{{Given: "outside", Reached: choose(bad, "", "outside")}}
		}},
	})
}
