package cluster

import (
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"
)

// connectionsAfter returns the number of usable connections after d has passed.
func connectionsAfter(c *Cluster, d time.Duration) int {
	time.Sleep(d)
	c.mu.Lock()
	defer c.mu.Unlock()
	return c.live()
}

func TestStandbyOpensSoonAndIsReplacedLater(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		fc := relays(t, 3)
		c := openAt(t, fc, fc.Addrs()[0])
		require.Equal(t, 1, connectionsAfter(c, 2*maxStandbyDelay), "an idle client needs no standby connection")

		defer c.KeepStandby()()
		require.Equal(t, 1, connectionsAfter(c, firstStandbyDelay/3), "a short-lived program makes one handshake")
		require.Equal(t, 2, connectionsAfter(c, firstStandbyDelay))

		fc.DropConns(1)
		awaitConnected(t, c, 1, false)
		require.Equal(t, 1, connectionsAfter(c, replaceStandbyDelay/3), "failover comes first")
		require.Equal(t, 2, connectionsAfter(c, replaceStandbyDelay))
	})
}

func TestStandbyWaitsAfterASlowHandshake(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		fc := relays(t, 3)
		c := openAt(t, fc, fc.Addrs()[0])
		c.took.Store(int64(time.Second))
		defer c.KeepStandby()()
		require.Equal(t, 1, connectionsAfter(c, standbyFactor*time.Second/3))
		require.Equal(t, 2, connectionsAfter(c, standbyFactor*time.Second))
	})
}

func TestStandbyWaitsWhilePartitionsAreStuck(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		fc := relays(t, 3)
		c := openAt(t, fc, fc.Addrs()[0])
		defer c.WatchLeaders()()
		defer c.KeepStandby()()
		require.Equal(t, 1, connectionsAfter(c, maxStandbyDelay/2))
		require.Equal(t, 2, connectionsAfter(c, maxStandbyDelay), "the delay is bounded")
	})
}
