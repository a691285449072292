package queue

import (
	"slices"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/trunkline/trunkline/protocol/batch"
	"github.com/trunkline/trunkline/protocol/wire"
)

// TestWorkersKeepTheLeaseThatTheyWereTold: they renew by it, and do not hear of a newer policy.
func TestWorkersKeepTheLeaseThatTheyWereTold(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newCluster(t, 1)
		c.publish(0, text("", "a"))
		old := c.worker(1, &wire.Policy{LeaseMillis: 30_000})
		jobs := old.next(1)
		newer := c.worker(1, &wire.Policy{LeaseMillis: 1000})
		for range 2 {
			newer.none(20 * time.Second)
			old.say(wire.VerdictExtend, wire.NoMillis, "", jobs...)
		}
		require.Empty(t, old.stale)
	})
}

// TestLeaseThatIsTold is that of the subscription, not of a policy that does not count.
func TestLeaseThatIsTold(t *testing.T) {
	c := newCluster(t, 1)
	c.worker(0, &wire.Policy{LeaseMillis: 1000})
	for _, p := range []*wire.Policy{nil, {LeaseMillis: 60_000}} {
		c.elect()
		_, ok, err := c.m.Open(t.Context(), &wire.WorkOpen{Topic: topic, Subscription: "work", Worker: "w", Again: true, Policy: p})
		require.NoError(t, err)
		require.EqualValues(t, 1000, ok.LeaseMillis)
	}
}

// TestWorkerThatDiesOnce: what it had goes out together again. One by one that would take all other workers for a long time.
func TestWorkerThatDiesOnce(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newCluster(t, 1)
		c.publish(0, slices.Repeat([]batch.Record{text("", "a")}, 100)...)
		dies := c.worker(100, &wire.Policy{LeaseMillis: 1000})
		dies.next(100)
		dies.Close()
		died := time.Now()
		c.worker(100, nil).next(100)
		require.Less(t, time.Since(died), 2*time.Second)
	})
}

// TestMessageThatKillsWorkers does not use up the attempts of others, and does not keep them waiting for ever.
func TestMessageThatKillsWorkers(t *testing.T) {
	for _, attempts := range []uint32{0, 2, 3, 10} {
		synctest.Test(t, func(t *testing.T) {
			c := newCluster(t, 1)
			c.publish(0, text("", "a"), text("", "poison"), text("", "b"))
			var done []string
			for range 5 {
				w := c.worker(3, &wire.Policy{LeaseMillis: 1000, MaxAttempts: attempts})
				for w.read(2*time.Second, func() bool { return len(w.got) > 0 }) == nil && !slices.Contains(values(w.got), "poison") {
					jobs := w.next(len(w.got))
					done = append(done, values(jobs)...)
					w.say(wire.VerdictAck, wire.NoMillis, "", jobs...)
				}
				w.Close()
			}
			require.ElementsMatch(t, []string{"a", "b"}, done, "with at most %d attempts", attempts)
		})
	}
}

// TestAloneUntilAWorkerSurvives: a message that fails like any other takes no worker for itself.
func TestAloneUntilAWorkerSurvives(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newCluster(t, 1)
		c.publish(0, text("", "a"))
		for range 2 {
			c.worker(1, &wire.Policy{LeaseMillis: 1000}).next(1)
		}
		w := c.worker(2, nil)
		w.say(wire.VerdictNack, 0, "", w.next(1)...)
		c.publish(0, text("", "b"))
		require.ElementsMatch(t, []string{"a", "b"}, values(w.next(2)))
	})
}
