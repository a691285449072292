package client_test

import (
	"errors"
	"fmt"
	"sync/atomic"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/trunkline/trunkline/client"
	"github.com/trunkline/trunkline/client/internal/fakebroker"
	"github.com/trunkline/trunkline/protocol"
	"github.com/trunkline/trunkline/protocol/batch"
)

func TestPublishOnceCompletesAnEarlierCall(t *testing.T) {
	simulate(t, func(t *testing.T) {
		var batches atomic.Int32
		fc := start(t, fakebroker.Config{Produce: func(protocol.TopicPartition, batch.Header) fakebroker.Fault {
			return map[int32]fakebroker.Fault{
				1: {Action: fakebroker.Swallow}, 3: {Action: fakebroker.Refuse, Code: protocol.CodeLimitExceeded},
			}[batches.Add(1)]
		}})
		fc.CreateTopic("t", 4)
		records := make([]client.Record, 12)
		for i := range records {
			records[i].Value = make([]byte, 512<<10)
		}
		first := connect(t, fc).PublishOnce(within(t), "t", "order-7", records...)
		require.NoError(t, first[0].Err)
		require.ErrorIs(t, first.FirstErr(), client.ErrLimitExceeded)
		fc.FailOver(fc.Leader("t", first[0].Partition))
		for i, r := range connect(t, fc).PublishOnce(within(t), "t", "order-7", records...) {
			require.NoError(t, r.Err)
			require.EqualValues(t, i, r.Offset)
			require.Equal(t, first[i].Err == nil, r.Duplicate)
		}
		require.Len(t, fc.Log("t", first[0].Partition), len(records))
	})
}

func TestPublishOnceHoldsWhenPartitionsAreAdded(t *testing.T) {
	for name, size := range map[string]int{"one record": 1, "several partitions": 6} {
		t.Run(name, func(t *testing.T) {
			simulate(t, func(t *testing.T) {
				fc := start(t, fakebroker.Config{})
				fc.CreateTopic("t", 2)
				c := connect(t, fc)
				publish := func(request int, value string) client.PublishResults {
					records := make([]client.Record, size)
					for i := range records {
						records[i] = client.Record{Key: fmt.Append(nil, "customer-", request, "-", i), Value: []byte(value)}
					}
					return c.PublishOnce(within(t), "t", fmt.Sprint("order-", request), records...)
				}
				var first []client.PublishResults
				used := map[protocol.Partition]bool{}
				for _, partitions := range []int{3, 7, 8} {
					for range 10 {
						results := publish(len(first), "v")
						require.NoError(t, results.FirstErr())
						first, used[results[0].Partition] = append(first, results), true
					}
					fc.AddPartitions("t", partitions)
					time.Sleep(time.Minute)
					for request, want := range first {
						for i, got := range publish(request, "v") {
							require.NoError(t, got.Err)
							require.True(t, got.Duplicate)
							require.Equal(t, want[i].ID(), got.ID())
						}
						require.ErrorIs(t, publish(request, "other").FirstErr(), protocol.ErrInvalidRequest)
					}
				}
				for range 4 { // The growth ends meanwhile.
					time.Sleep(protocol.IdempotencyWindow - time.Minute)
					for request, want := range first {
						require.Equal(t, want[0].ID(), publish(request, "v")[0].ID())
					}
				}
				require.Greater(t, len(used), 3, "new requests use the added partitions")
			})
		})
	}
}

// The first call is delayed on its way, so that the repeat, which knows more partitions, overtakes it.
func TestPublishOnceHoldsIfARepeatOvertakesAGrowth(t *testing.T) {
	for request := range 8 {
		simulate(t, func(t *testing.T) {
			var opens atomic.Int32
			overtaken := make(chan struct{})
			fc := start(t, fakebroker.Config{Opening: func() {
				if opens.Add(1) == 1 {
					<-overtaken
				}
			}})
			fc.CreateTopic("t", 1)
			key, record, late := fmt.Sprint("order-", request), client.Record{Value: []byte("v")}, make(chan client.PublishResult)
			c := connect(t, fc)
			go func() { late <- c.PublishOnce(within(t), "t", key, record)[0] }()
			time.Sleep(time.Second)
			fc.AddPartitions("t", 4)
			repeat := connect(t, fc).PublishOnce(within(t), "t", key, record)[0]
			close(overtaken)
			first := <-late
			require.NoError(t, errors.Join(first.Err, repeat.Err))
			require.Equal(t, repeat.ID(), first.ID())
			require.True(t, first.Duplicate)
		})
	}
}
