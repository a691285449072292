package model

import "testing"

func TestRulesOfImports(t *testing.T) {
	check(t, []rule{
		{name: "import-differs", tell: func(s *story, bad bool) {
			s.Imports = []Import{{Start: 2, Source: []Placed{{Offset: 1}, {Offset: 5}}, Read: []Placed{{Offset: choose[uint64](bad, 2, 5)}}}}
		}},
		{name: "import-not-exclusive", tell: func(s *story, bad bool) { s.Imports = []Import{{Intruded: bad}} }},
	})
}
