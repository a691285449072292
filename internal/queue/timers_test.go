package queue

import (
	"fmt"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/trunkline/trunkline/protocol/attr"
	"github.com/trunkline/trunkline/protocol/wire"
)

func after(d time.Duration) string { return fmt.Sprint(time.Now().Add(d).UnixMilli()) }

// TestClockOfTheCluster: a leader whose own clock is a day ahead lets nothing expire, and delivers nothing early.
func TestClockOfTheCluster(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		const off = -24 * time.Hour
		c := newCluster(t, 1, func(cfg *Config) { cfg.Now = func() time.Time { return time.Now().Add(off) } })
		c.publish(0, text("", "later", attr.DeliverAt, after(off+2*time.Second)), text("", "valid", attr.ExpiresAt, after(off+time.Hour)))
		w := c.worker(2, nil)
		require.Equal(t, []string{"valid"}, values(w.next(1)))
		w.none(time.Second)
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

// TestExpiredMessageThatGoesOutAlone does not go out.
func TestExpiredMessageThatGoesOutAlone(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newCluster(t, 1)
		c.publish(0, text("", "a", attr.ExpiresAt, after(1100*time.Millisecond)))
		c.worker(1, &wire.Policy{LeaseMillis: 1000, MaxAttempts: 2}).next(1)
		time.Sleep(1200 * time.Millisecond)
		c.worker(1, nil).none(time.Second)
	})
}

// TestWakeBetweenTwoParks: two workers find a phone off. It is back after the first has said so, and before the second does.
func TestWakeBetweenTwoParks(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newCluster(t, 1)
		c.publish(0, text("phone", "1"), text("phone", "2"))
		w := c.worker(2, nil)
		jobs := w.next(2)
		w.say(wire.VerdictPark, wire.NoMillis, "phone", jobs[0])
		_, err := c.m.Wake(t.Context(), &wire.WakeKeys{Topic: topic, Subscription: "work", Keys: []string{"phone"}})
		require.NoError(t, err)
		w.say(wire.VerdictPark, wire.NoMillis, "phone", jobs[1])
		require.ElementsMatch(t, []string{"1", "2"}, values(w.next(2)))
	})
}

// TestLeaseEndsAfterAReceiptOfTheLeaderBefore, which is of a message with a validity.
func TestLeaseEndsAfterAReceiptOfTheLeaderBefore(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newCluster(t, 1)
		c.publish(0, text("", "a", attr.ExpiresAt, after(time.Hour), attr.ReceiptTo, "receipts"))
		w := c.worker(1, &wire.Policy{LeaseMillis: 1000})
		w.leaving = true
		w.say(wire.VerdictAck, wire.NoMillis, "", w.next(1)...)
		c.cfg.Publisher = &post{}
		c.elect()
		c.publish(0, text("", "b"))
		synctest.Wait()
		c.worker(1, nil).next(1)
		require.Equal(t, []string{"b"}, values(c.worker(1, nil).next(1)))
	})
}
