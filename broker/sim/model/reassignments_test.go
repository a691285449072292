package model

import (
	"testing"

	"github.com/stretchr/testify/require"
)

func TestAReassignmentReadsBackUnchanged(t *testing.T) {
	for rule, r := range map[string]Reassignment{"not-reassigned": {Got: []int32{1, 2}}, "not-elected": {Got: []int32{2, 1}, Elected: 1}} {
		s := newStory(Topic{}, Settings{})
		r.Span, r.Want = s.tick(), []int32{2, 1}
		s.Reassignments = append(s.Reassignments, &r)
		require.Contains(t, s.rules(), rule)
	}
}
