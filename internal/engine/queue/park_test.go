package queue

import (
	"context"
	"fmt"
	"slices"
	"strconv"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/trunkline/trunkline/internal/engine/state"
	"github.com/trunkline/trunkline/protocol"
	"github.com/trunkline/trunkline/protocol/attr"
	"github.com/trunkline/trunkline/protocol/batch"
	"github.com/trunkline/trunkline/protocol/wire"
)

func TestPark(t *testing.T) { synctest.Test(t, testPark) }

func testPark(t *testing.T) {
	c := newCluster(t, 1)
	w := c.worker(10, nil)
	c.publish(0, text("phone", "1"), text("phone", "2"), text("other", "3"))
	jobs := w.next(3)
	w.settle(wire.VerdictPark, wire.NoMillis, "phone", jobs[0])
	w.settle(wire.VerdictPark, wire.NoMillis, "phone", jobs[1])
	w.settle(wire.VerdictAck, wire.NoMillis, "", jobs[2])
	c.publish(0, text("phone", "4"))
	w.expectNone(50 * time.Millisecond)
	woken, err := c.m.Wake(t.Context(), &wire.WakeKeys{Topic: topic, Subscription: "work", Keys: []string{"phone", "nobody"}})
	require.NoError(t, err)
	require.EqualValues(t, 1, woken.Woken)
	jobs = w.next(3)
	require.Equal(t, []string{"1", "2", "4"}, values(jobs))
	require.EqualValues(t, 1, jobs[0].attempt, "the phone was off: that is no attempt")

	// The phone comes back while a worker is finding out that it is off.
	_, err = c.m.Wake(t.Context(), &wire.WakeKeys{Topic: topic, Subscription: "work", Keys: []string{"phone"}})
	require.NoError(t, err)
	w.settle(wire.VerdictPark, wire.NoMillis, "phone", jobs[0])
	again := w.next(1)
	require.Equal(t, []string{"1"}, values(again))

	// So it does, and the leader changes before it hears that the phone is off.
	_, err = c.m.Wake(t.Context(), &wire.WakeKeys{Topic: topic, Subscription: "work", Keys: []string{"phone"}})
	require.NoError(t, err)
	c.partitions[0].Lose()
	c.partitions[0].Lead()
	c.m.BecameLeader(protocol.TopicPartition{Topic: topic})
	w.settle(wire.VerdictPark, wire.NoMillis, "phone", again[0])
	require.Equal(t, []string{"1"}, values(w.next(1)))
}

// TestParkedKeysAreBounded: a message whose key cannot be parked any more does not go to and fro.
func TestParkedKeysAreBounded(t *testing.T) { synctest.Test(t, testParkedKeysAreBounded) }

// clusterAtParkLimit returns a cluster whose subscription can park no more keys.
func clusterAtParkLimit(t *testing.T) *cluster {
	c := newCluster(t, 1)
	_, err := c.partitions[0].Do(t.Context(), state.QueueOpen("work", 0, nil))
	require.NoError(t, err)
	step := state.Step{Number: 1 << 60}
	for i := range state.MaxOpenJobs {
		step.Changes = append(step.Changes, state.Change{Kind: state.Park, Text: fmt.Sprint(i)})
	}
	_, err = c.partitions[0].Do(t.Context(), state.QueueStep("work", &step))
	require.NoError(t, err)
	return c
}

func testParkedKeysAreBounded(t *testing.T) {
	c := clusterAtParkLimit(t)
	c.publish(0, text("k", "a"))
	w := c.worker(1, nil)
	w.settle(wire.VerdictPark, wire.NoMillis, "k", w.next(1)...)
	w.expectNone(defaultMaxDelay - time.Second)
	require.Zero(t, c.loaded())
	require.Equal(t, []string{"a"}, values(w.next(1)))
}

// TestKeysThatCannotBeParkedAreBounded covers an ordered subscription, whose messages stay in memory to block their keys.
func TestKeysThatCannotBeParkedAreBounded(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := clusterAtParkLimit(t)
		c.m.maxLoaded = 2
		c.publish(0, text("a", "a"), text("b", "b"), text("c", "c"))
		w := c.worker(3, &wire.Policy{Ordered: true})
		w.settle(wire.VerdictPark, wire.NoMillis, "", w.next(2)...)
		w.expectNone(defaultMaxDelay - time.Second)
		status, _ := c.m.Status(firstPartition, "work")
		require.Contains(t, status.Blocked, "limit of parked keys")
		w.settle(wire.VerdictAck, wire.NoMillis, "", w.next(2)...)
		require.Equal(t, []string{"c"}, values(w.next(1)))
	})
}

func TestParkedKeyThatFillsTheWindow(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newCluster(t, 1)
		c.publish(0, slices.Repeat([]batch.Record{text("down", "")}, 2*readAhead)...)
		c.publish(0, text("up", "a"))
		w := c.worker(1, nil)
		w.leaving = true // its verdict asks for no further message
		w.settle(wire.VerdictPark, wire.NoMillis, "down", w.next(1)...)
		time.Sleep(time.Second)
		w.s.addCredit(w.Worker, 1)
		require.Equal(t, []string{"a"}, values(w.next(1)))
	})
}

// TestWakeReportsPartitions checks that the caller learns of partitions with another leader and of a missing
// subscription.
func TestWakeReportsPartitions(t *testing.T) {
	c := newCluster(t, 3)
	c.worker(1, nil)
	c.partitions[1].Lose()
	for name, shared := range map[string]bool{"work": true, "play": false} {
		ok, err := c.m.Wake(t.Context(), &wire.WakeKeys{Topic: topic, Subscription: name, Keys: []string{"k"}})
		require.NoError(t, err)
		require.Equal(t, &wire.WakeKeysOK{Partitions: []protocol.Partition{0, 2}, Shared: shared}, ok)
	}
}

// TestWakingCostsLittle beside many messages that wait: phones come back all the time.
func TestWakingCostsLittle(t *testing.T) {
	c := newCluster(t, 1)
	later := strconv.FormatInt(time.Now().Add(time.Hour).UnixMilli(), 10)
	for range 50 {
		c.publish(0, slices.Repeat([]batch.Record{text("k", "a", attr.DeliverAt, later)}, 1000)...)
	}
	w := c.worker(1, nil)
	c.publish(0, text("k", "b"))
	w.next(1)
	keys := make([]string, 20_000)
	for i := range keys {
		keys[i] = fmt.Sprint(i)
	}
	ctx, cancel := context.WithTimeout(t.Context(), 3*time.Second)
	defer cancel()
	_, err := c.m.Wake(ctx, &wire.WakeKeys{Topic: topic, Subscription: "work", Keys: keys})
	require.NoError(t, err)
}

// TestWakeBetweenTwoParks: two workers find a phone off. It is back after the first has said so, and before the second does.
func TestWakeBetweenTwoParks(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newCluster(t, 1)
		c.publish(0, text("phone", "1"), text("phone", "2"))
		w := c.worker(2, nil)
		jobs := w.next(2)
		w.settle(wire.VerdictPark, wire.NoMillis, "phone", jobs[0])
		_, err := c.m.Wake(t.Context(), &wire.WakeKeys{Topic: topic, Subscription: "work", Keys: []string{"phone"}})
		require.NoError(t, err)
		w.settle(wire.VerdictPark, wire.NoMillis, "phone", jobs[1])
		require.ElementsMatch(t, []string{"1", "2"}, values(w.next(2)))
	})
}

// TestCancelledWake checks that an isolated leader closes its queue even after a caller of Wake has given up.
func TestCancelledWake(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newCluster(t, 1)
		c.partitions[0].Delay(func() time.Duration { return time.Minute })
		c.publish(0, text("", "a"))
		c.worker(1, nil)
		synctest.Wait()
		ctx, cancel := context.WithTimeout(t.Context(), time.Second)
		defer cancel()
		_, err := c.m.Wake(ctx, &wire.WakeKeys{Topic: topic, Subscription: "work", Keys: []string{"k"}})
		require.ErrorIs(t, err, context.DeadlineExceeded)
		c.partitions[0].Lose()
		c.m.Close() // waits for the queue
	})
}
