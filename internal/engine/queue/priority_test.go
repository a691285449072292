package queue

import (
	"slices"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/trunkline/trunkline/protocol/attr"
	"github.com/trunkline/trunkline/protocol/batch"
	"github.com/trunkline/trunkline/protocol/wire"
)

// publishAt publishes n messages whose value is their priority, and waits until the queue has seen them.
func (c *cluster) publishAt(partition int, priority string, n int) {
	c.publish(partition, slices.Repeat([]batch.Record{text("", priority, attr.Priority, priority)}, n)...)
	synctest.Wait()
}

// take asks for n messages and returns them.
func (w *worker) take(n int) []job {
	w.t.Helper()
	require.NoError(w.t, w.Settle(w.t.Context(), &wire.Settle{Want: uint32(n)}))
	return w.next(n)
}

func TestPriorityAcrossPartitions(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newCluster(t, 4)
		w := c.worker(0, nil)
		for p := range 3 {
			c.publishAt(p, "31", 20)
		}
		c.publishAt(0, "0", 45)
		c.publishAt(3, "0", 46)
		var served [4]int
		for i := range 97 {
			j := w.take(1)[0]
			require.Equal(t, i%16 == 15, j.value == "31", "message %d", i)
			if j.value == "31" {
				served[j.partition]++
			}
		}
		require.Equal(t, [4]int{2, 2, 2, 0}, served, "the overtaken partitions take turns")
	})
}

// TestPriorityWithAmpleCredit has more urgent messages than a queue loads at once.
func TestPriorityWithAmpleCredit(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newCluster(t, 2)
		w := c.worker(0, nil)
		c.publishAt(0, "31", 2000)
		c.publishAt(1, "31", 2000)
		c.publishAt(1, "0", 3*readAhead)
		got := values(w.take(3 * readAhead))
		bulk := len(slices.DeleteFunc(got, func(v string) bool { return v == "0" }))
		require.Positive(t, bulk)
		require.LessOrEqual(t, bulk, 3*readAhead/16)
	})
}

func TestStalledPartitionDelaysOthersOnce(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newCluster(t, 2)
		w := c.worker(0, nil)
		c.publishAt(0, "0", 100)
		c.publishAt(1, "31", 100)
		c.partitions[0].Delay(func() time.Duration { return time.Second })
		for range maxStepsInFlight {
			require.NoError(t, w.Settle(t.Context(), &wire.Settle{Want: 1}))
			synctest.Wait()
		}
		start := time.Now()
		for range 50 {
			require.Equal(t, "31", w.take(1)[0].value)
		}
		require.Equal(t, maxTurnWait, time.Since(start))

		w.next(maxStepsInFlight)
		c.partitions[0].Delay(nil)
		synctest.Wait()
		require.Equal(t, "0", w.take(1)[0].value, "the partition has recovered")
	})
}

func TestBacklogIsAnnouncedAndWithdrawn(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newCluster(t, 2)
		w, other := c.worker(0, nil), c.worker(0, nil)
		c.publishAt(0, "3", 2)
		c.publishAt(1, "7", 1)
		w.take(1)
		require.EqualValues(t, 1+3, w.backlog)
		w.take(1)
		require.EqualValues(t, 1+7, w.backlog)
		other.take(1)
		require.Zero(t, other.backlog)
		w.expectNone(time.Millisecond)
		require.Zero(t, w.backlog, "another worker has taken the last message")
	})
}
