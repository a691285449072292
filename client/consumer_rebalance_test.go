package client_test

import (
	"sync"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/trunkline/trunkline/client"
	"github.com/trunkline/trunkline/protocol"
)

// TestATurnIsToldBeforeItsRecords, also while the callback is busy with another partition.
func TestATurnIsToldBeforeItsRecords(t *testing.T) {
	simulate(t, func(t *testing.T) {
		const partitions = 4
		_, c, _ := filled(t, partitions, 1)
		var mu sync.Mutex
		told := map[protocol.Partition]protocol.Activation{}
		s, err := c.Subscribe(within(t), "t", "s", client.OnRebalance(func(r client.Rebalance) {
			time.Sleep(30 * time.Millisecond)
			mu.Lock()
			defer mu.Unlock()
			told[r.Partition] = r.Activation
		}))
		require.NoError(t, err)
		for range partitions {
			m := receive(t, s, 1)[0]
			mu.Lock()
			of := told[m.Partition]
			mu.Unlock()
			require.Equal(t, m.Activation(), of)
		}
		require.NoError(t, s.Close(within(t)))
	})
}
