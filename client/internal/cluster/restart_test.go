package cluster

import (
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"
)

func TestAClientYieldsOnlyAfterARestart(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		fc := relays(t, 1)
		c := openAt(t, fc, fc.Addrs()[0])
		connecting.unconnected.Add(manyUnconnected)
		before := time.Now()
		require.Zero(t, c.Yield(before))

		fc.Kill(1)
		require.Zero(t, connectionsAfter(c, time.Minute))
		require.NoError(t, fc.Restart(1))
		require.Equal(t, 1, connectionsAfter(c, MaxYield+2*longDelay))
		require.Zero(t, c.Yield(before), "the first batch never waits")
		require.Equal(t, yieldPoll, c.Yield(time.Now()))
		require.Zero(t, c.Yield(time.Now().Add(-MaxYield)), "no batch waits for long")

		connecting.unconnected.Add(-1)
		require.Zero(t, c.Yield(time.Now()), "the others have connected")
		connecting.unconnected.Add(1)
		time.Sleep(yieldFor)
		require.Zero(t, c.Yield(time.Now()), "the others may belong to another cluster")
	})
}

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
