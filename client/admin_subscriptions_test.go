package client_test

import (
	"sync"
	"testing"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/trunkline/trunkline/client"
	"github.com/trunkline/trunkline/client/internal/fakebroker"
	"github.com/trunkline/trunkline/protocol"
)

func TestUnshareCoversPartitionsThatAreAddedMeanwhile(t *testing.T) {
	simulate(t, func(t *testing.T) {
		var grow func()
		var once sync.Once
		ready := make(chan struct{})
		fc := start(t, fakebroker.Config{Nodes: 1, Altering: func() {
			<-ready
			once.Do(grow)
		}})
		fc.CreateTopic("jobs", 1)
		ctx, c, other := within(t), connect(t, fc), connect(t, fc)
		share := func(c *client.Client) {
			if w, err := c.Worker(ctx, "jobs", "work", client.StartAt(client.Latest())); assert.NoError(t, err) {
				assert.NoError(t, w.Close(ctx))
			}
		}
		share(c)
		grow = func() {
			fc.AddPartitions("jobs", 3)
			share(other)
		}
		close(ready)
		moves, err := c.Admin().UnshareSubscription(ctx, "jobs", "work", false)
		require.NoError(t, err)
		require.Len(t, moves, 3)
		for p := range protocol.Partition(3) {
			require.Zero(t, fc.Policy("jobs", p, "work"), "partition %d is still shared", p)
		}
	})
}
