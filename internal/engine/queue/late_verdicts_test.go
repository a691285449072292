package queue

import (
	"testing"
	"testing/synctest"

	"github.com/stretchr/testify/require"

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
