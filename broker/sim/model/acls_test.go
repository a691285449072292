package model

import (
	"testing"

	"github.com/stretchr/testify/require"
)

func TestACLsAreExactAndReadBack(t *testing.T) {
	for rule, trials := range map[string][]ACLTrial{
		"acl-not-exact":           {{Operation: "write", Allowed: []string{"describe", "read"}}, {Operation: "read"}, {Allowed: []string{"read"}}},
		"user-reads-back-changed": {{Set: "read", ReadBack: "all"}},
	} {
		for _, trial := range trials {
			s := newStory(Topic{}, Settings{})
			trial.Span = s.tick()
			s.ACLTrials = append(s.ACLTrials, trial)
			require.Contains(t, s.rules(), rule)
		}
	}
}
