package client_test

import (
	"fmt"
	"slices"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/trunkline/trunkline/client"
	"github.com/trunkline/trunkline/client/internal/fakebroker"
	"github.com/trunkline/trunkline/protocol"
	"github.com/trunkline/trunkline/protocol/batch"
)

// TestPartitionsShareOneBuffer lets no batch be answered.
func TestPartitionsShareOneBuffer(t *testing.T) {
	simulate(t, func(t *testing.T) {
		fc := start(t, fakebroker.Config{Produce: func(protocol.TopicPartition, batch.Header) fakebroker.Fault {
			return fakebroker.Fault{Action: fakebroker.Swallow}
		}})
		const partitions, buffer, size = 32, 1 << 20, 1000
		fc.CreateTopic("t", partitions)
		p, err := connect(t, fc).Producer(within(t), "t", client.WithBufferBytes(buffer), client.WithMaxBlock(-1),
			client.WithDeliveryTimeout(time.Second))
		require.NoError(t, err)
		accepted := 0
		for i := range 4 * buffer / size {
			r := client.Record{Key: fmt.Append(nil, i), Value: make([]byte, size)}
			if err := p.Send(t.Context(), r, func(client.Receipt, error) {}); err != nil {
				require.ErrorIs(t, err, client.ErrBusy)
				continue
			}
			accepted++
		}
		require.InDelta(t, buffer*3/4, accepted*size, buffer/4)
	})
}

// stallAllButTheFirst lets only partition 0 of each topic answer.
func stallAllButTheFirst(tp protocol.TopicPartition, _ batch.Header) (f fakebroker.Fault) {
	if tp.Partition > 0 {
		f.Action = fakebroker.Swallow
	}
	return f
}

func ignoreResult(client.Receipt, error) {}

func TestStalledPartitionsBlockNoOther(t *testing.T) {
	for name, c := range map[string]struct{ size, stalled int }{"oversized": {80 << 10, 1}, "many": {1 << 10, 16}} {
		runSimulated(t, name, func(t *testing.T) {
			fc := start(t, fakebroker.Config{Nodes: 1, Produce: stallAllButTheFirst})
			fc.CreateTopic("t", 1+c.stalled)
			p, err := connect(t, fc).Producer(within(t), "t", client.WithBufferBytes(64<<10), client.WithMaxBlock(-1))
			require.NoError(t, err)
			for i := range 100 * c.stalled {
				_ = p.Send(t.Context(), client.Record{Value: make([]byte, c.size), Partition: client.OnPartition(1 + i/100)}, ignoreResult)
			}
			_, err = p.Publish(within(t), record(0, 0))
			require.NoError(t, err)
		})
	}
}

func TestCallbacksCannotGrowABufferWithoutBound(t *testing.T) {
	simulate(t, func(t *testing.T) {
		fc := start(t, fakebroker.Config{Nodes: 1, Produce: stallAllButTheFirst})
		fc.CreateTopic("t", 2)
		c := connect(t, fc)
		first, err := c.Producer(within(t), "t")
		require.NoError(t, err)
		const buffer, size = 64 << 10, 4096
		second, err := c.Producer(within(t), "t", client.WithBufferBytes(buffer), client.WithMaxBlock(time.Millisecond))
		require.NoError(t, err)
		accepted := 0
		for i := range 100 {
			require.NoError(t, first.Send(t.Context(), record(0, i), func(client.Receipt, error) {
				if second.Send(t.Context(), client.Record{Value: make([]byte, size), Partition: client.OnPartition(1)}, ignoreResult) == nil {
					accepted++
				}
			}))
		}
		require.NoError(t, first.Flush(within(t)))
		require.InDelta(t, buffer*3/2, accepted*size, buffer/4)
		_, err = second.Publish(within(t), record(0, 100))
		require.NoError(t, err)
	})
}

func TestPublishAllSaysThatItsTopicWasDeleted(t *testing.T) {
	simulate(t, func(t *testing.T) {
		fc := start(t, fakebroker.Config{Nodes: 1, Produce: stallAllButTheFirst})
		fc.CreateTopic("t", 2)
		c := connect(t, fc)
		records := slices.Repeat([]client.Record{{Value: make([]byte, 512<<10), Partition: client.OnPartition(1)}}, 40)
		time.AfterFunc(100*time.Millisecond, func() { _ = c.Admin().DeleteTopic(t.Context(), "t") })
		for _, r := range c.PublishAll(within(t), "t", records...) {
			require.ErrorIs(t, r.Err, client.ErrTopicNotFound)
		}
	})
}
