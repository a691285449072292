package cluster

import (
	"testing"
	"testing/synctest"

	"github.com/stretchr/testify/require"
)

func TestStandbyWaitsForClientsWithoutAConnection(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		fc := relays(t, 3)
		c := openAt(t, fc, fc.Addrs()[0])
		connecting.unconnected.Add(manyUnconnected)
		defer c.KeepStandby()()
		require.Equal(t, 1, connectionsAfter(c, maxStandbyDelay/2))
		connecting.unconnected.Add(-manyUnconnected)
		require.Equal(t, 2, connectionsAfter(c, 2*firstStandbyDelay))
	})
}
