package kafkaimport

import (
	"strings"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/trunkline/trunkline/client"
	"github.com/trunkline/trunkline/client/clienttest"
	"github.com/trunkline/trunkline/protocol"
)

func TestARestartKeepsRevocations(t *testing.T) {
	var out strings.Builder
	c := clienttest.New(t).Connect(t)
	im := &Importer{target: c, o: Options{Out: &out}}
	rules := []client.Rule{{Role: protocol.RolePublish, Topics: "calls"}}
	imported := func() []client.Rule {
		require.NoError(t, im.addUsers(t.Context(), users{"ann": {Grant: rules}}, false))
		access, err := c.Admin().Access(t.Context())
		require.NoError(t, err)
		require.Len(t, access.Identities, 1)
		return access.Identities[0].Rules
	}
	require.Equal(t, rules, imported())
	token := client.TokenSpec{Name: "first", Token: []byte(strings.Repeat("secret", 8))}
	_, err := c.Admin().ChangeIdentity(t.Context(), "ann", client.IdentityChange{Revoke: rules, Tokens: []client.TokenSpec{token}})
	require.NoError(t, err)
	require.Empty(t, imported())
	require.Contains(t, out.String(), "only in Kafka: publish calls")
}
