package client

import (
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/trunkline/trunkline/protocol"
	"github.com/trunkline/trunkline/protocol/wire"
)

// TestChangesWhoseAnswerWasLost are recognised by what they have left.
func TestChangesWhoseAnswerWasLost(t *testing.T) {
	rule, other := wire.Rule{Role: protocol.RolePublish, Topics: "a"}, wire.Rule{Role: protocol.RolePublish, Topics: "b"}
	token := wire.Credential{Name: "token-1", Proof: protocol.ProofToken}
	for _, tc := range []struct {
		change wire.ChangeAccess
		now    *wire.Identity
		made   bool
	}{
		{wire.ChangeAccess{Create: true}, &wire.Identity{}, true},
		{wire.ChangeAccess{Create: true}, &wire.Identity{Rules: []wire.Rule{rule}}, false}, // somebody else's
		{wire.ChangeAccess{Create: true}, nil, false},
		{wire.ChangeAccess{Delete: true}, nil, true},
		{wire.ChangeAccess{Delete: true}, &wire.Identity{}, false},
		{wire.ChangeAccess{Revoke: []wire.Rule{rule}}, &wire.Identity{Rules: []wire.Rule{other}}, true},
		{wire.ChangeAccess{Revoke: []wire.Rule{rule}, Grant: []wire.Rule{rule}}, &wire.Identity{Rules: []wire.Rule{rule}}, true},
		{wire.ChangeAccess{Revoke: []wire.Rule{rule, other}}, &wire.Identity{Rules: []wire.Rule{other}}, false},
		{wire.ChangeAccess{Revoke: []wire.Rule{rule}, Grant: []wire.Rule{other}}, &wire.Identity{}, false},
		{wire.ChangeAccess{Drop: []string{"token-1"}}, &wire.Identity{}, true},
		{wire.ChangeAccess{Drop: []string{"token-1"}}, &wire.Identity{Credentials: []wire.Credential{token}}, false},
		{wire.ChangeAccess{Drop: []string{"token-0"}, Add: []wire.Credential{token}}, &wire.Identity{}, false},
		{wire.ChangeAccess{Drop: []string{"token-0"}, Suspend: new(true)}, &wire.Identity{}, false},
		{wire.ChangeAccess{Drop: []string{"token-0"}, Quota: &wire.QuotaChange{Partitions: new(uint32(1))}}, &wire.Identity{}, false},
	} {
		require.Equal(t, tc.made, isApplied(&tc.change, tc.now), "%+v %+v", tc.change, tc.now)
	}
}
