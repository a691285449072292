package queue

import (
	"fmt"
	"slices"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/trunkline/trunkline/protocol"
	"github.com/trunkline/trunkline/protocol/attr"
	"github.com/trunkline/trunkline/protocol/batch"
	"github.com/trunkline/trunkline/protocol/wire"
)

// TestUnsentMessageKeepsItsAttempt uses a stream that sends nothing, as during a quota pause.
func TestUnsentMessageKeepsItsAttempt(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newCluster(t, 1)
		c.worker(1, &wire.Policy{LeaseMillis: 1000, MaxAttempts: 1})
		c.publish(0, text("", "a"))
		time.Sleep(2 * time.Second)
		require.EqualValues(t, 1, c.worker(1, nil).next(1)[0].attempt)
	})
}

func TestMessagesGoToOneWorkerEach(t *testing.T) {
	c := newCluster(t, 3)
	for i := range 90 {
		c.publish(i%3, text("", fmt.Sprint(i)))
	}
	a, b := c.worker(10, nil), c.worker(10, nil)
	seen := map[string]int{}
	for len(seen) < 90 {
		for _, w := range []*worker{a, b} {
			jobs := w.next(1)
			w.settle(wire.VerdictAck, wire.NoMillis, "", jobs...)
			for _, j := range jobs {
				require.EqualValues(t, 1, j.attempt)
				seen[j.value]++
			}
		}
	}
	for v, n := range seen {
		require.Equal(t, 1, n, v)
	}
	require.Empty(t, append(a.stale, b.stale...))
	for _, p := range c.partitions {
		cur, _ := p.Cursor("work")
		require.EqualValues(t, 30, cur.Offset)
	}
}

func TestPriority(t *testing.T) {
	c := newCluster(t, 1)
	for i := range 40 {
		c.publish(0, text("", fmt.Sprintf("low%d", i), attr.Priority, "20"))
	}
	for i := range 40 {
		c.publish(0, text("", fmt.Sprintf("high%d", i), attr.Priority, "3"))
	}
	w := c.worker(1, nil)
	low := 0
	for i := range 40 {
		j := w.next(1)
		if j[0].value[:3] == "low" {
			require.Equal(t, fmt.Sprintf("low%d", low), j[0].value)
			low++
			require.Equal(t, overtakesPerOldest, i%(overtakesPerOldest+1))
		}
		w.settle(wire.VerdictAck, wire.NoMillis, "", j...)
	}
	require.Equal(t, 2, low, "the oldest gets its turn now and then")
}

// TestPriorityBehindABacklog: an urgent message passes any number of others, which take no memory.
func TestPriorityBehindABacklog(t *testing.T) {
	c, q, w := newManualQueue(t)
	for range 100 {
		c.publish(0, slices.Repeat([]batch.Record{text("", "bulk")}, 500)...)
	}
	for range 5 {
		require.True(t, q.runOnce())
	}
	require.Less(t, len(q.items), 3*readAhead)
	require.NotEmpty(t, w.deliveries)

	c.publish(0, text("", "urgent", attr.Priority, "0"))
	for range 5 {
		q.scan(q.m.steadyMillis())
		q.fill(q.m.steadyMillis())
	}
	require.True(t, q.atEnd)
	require.EqualValues(t, 50_000, q.ready.next(false).offset)
}

func TestFillIsBoundedWhateverTheCredit(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		const jobs = 40
		c := newCluster(t, 1)
		for range jobs {
			c.publish(0, batch.Record{Value: make([]byte, fillBytes/2)})
		}
		w := c.worker(jobs, nil)
		for total := 0; total < jobs*fillBytes/2; {
			require.NoError(t, w.Wait(t.Context()))
			frames, err := fill(w.Worker)
			require.NoError(t, err)
			require.Less(t, len(frames), 2*fillBytes)
			total += len(frames)
			w.decode(frames)
		}
		require.Len(t, w.next(jobs), jobs)
	})
}

func TestOrderByKey(t *testing.T) { synctest.Test(t, testOrderByKey) }

func testOrderByKey(t *testing.T) {
	c := newCluster(t, 1)
	w := c.worker(10, &wire.Policy{Ordered: true, MinDelayMillis: 50})
	c.publish(0, text("x", "x1"), text("x", "x2"), text("y", "y1"), text("x", "x3"), text("y", "y2"), text("", "free"))
	jobs := w.next(3)
	require.Equal(t, []string{"x1", "y1", "free"}, values(jobs))
	w.settle(wire.VerdictNack, 80, "", jobs[0])
	w.settle(wire.VerdictAck, wire.NoMillis, "", jobs[1])
	next := w.next(1)
	require.Equal(t, []string{"y2"}, values(next), "a slow key holds up no other")
	again := w.next(1)
	require.Equal(t, []string{"x1"}, values(again), "and keeps its order")
	w.settle(wire.VerdictAck, wire.NoMillis, "", again...)
	require.Equal(t, []string{"x2"}, values(w.next(1)))
}

// TestOrderByKeyUnderTheNextLeader: a message published for later, whose time has come, still waits for the one of its key that somebody has.
func TestOrderByKeyUnderTheNextLeader(t *testing.T) {
	synctest.Test(t, testOrderByKeyUnderTheNextLeader)
}

func testOrderByKeyUnderTheNextLeader(t *testing.T) {
	c := newCluster(t, 1)
	c.publish(0, text("x", "x2", attr.DeliverAt, fmt.Sprint(time.Now().Add(time.Second).UnixMilli())), text("x", "x1"), text("x", "x3"))
	jobs := c.worker(10, &wire.Policy{Ordered: true}).next(1)
	require.Equal(t, []string{"x1"}, values(jobs))
	time.Sleep(2 * time.Second)
	c.elect()
	w := c.worker(10, nil)
	w.expectNone(time.Second)
	w.settle(wire.VerdictAck, wire.NoMillis, "", jobs...)
	for _, value := range []string{"x2", "x3"} {
		next := w.next(1)
		require.Equal(t, []string{value}, values(next))
		w.expectNone(time.Second)
		w.settle(wire.VerdictAck, wire.NoMillis, "", next...)
	}
}

func TestAJobThatIsHeldWhenOrderBeginsStaysFirst(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newCluster(t, 1)
		c.publish(0, text("x", "x1"), text("x", "x2"), text("x", "x3"))
		before := c.worker(2, &wire.Policy{})
		held := before.next(2)
		require.Equal(t, []string{"x1", "x2"}, values(held))
		before.leaving = true // It must not ask for another job.
		before.settle(wire.VerdictReturn, wire.NoMillis, "", held[0])
		w := c.worker(0, &wire.Policy{Ordered: true})
		w.Close()
		c.elect()
		w = c.worker(10, nil)
		w.expectNone(time.Second)
		w.settle(wire.VerdictAck, wire.NoMillis, "", held[1])
		for _, value := range []string{"x1", "x3"} {
			next := w.next(1)
			require.Equal(t, []string{value}, values(next))
			w.expectNone(time.Second)
			w.settle(wire.VerdictAck, wire.NoMillis, "", next...)
		}
	})
}

// TestUnreadableDelivery checks that a read error costs no attempt and is not retried at once.
func TestUnreadableDelivery(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var p failingReads
		c := newCluster(t, 1, func(cfg *Config) {
			cfg.Partition = func(protocol.TopicPartition) (Partition, bool) { return &p, p.Partition != nil }
			cfg.ResolveOffset = func(Partition, wire.From) (protocol.Offset, error) { return 0, nil }
		})
		p.Partition = c.partitions[0]
		c.publish(0, text("", "a"))
		w := c.worker(1, &wire.Policy{MaxAttempts: 1})
		time.Sleep(time.Second)
		p.fail.Store(true)
		c.m.queue(protocol.TopicPartition{Topic: topic}, "work").cache.use(reservation{}, nil)
		w.expectNone(time.Second)
		p.fail.Store(false)
		w.expectNone(time.Second)
		time.Sleep(defaultLease)
		require.EqualValues(t, 1, w.next(1)[0].attempt)
	})
}

// failingReads is a partition whose log cannot be read for a while, as while it is repaired.
type failingReads struct {
	Partition
	fail atomic.Bool
}

func (p *failingReads) Read(from protocol.Offset, maxBytes int, dst []byte) ([]byte, error) {
	if p.fail.Load() {
		return dst, protocol.Errorf(protocol.CodeUnavailable, "the log cannot be read")
	}
	return p.Partition.Read(from, maxBytes, dst)
}
