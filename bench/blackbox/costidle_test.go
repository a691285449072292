package blackbox

import (
	"fmt"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/trunkline/trunkline/bench/vitals"
	"github.com/trunkline/trunkline/client"
)

// BenchmarkIdleQueues compares the brokers' processor time for a publish to a partition with one work queue and with
// 1000. No queue has a worker.
func BenchmarkIdleQueues(b *testing.B) {
	beside := func(queues int) func() float64 {
		e := up(b, 3, nil)
		e.createTopic(b, "jobs", 1, 3)
		c := e.connect(b)
		for i := range queues {
			w, err := c.Worker(b.Context(), "jobs", fmt.Sprint("link-", i), client.StartAt(client.Earliest()))
			require.NoError(b, err)
			require.NoError(b, w.Close(b.Context()))
		}
		return e.processorTimeOf(b, 2000, func() {
			_, err := c.Publish(b.Context(), "jobs", client.Record{Value: make([]byte, 256)})
			require.NoError(b, err)
		})
	}
	paired(b, "us", 5, beside(1), beside(1000))
}

// processorTimeOf returns a round that repeats an operation, and measures the brokers' processor time for each, in us.
func (e *env) processorTimeOf(b *testing.B, count int, operation func()) func() float64 {
	b.Helper()
	used := func() (sum time.Duration) {
		for _, broker := range e.Brokers() {
			d, err := vitals.CPU(broker)
			require.NoError(b, err)
			sum += d
		}
		return sum
	}
	return func() float64 {
		before := used()
		for range count {
			operation()
		}
		time.Sleep(2 * time.Second) // for the work that brokers defer
		return float64((used() - before).Microseconds()) / float64(count)
	}
}
