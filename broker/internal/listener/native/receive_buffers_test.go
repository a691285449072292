package native

import (
	"sync/atomic"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
)

func TestLowMemoryClosesTheConnectionWithMostUnreadData(t *testing.T) {
	simulate(t, func(t *testing.T) {
		var low atomic.Bool
		w := newWorld(t, func(c *config) { c.Limits.ReceiveBuffers = ReceiveBuffers{Limit: 512 << 10, MemoryLow: low.Load} })
		release := w.Partitions[tp0].Stall()
		defer release()
		bulk, bulkControl := w.connect()
		w.produce(bulk, tp0, 100).batch(100, 0, 1, 64<<10)
		quiet, _ := w.connect()
		l := w.produce(quiet, tp0, 7)
		l.batch(7, 0, 1, 10)
		time.Sleep(2 * memoryCheckInterval)
		require.Greater(t, w.srv.ReceiveBufferUsage().Used, 1<<20)
		ping(t, bulkControl)

		low.Store(true)
		require.Eventually(t, func() bool { return bulk.Context().Err() != nil }, patience, time.Millisecond)
		release()
		require.Zero(t, l.wantAck().Code)
		require.EqualValues(t, 1, w.srv.ReceiveBufferUsage().Denied)
		require.Eventually(t, func() bool { return w.srv.ReceiveBufferUsage().Used == 0 }, patience, time.Millisecond)
	})
}
