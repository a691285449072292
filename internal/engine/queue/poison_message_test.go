package queue

import (
	"slices"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/trunkline/trunkline/protocol"
	"github.com/trunkline/trunkline/protocol/batch"
	"github.com/trunkline/trunkline/protocol/wire"
)

// reporting makes the worker one that reports its starts.
func (w *worker) reporting() *worker {
	synctest.Wait()
	w.reportsStarts = true
	return w
}

func (w *worker) extend(text string, jobs ...job) {
	w.t.Helper()
	w.settle(wire.VerdictExtend, wire.NoMillis, text, jobs...)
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
		w.expectNone(time.Second / 2)
	})
}

// TestExpiredLeasesAreRememberedBeyondTheReadAhead reloads twice, while the last messages are not in memory.
func TestExpiredLeasesAreRememberedBeyondTheReadAhead(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		const total = readAhead + 200
		c := newCluster(t, 1)
		for range total / 100 {
			c.publish(0, slices.Repeat([]batch.Record{text("", "a")}, 100)...)
		}
		w := c.worker(total, &wire.Policy{LeaseMillis: 1000}).reporting()
		w.next(total)
		w.crash()
		for reload := range uint32(2) {
			c.worker(0, &wire.Policy{LeaseMillis: 2000 + reload})
			time.Sleep(time.Second)
		}
		for n, j := range c.worker(total, nil).reporting().next(total) {
			require.True(t, j.confirm, "message %d", n)
		}
	})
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
					w.settle(wire.VerdictAck, wire.NoMillis, "", jobs...)
				}
				w.Close()
			}
			require.ElementsMatch(t, []string{"a", "b"}, done, "with at most %d attempts", attempts)
		})
	}
}

// TestSuspectIsClearedWhenWorkerSurvives checks that a message which fails in the ordinary way is no longer isolated.
func TestSuspectIsClearedWhenWorkerSurvives(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newCluster(t, 1)
		c.publish(0, text("", "a"))
		for range 2 {
			c.worker(1, &wire.Policy{LeaseMillis: 1000}).next(1)
		}
		w := c.worker(2, nil)
		w.settle(wire.VerdictNack, 0, "", w.next(1)...)
		c.publish(0, text("", "b"))
		require.ElementsMatch(t, []string{"a", "b"}, values(w.next(2)))
	})
}

// TestSuspectBesideOthers checks that a suspect does not wait until a worker is empty.
func TestSuspectBesideOthers(t *testing.T) { synctest.Test(t, testSuspectBesideOthers) }

func testSuspectBesideOthers(t *testing.T) {
	c := newCluster(t, 2)
	p := &wire.Policy{LeaseMillis: 100, MaxAttempts: 2}
	c.publish(0, text("", "a"))
	c.worker(1, p).next(1)
	c.publish(1, text("", "b"))
	busy := c.worker(1, p)
	b := busy.next(1)
	busy.settle(wire.VerdictExtend, 10_000, "", b...)
	busy.expectNone(250 * time.Millisecond) // the other lease ends
	busy.s.addCredit(busy.Worker, 1)
	require.Equal(t, []string{"a"}, values(busy.next(1)))
}

func TestKilledResendLeavesNoSuspects(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newCluster(t, 1)
		c.publish(0, text("", "a"), text("", "b"), text("", "c"))
		for pass := range uint64(4) {
			w, _, err := c.m.Open(t.Context(), &wire.WorkOpen{
				Topic: topic, Subscription: protocol.ResendSubscription, Worker: "pass", Want: 3, Instance: pass + 1,
			})
			require.NoError(t, err)
			(&worker{t: t, Worker: w}).next(3)
			w.Close()
			time.Sleep(2 * defaultLease)
		}
	})
}

// TestUnwitnessedAttemptExhaustsNoMessage loses the leader together with the worker, so that the next leader cannot
// know whether the message was ever delivered.
func TestUnwitnessedAttemptExhaustsNoMessage(t *testing.T) {
	for _, maxAttempts := range []uint32{1, 2} {
		synctest.Test(t, func(t *testing.T) {
			c := newCluster(t, 1)
			c.publish(0, text("", "a"))
			for round := range uint32(4) {
				w := c.worker(1, &wire.Policy{LeaseMillis: 1000, MaxAttempts: maxAttempts})
				require.Equal(t, min(round+1, maxAttempts), w.next(1)[0].attempt)
				c.elect()
				w.crash()
			}
			w := c.worker(1, nil)
			w.next(1)
			w.crash()
			cursor, _ := c.partitions[0].Cursor("work")
			require.EqualValues(t, 1, cursor.Offset, "an attempt that the leader has witnessed ends the message")
		})
	}
}
