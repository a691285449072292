package coordinator

import (
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/trunkline/trunkline/protocol"
)

func TestSeparateNamesOfAnAccountWithAnAtSign(t *testing.T) {
	n := Names{PartitionOf: func(string) protocol.Partition { return 0 }, MaxBytes: 255}
	as := func(account string) Tenancy { return Tenancy{account, func(string) []string { return nil }} }
	stored, err := n.Resolve(as("ann@example.com"), "group", true, func(string) bool { return false })
	require.NoError(t, err)
	require.Equal(t, "group", n.Shown(as("ann@example.com"), stored))
	other, err := n.Resolve(as("example.com"), "group@ann", false, func(name string) bool { return name == stored })
	require.NoError(t, err)
	require.NotEqual(t, stored, other)
}
