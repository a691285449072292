package queue

import (
	"fmt"
	"slices"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/trunkline/trunkline/protocol"
	"github.com/trunkline/trunkline/protocol/attr"
	"github.com/trunkline/trunkline/protocol/batch"
	"github.com/trunkline/trunkline/protocol/wire"
)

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
			w.say(wire.VerdictAck, wire.NoMillis, "", jobs...)
		}
	})
}

func TestLateVerdictOnAFinishedMessageIsStale(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newCluster(t, 1)
		c.publish(0, text("", "a"))
		stalled := c.worker(1, &wire.Policy{LeaseMillis: 1000})
		jobs := stalled.next(1)
		other := c.worker(1, nil)
		other.say(wire.VerdictAck, wire.NoMillis, "", other.next(1)...)
		stalled.say(wire.VerdictExtend, wire.NoMillis, "", jobs...)
		require.Len(t, stalled.stale, 1)
		stalled.say(wire.VerdictAck, wire.NoMillis, "", jobs...)
		require.Len(t, stalled.stale, 2)
	})
}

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

func TestParkedKeyThatFillsTheWindow(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newCluster(t, 1)
		c.publish(0, slices.Repeat([]batch.Record{text("down", "")}, 2*window)...)
		c.publish(0, text("up", "a"))
		w := c.worker(1, nil)
		w.leaving = true // its verdict asks for no further message
		w.say(wire.VerdictPark, wire.NoMillis, "down", w.next(1)...)
		time.Sleep(time.Second)
		w.s.wants(w.Worker, 1)
		require.Equal(t, []string{"a"}, values(w.next(1)))
	})
}

func TestWorkerHearsOfTheLeaderBeforeTheManager(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newCluster(t, 1)
		w := c.worker(1, nil)
		c.publish(0, text("", "a"))
		w.next(1) // stands for a frame that is lost with the leader
		c.partitions[0].Lose()
		c.m = New(c.cfg)
		t.Cleanup(c.m.Close)
		w = c.join(1, nil, w.instance)
		c.partitions[0].Lead()
		require.NoError(t, w.Settle(t.Context(), &wire.Settle{Named: []protocol.Partition{0}}))
		c.m.BecameLeader(protocol.TopicPartition{Topic: topic})
		require.EqualValues(t, 1, w.next(1)[0].attempt)
	})
}
