package client_test

import (
	"fmt"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/trunkline/trunkline/client"
	"github.com/trunkline/trunkline/client/internal/fakebroker"
	"github.com/trunkline/trunkline/protocol"
)

func TestBucketsGetStrictPartitioningIfTheClusterSupportsIt(t *testing.T) {
	simulate(t, func(t *testing.T) {
		a := connect(t, start(t, fakebroker.Config{Unfinalized: true})).Admin()
		for _, level := range []protocol.Level{8, 9} {
			_, err := a.RaiseLevel(within(t), level)
			require.NoError(t, err)
			created, err := a.CreateBucket(within(t), fmt.Sprint("created", level), client.BucketSpec{})
			require.NoError(t, err)
			ensured, err := a.EnsureBucket(within(t), fmt.Sprint("ensured", level), client.BucketSpec{})
			require.NoError(t, err)
			require.Equal(t, level == 9, created.Config.StrictPartitioning)
			require.Equal(t, created.Config, ensured.Config)
		}
		old, err := a.EnsureBucket(within(t), "ensured8", client.BucketSpec{})
		require.NoError(t, err)
		require.False(t, old.Config.StrictPartitioning, "an existing bucket is left unchanged")
	})
}
