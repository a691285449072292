package queue

import (
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/trunkline/trunkline/protocol"
	"github.com/trunkline/trunkline/protocol/attr"
	"github.com/trunkline/trunkline/protocol/wire"
)

func TestOnlyTheVerdictThatEndedAMessageCanBeRepeated(t *testing.T) {
	verdicts := []wire.Verdict{wire.VerdictAck, wire.VerdictReject, wire.VerdictNack}
	for _, first := range verdicts {
		for _, second := range verdicts {
			synctest.Test(t, func(t *testing.T) {
				c := newCluster(t, 1, failOnErrorLog(t))
				c.publish(0, text("", "a"))
				w := c.worker(1, &wire.Policy{MaxAttempts: 1})
				jobs := w.next(1)
				w.settle(first, wire.NoMillis, "", jobs...)
				w.settle(second, wire.NoMillis, "", jobs...)
				require.Equal(t, first != second, len(w.stale) > 0, "verdict %d after %d", second, first)
			})
		}
	}
}

func TestANewLeaderRefusesTheAckOfAMessageThatIsEndingAsRejected(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newCluster(t, 1)
		c.publish(0, text("", "a", attr.ReceiptTo, "receipts"))
		stalled := c.worker(1, &wire.Policy{LeaseMillis: 1000})
		jobs := stalled.next(1)
		other := c.worker(1, nil)
		other.settle(wire.VerdictReject, wire.NoMillis, "", other.next(1)...)
		c.elect()
		stalled = c.join(0, nil, stalled.instance)
		stalled.settle(wire.VerdictAck, wire.NoMillis, "", jobs...)
		require.Len(t, stalled.stale, 1)
	})
}

func TestALateVerdictCountsUntilAnotherWorkerTakesTheMessage(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newCluster(t, 1, failOnErrorLog(t))
		c.publish(0, text("k", "taken"), text("l", "acknowledged"), text("m", "rejected"), text("l", "next"))
		slow := c.worker(3, &wire.Policy{LeaseMillis: 1000, Ordered: true})
		slow.leaving = true
		jobs := slow.next(3)
		time.Sleep(2 * time.Second)
		other := c.worker(1, nil)
		other.leaving = true
		other.settle(wire.VerdictReturn, wire.NoMillis, "", other.next(1)...)

		for range 2 {
			slow.settle(wire.VerdictAck, wire.NoMillis, "", jobs[1])
			slow.settle(wire.VerdictReject, wire.NoMillis, "", jobs[2])
		}
		require.Empty(t, slow.stale)
		slow.settle(wire.VerdictAck, wire.NoMillis, "", jobs[0])
		require.Len(t, slow.stale, 1)

		last := c.worker(10, nil)
		require.ElementsMatch(t, []string{"taken", "next"}, values(last.next(2)))
		last.expectNone(500 * time.Millisecond)
	})
}

func TestANewLeaderKnowsWhichVerdictHasEndedAFinalMessage(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newCluster(t, 1, failOnErrorLog(t))
		c.publish(0, text("", "a"))
		w := c.worker(1, &wire.Policy{DeadLetterTo: protocol.DropDeadLetters})
		jobs := w.next(1)
		w.settle(wire.VerdictReject, wire.NoMillis, "", jobs...)
		c.elect()
		w = c.join(0, nil, w.instance)
		w.settle(wire.VerdictReject, wire.NoMillis, "", jobs...)
		require.Empty(t, w.stale)
		w.settle(wire.VerdictAck, wire.NoMillis, "", jobs...)
		require.Len(t, w.stale, 1)
	})
}
