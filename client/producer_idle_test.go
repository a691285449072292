package client

import (
	"errors"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/trunkline/trunkline/client/internal/outbox"
)

// TestIdleLanesHaveNoHurry: a stream is opened again at once for a record, and after an attempt that failed; else the
// later, the longer it was idle.
func TestIdleLanesHaveNoHurry(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		pp := &partitionProducer{wake: make(chan struct{}, 1), box: outbox.New(true, func(*outbox.Item) {})}
		held := func() time.Duration {
			began := time.Now()
			pp.delayReopen(t.Context())
			return time.Since(began)
		}
		for idle, most := range map[time.Duration]time.Duration{0: minReopenDelay, 10 * time.Second: 10 * time.Second} {
			pp.used, pp.lastErr = time.Now().Add(-idle), errors.New("the connection ended")
			require.InDelta(t, most*3/4, held(), float64(most/4))
			require.NoError(t, pp.lastErr, "the partition is not known to stand still")
			require.Zero(t, held(), "the attempt has failed")
		}
		pp.used = time.Now()
		time.AfterFunc(time.Millisecond, pp.wakeWriter)
		require.Equal(t, time.Millisecond, held())

		pp.used = time.Now().Add(-maxReopenDelay)
		time.AfterFunc(time.Hour, func() {
			pp.mu.Lock()
			defer pp.mu.Unlock()
			pp.box.Add(&outbox.Item{Size: 1})
			pp.wakeWriter()
		})
		require.Equal(t, time.Hour, held(), "a partition that may sleep is left alone until the next record")
		pp.used = time.Now()
		require.Zero(t, held())
	})
}
