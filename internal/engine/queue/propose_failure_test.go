package queue

import (
	"fmt"
	"testing"
	"testing/synctest"

	"github.com/stretchr/testify/require"

	"github.com/trunkline/trunkline/protocol"
	"github.com/trunkline/trunkline/protocol/wire"
)

// TestStepFailsWithinIteration checks that a repeated verdict is not confirmed when the step of the original has just
// failed.
func TestStepFailsWithinIteration(t *testing.T) {
	c, q, w := newManualQueue(t)
	c.publish(0, text("", "a"))
	require.True(t, q.runOnce())
	ack := &wire.Settlement{Count: 1, Lease: w.deliveries[0].lease, Verdict: wire.VerdictAck}
	c.partitions[0].FailWith(rejectSteps)
	var again *settleRequest
	for range 2 {
		again = &settleRequest{w: w, pending: 1}
		q.settle(verdict{settleRequest: again, item: ack})
		q.propose()
	}
	q.complete(false)
	require.Len(t, again.stale, 1)
	require.Equal(t, protocol.CodeUnavailable, again.stale[0].Code)
}

func TestFailedSteps(t *testing.T) {
	c := newCluster(t, 1)
	w := c.worker(100, nil)
	n := 0
	c.partitions[0].FailWith(func(op string) error {
		if n++; op == "queue-step" && n%3 == 0 {
			return protocol.Errorf(protocol.CodeOverloaded, "too much to do")
		}
		return nil
	})
	for i := range 50 {
		c.publish(0, text("", fmt.Sprint(i)))
	}
	seen := map[string]bool{}
	for len(seen) < 50 {
		w.stale = nil
		jobs := w.next(1)
		w.settle(wire.VerdictAck, wire.NoMillis, "", jobs...)
		for len(w.stale) > 0 { // said again until it counts
			require.Equal(t, protocol.CodeUnavailable, w.stale[0].Code)
			w.stale = nil
			w.settle(wire.VerdictAck, wire.NoMillis, "", jobs...)
		}
		require.False(t, seen[jobs[0].value], "twice: %s", jobs[0].value)
		seen[jobs[0].value] = true
	}
}

// TestFullPartition: what is at work ends, though the partition has no room for more; then messages go out again.
func TestFullPartition(t *testing.T) { synctest.Test(t, testFullPartition) }

func testFullPartition(t *testing.T) {
	c := newCluster(t, 1)
	c.publish(0, text("", "a"))
	w := c.worker(1, nil)
	jobs := w.next(1)
	full := protocol.Errorf(protocol.CodeLimitExceeded, "some must end")
	c.partitions[0].FailWith(func(op string) error {
		if op == "queue-step" {
			return full
		}
		return nil
	})
	c.publish(0, text("", "b"))
	w.settle(wire.VerdictAck, wire.NoMillis, "", jobs...)
	require.Equal(t, protocol.CodeUnavailable, w.stale[0].Code)
	synctest.Wait() // the worker is told first: until the queue has reloaded, it refuses verdicts
	c.partitions[0].FailWith(func(string) error { return nil })
	w.stale = nil
	w.settle(wire.VerdictAck, wire.NoMillis, "", jobs...)
	require.Empty(t, w.stale)
	w.expectNone(fullBackoff / 2)
	require.Equal(t, []string{"b"}, values(w.next(1)))
}
