package queue

import (
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/trunkline/trunkline/internal/engine/state"
	"github.com/trunkline/trunkline/protocol"
	"github.com/trunkline/trunkline/protocol/attr"
	"github.com/trunkline/trunkline/protocol/wire"
)

// TestWorkersKeepTheirLeaseDuration checks that a new policy does not shorten the leases of workers, which never learn
// of it.
func TestWorkersKeepTheirLeaseDuration(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newCluster(t, 1)
		c.publish(0, text("", "a"))
		old := c.worker(1, &wire.Policy{LeaseMillis: 30_000})
		jobs := old.next(1)
		newer := c.worker(1, &wire.Policy{LeaseMillis: 1000})
		for range 2 {
			newer.expectNone(20 * time.Second)
			old.settle(wire.VerdictExtend, wire.NoMillis, "", jobs...)
		}
		require.Empty(t, old.stale)
	})
}

// TestOpenReturnsEffectiveLease checks that a worker is told the subscription's lease, not that of a policy which was
// ignored.
func TestOpenReturnsEffectiveLease(t *testing.T) {
	c := newCluster(t, 1)
	c.worker(0, &wire.Policy{LeaseMillis: 1000})
	for _, p := range []*wire.Policy{nil, {LeaseMillis: 60_000}} {
		c.elect()
		_, ok, err := c.m.Open(t.Context(), &wire.WorkOpen{Topic: topic, Subscription: "work", Worker: "w", Again: true, Policy: p})
		require.NoError(t, err)
		require.EqualValues(t, 1000, ok.LeaseMillis)
	}
}

func TestLeaseEnds(t *testing.T) { synctest.Test(t, testLeaseEnds) }

func testLeaseEnds(t *testing.T) {
	c := newCluster(t, 1)
	p := &wire.Policy{LeaseMillis: 150, MaxAttempts: 2}
	c.publish(0, text("", "a"), text("", "b"), text("", "c"))
	lost := c.worker(3, p)
	jobs := lost.next(3)
	lost.leaving = true // or its late verdict would ask for the second suspect
	lost.settle(wire.VerdictExtend, 10_000, "", jobs[2])
	w := c.worker(3, p)
	first := w.next(1)
	require.Equal(t, "a", first[0].value)
	require.EqualValues(t, 2, first[0].attempt)
	w.expectNone(50 * time.Millisecond) // a worker gets one suspect at a time
	lost.settle(wire.VerdictAck, wire.NoMillis, "", jobs[0])
	require.Len(t, lost.stale, 1)
	require.Equal(t, protocol.CodeStaleActivation, lost.stale[0].Code)
	w.settle(wire.VerdictAck, wire.NoMillis, "", first...)
	second := w.next(1)
	require.Equal(t, "b", second[0].value)
	w.settle(wire.VerdictAck, wire.NoMillis, "", second...)
	lost.settle(wire.VerdictAck, wire.NoMillis, "", jobs[2])
	require.Len(t, lost.stale, 1)
	cur, _ := c.partitions[0].Cursor("work")
	require.EqualValues(t, 3, cur.Offset)
}

// TestLeasesOfDeletedSubscription checks that a verdict for a deleted subscription does not affect its successor.
func TestLeasesOfDeletedSubscription(t *testing.T) {
	c := newCluster(t, 1)
	c.publish(0, text("", "a"))
	gone := c.worker(1, nil)
	old := gone.next(1)
	gone.Close()
	_, err := c.partitions[0].DoAtomic(t.Context(), state.CursorSeek("work", 0)...)
	require.NoError(t, err)
	c.elect()
	w := c.worker(1, nil)
	w.next(1)
	back := c.join(0, nil, gone.instance)
	back.settle(wire.VerdictAck, wire.NoMillis, "", old...)
	require.Len(t, back.stale, 1)
}

// TestLeaseExpiresAfterInheritedReceipt inherits from the previous leader the receipt of a message that has an expiry
// time.
func TestLeaseExpiresAfterInheritedReceipt(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newCluster(t, 1)
		c.publish(0, text("", "a", attr.ExpiresAt, after(time.Hour), attr.ReceiptTo, "receipts"))
		w := c.worker(1, &wire.Policy{LeaseMillis: 1000})
		w.leaving = true
		w.settle(wire.VerdictAck, wire.NoMillis, "", w.next(1)...)
		c.cfg.Publisher = &fakePublisher{}
		c.elect()
		c.publish(0, text("", "b"))
		synctest.Wait()
		c.worker(1, nil).next(1)
		require.Equal(t, []string{"b"}, values(c.worker(1, nil).next(1)))
	})
}
