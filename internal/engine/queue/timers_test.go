package queue

import (
	"fmt"
	"math"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/trunkline/trunkline/protocol/attr"
	"github.com/trunkline/trunkline/protocol/wire"
)

// TestClockOfTheCluster: a leader whose own clock is a day ahead lets nothing expire, and delivers nothing early.
func TestClockOfTheCluster(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		const off = -24 * time.Hour
		c := newCluster(t, 1, func(cfg *Config) { cfg.Now = func() time.Time { return time.Now().Add(off) } })
		c.publish(0, text("", "later", attr.DeliverAt, after(off+2*time.Second)), text("", "valid", attr.ExpiresAt, after(off+time.Hour)))
		w := c.worker(2, nil)
		require.Equal(t, []string{"valid"}, values(w.next(1)))
		w.expectNone(time.Second)
		require.Equal(t, []string{"later"}, values(w.next(1)))
	})
}

// TestExpiryBesideALongLease is noticed in time: somebody may wait for the receipt.
func TestExpiryBesideALongLease(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newCluster(t, 1)
		c.publish(0, text("", "a"))
		c.worker(1, &wire.Policy{LeaseMillis: 3_600_000}).next(1)
		c.publish(0, text("", "b", attr.ExpiresAt, after(time.Second)))
		time.Sleep(3 * time.Second)
		tally, _ := c.partitions[0].QueueStats("work")
		require.EqualValues(t, 1, tally.Final)
	})
}

// TestExpiredSuspectIsNotDelivered covers a message that expires while it waits as a suspect.
func TestExpiredSuspectIsNotDelivered(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newCluster(t, 1)
		c.publish(0, text("", "a", attr.ExpiresAt, after(1100*time.Millisecond)))
		c.worker(1, &wire.Policy{LeaseMillis: 1000, MaxAttempts: 2}).next(1)
		time.Sleep(1200 * time.Millisecond)
		c.worker(1, nil).expectNone(time.Second)
	})
}

func TestDelayAndExpiry(t *testing.T) { synctest.Test(t, testDelayAndExpiry) }

func testDelayAndExpiry(t *testing.T) {
	c := newCluster(t, 1)
	now := time.Now().UnixMilli()
	at := func(ms int64) string { return fmt.Sprint(now + ms) }
	c.publish(0, text("", "later", attr.DeliverAt, at(300)), text("", "over", attr.ExpiresAt, at(-1)), text("", "now"),
		text("", "soon over", attr.ExpiresAt, at(100)))
	time.Sleep(120 * time.Millisecond)
	w := c.worker(10, nil)
	j := w.next(1)
	require.Equal(t, "now", j[0].value)
	w.settle(wire.VerdictAck, wire.NoMillis, "", j...)
	j = w.next(1)
	require.Equal(t, "later", j[0].value)
	require.GreaterOrEqual(t, time.Now().UnixMilli(), now+300)
	w.settle(wire.VerdictAck, wire.NoMillis, "", j...)
	cur, _ := c.partitions[0].Cursor("work")
	require.EqualValues(t, 4, cur.Offset)
}

// TestFarFutureTimestamps checks that a queue does not spin when a publisher gives a time in the wrong unit.
func TestFarFutureTimestamps(t *testing.T) {
	for _, at := range []int64{math.MaxInt64, math.MaxInt64 / 2, time.Now().UnixNano(), 1 << 50} {
		q := &queue{m: New(Config{})}
		t.Cleanup(q.m.Close)
		q.timers.add(timer{at: at})
		wait, _ := q.nextTimeout()
		require.Equal(t, maxSleep, wait, at)
	}
}

func TestMessagesDueTogetherKeepTheirOrder(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newCluster(t, 1)
		w := c.worker(1, &wire.Policy{Ordered: true})
		for i := range 10 {
			c.publish(0, text("k", fmt.Sprint(i), attr.DeliverAt, after(time.Second)))
		}
		for i := range 10 {
			jobs := w.next(1)
			require.Equal(t, fmt.Sprint(i), jobs[0].value)
			w.settle(wire.VerdictAck, wire.NoMillis, "", jobs...)
		}
	})
}

// TestClockStepsBackBehindRescheduledMessage sets the clock back while a message that has become due is in the backlog.
func TestClockStepsBackBehindRescheduledMessage(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var back atomic.Int64
		c := newCluster(t, 1, func(cfg *Config) {
			cfg.Now = func() time.Time { return time.Now().Add(-time.Duration(back.Load())) }
		})
		c.worker(0, nil)
		c.publishMany(readAhead, text("", "ordinary"))
		c.publish(0, text("", "rescheduled", attr.DeliverAt, after(time.Hour)))
		require.NoError(t, c.manage(wire.ActionReschedule, readAhead))
		synctest.Wait()
		back.Store(int64(time.Second))
		w := c.worker(readAhead+1, nil)
		w.next(readAhead)
		require.Equal(t, []string{"rescheduled"}, values(w.next(1)))
	})
}
