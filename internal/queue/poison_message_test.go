package queue

import (
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/trunkline/trunkline/protocol/wire"
)

// reporting makes the worker one that reports its starts.
func (w *worker) reporting() *worker {
	synctest.Wait()
	w.starts = true
	return w
}

func (w *worker) extend(text string, jobs ...job) {
	w.t.Helper()
	w.say(wire.VerdictExtend, wire.NoMillis, text, jobs...)
}

// crash ends the stream and waits until the leases have ended.
func (w *worker) crash() {
	w.Close()
	time.Sleep(3 * time.Second)
}

func attemptsOf(jobs []job) map[string]uint32 {
	all := map[string]uint32{}
	for _, j := range jobs {
		all[j.value] = j.attempt
	}
	return all
}

func TestOnlyAnAttemptThatBeganCounts(t *testing.T) {
	for name, meanwhile := range map[string]func(*cluster, *worker, []job) *worker{
		"same leader": func(_ *cluster, w *worker, _ []job) *worker { return w },
		"new policy": func(c *cluster, w *worker, _ []job) *worker {
			c.worker(0, &wire.Policy{LeaseMillis: 1000, MaxAttempts: 9})
			return w
		},
		"new leader": func(c *cluster, w *worker, jobs []job) *worker {
			c.elect()
			w = c.join(0, nil, w.instance).reporting()
			w.extend(wire.BegunText, jobs[0])
			w.extend("", jobs[1:]...)
			return w
		},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				c := newCluster(t, 1)
				w := c.worker(4, &wire.Policy{LeaseMillis: 1000, MaxAttempts: 5}).reporting()
				c.publish(0, text("", "begun"), text("", "prefetched"), text("", "renewed"), text("", "confirmed"))
				jobs := w.next(4)
				w.extend(wire.BegunText, jobs[0])
				w.extend("", jobs[2])
				w.extend(wire.StartText, jobs[3])
				meanwhile(c, w, jobs).crash()
				require.Equal(t, map[string]uint32{"begun": 2, "prefetched": 1, "renewed": 1, "confirmed": 1}, attemptsOf(c.worker(4, nil).next(4)))
			})
		})
	}
}

func TestEveryAttemptOfAWorkerWithoutReportsCounts(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newCluster(t, 1)
		c.publish(0, text("", "a"))
		for attempt := 1; attempt <= 3; attempt++ {
			w := c.worker(1, &wire.Policy{LeaseMillis: 1000})
			j := w.next(1)[0]
			require.EqualValues(t, attempt, j.attempt)
			require.False(t, j.confirm)
			w.crash()
		}
	})
}

// TestPoisonMessageEndsAfterBoundedCrashes crashes each worker before it can report, and has each bring another policy.
func TestPoisonMessageEndsAfterBoundedCrashes(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		const maxAttempts = 2
		c := newCluster(t, 1)
		c.publish(0, text("", "poison"), text("", "prefetched"))
		for crash := range uint32(maxAttempts + 2) {
			w := c.worker(2, &wire.Policy{LeaseMillis: 1000 + crash, MaxAttempts: maxAttempts}).reporting()
			jobs := w.next(2)
			require.Equal(t, map[string]uint32{"poison": max(crash, 2) - 1, "prefetched": 1}, attemptsOf(jobs))
			for _, j := range jobs {
				require.Equal(t, crash > 0, j.confirm)
				if j.confirm && j.value == "poison" {
					w.extend(wire.StartText, j)
				}
			}
			w.crash()
		}
		w := c.worker(2, nil)
		require.Equal(t, map[string]uint32{"prefetched": 1}, attemptsOf(w.next(1)))
		w.none(time.Second / 2)
	})
}
