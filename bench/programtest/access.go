package programtest

import (
	"context"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/trunkline/trunkline/client"
	"github.com/trunkline/trunkline/protocol"
)

// EnableACLs turns access control on, and lets clients without credentials administer the cluster. That is the
// counterpart of a Kafka broker with an authoriser and super.users=User:ANONYMOUS.
func EnableACLs(t *testing.T, contextFile string) {
	t.Helper()
	file, err := client.LoadContext(contextFile)
	require.NoError(t, err)
	options, err := file.Options()
	require.NoError(t, err)
	Eventually(t, func(ctx context.Context) error { // A new broker may not have stored its operator's identity yet.
		c, err := client.Connect(ctx, file.Brokers, options...)
		if err != nil {
			return err
		}
		defer c.Close(ctx)
		if err := c.Admin().SwitchAccess(ctx, true, false); err != nil {
			return err
		}
		_, err = c.Admin().ChangeIdentity(ctx, protocol.Anonymous, client.IdentityChange{Create: true, Grant: []client.Rule{{Role: protocol.RoleAdminister}}})
		return err
	})
}
