package partition

import (
	"bytes"
	"context"
	"errors"
	"io"
	"math"
	"os"
	"slices"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/trunkline/trunkline/broker/internal/replica/fsm"
	"github.com/trunkline/trunkline/internal/engine/state"
	"github.com/trunkline/trunkline/internal/engine/topicrules"
	"github.com/trunkline/trunkline/protocol"
)

// The log stays within its limit while entries of very different sizes arrive faster than the timer fires, and across restarts.
func TestLogLimitHoldsWithMixedSizes(t *testing.T) {
	const limit, largest = 100_000, 20_000
	var cfg Config
	change := func(c *Config) { c.MaintenanceEvery, c.CompactBytes = time.Hour, limit; cfg = *c }
	within(t, nil, change, func(t *testing.T, r *rig, _ *acks) {
		for range 5 {
			for _, size := range append(slices.Repeat([]int{10}, 500), slices.Repeat([]int{largest}, 13)...) {
				r.raft.apply(make([]byte, size))
				synctest.Wait()
				_, bytes := r.raft.LogSize(0, 0)
				require.Less(t, bytes, uint64(limit+limit/turnsPerLog))
			}
			_, bytes := r.raft.LogSize(0, 0)
			require.Greater(t, bytes, uint64(limit/2-largest), "followers need the newest half")
			r.restart(t, cfg)
		}
	})
}

// slowCompactor is a Node whose compactions wait until release is closed.
type slowCompactor struct {
	Node
	release chan struct{}
}

func (s slowCompactor) Compact(ctx context.Context, shard, keepFrom uint64) error {
	select {
	case <-s.release:
		return s.Node.Compact(ctx, shard, keepFrom)
	case <-ctx.Done():
		return ctx.Err()
	}
}

func TestAppendsWaitForMaintenanceOnlyWithASizeLimit(t *testing.T) {
	release := func() {}
	change := func(c *Config) {
		slow := slowCompactor{c.Node, make(chan struct{})}
		c.Node, release = slow, sync.OnceFunc(func() { close(slow.release) })
	}
	within(t, nil, change, func(t *testing.T, r *rig, _ *acks) {
		defer release()
		publish := func(seq protocol.Sequence) error {
			ctx, cancel := context.WithTimeout(t.Context(), time.Second)
			defer cancel()
			return r.Append(ctx, makeBatch(t, 5, seq, 1, 1), func(Ack) {})
		}
		r.raft.elect()
		time.Sleep(10 * roundTrip)
		r.SetRetention(0, 1)
		r.raft.apply(make([]byte, r.logLimit()))
		synctest.Wait()
		require.Error(t, publish(0), "the compaction has not ended")
		r.SetRetention(0, 0)
		require.NoError(t, publish(0))
		r.SetRetention(0, 1)
		time.AfterFunc(time.Second/2, release)
		require.NoError(t, publish(1))
	})
}

func TestAppendsDoNotWaitForASnapshotStream(t *testing.T) {
	within(t, nil, func(c *Config) { c.Node = slowCompactor{c.Node, nil} }, func(t *testing.T, r *rig, _ *acks) {
		r.raft.elect()
		time.Sleep(10 * roundTrip)
		r.SetRetention(0, 1)
		r.raft.apply(make([]byte, r.logLimit()))
		synctest.Wait()
		_, err := r.m.PrepareSnapshot()
		require.NoError(t, err)
		ctx, cancel := context.WithTimeout(t.Context(), time.Second)
		defer cancel()
		require.NoError(t, r.Append(ctx, makeBatch(t, 5, 0, 1, 1), func(Ack) {}))
	})
}

func TestLogLimitFollowsTheTopicSize(t *testing.T) {
	const mib = 1 << 20
	require.EqualValues(t, 64*mib, topicrules.LogLimit(0, mib, 64*mib), "no size limit")
	require.EqualValues(t, 64*mib, topicrules.LogLimit(math.MaxUint64, 64*mib, 64*mib))
	require.EqualValues(t, 20*mib, topicrules.LogLimit(16*mib, 64*mib, 64*mib))
	require.EqualValues(t, topicrules.MinLogLimit, topicrules.LogLimit(1, mib, 64*mib))
	require.EqualValues(t, mib, topicrules.LogLimit(1, mib, mib), "the configured limit is never exceeded")
}

func TestCompaction(t *testing.T) {
	change := func(c *Config) { c.MaintenanceEvery, c.CompactBytes = time.Second, 10_000 }
	within(t, nil, change, func(t *testing.T, r *rig, a *acks) {
		r.raft.elect()
		time.Sleep(2 * time.Second)
		compacted, _, _ := r.raft.seen()
		require.Empty(t, compacted)
		for n := range 60 { // about 200 bytes each
			r.send(t, a, 5, n)
			time.Sleep(2 * roundTrip)
		}
		time.Sleep(2 * time.Second)
		compacted, _, _ = r.raft.seen()
		require.Len(t, compacted, 1)
		require.Less(t, compacted[0], r.m.Applied())
		time.Sleep(time.Minute)
		compacted, _, _ = r.raft.seen()
		require.Len(t, compacted, 1, "nothing was applied since")
	})
}

// A quiet partition does not keep its Raft log until that is large, but for a replica that is away.
func TestCompactionByAge(t *testing.T) {
	var away atomic.Bool
	change := func(c *Config) {
		c.MaintenanceEvery, c.CompactAfter, c.AllPresent = time.Second, time.Minute, func() bool { return !away.Load() }
	}
	within(t, nil, change, func(t *testing.T, r *rig, a *acks) {
		sent := 0
		write := func(bytes uint64) (applied uint64) {
			for until := r.m.AppliedBytes() + bytes; r.m.AppliedBytes() < until; sent++ {
				r.send(t, a, 5, sent)
				time.Sleep(2 * roundTrip)
			}
			return r.m.Applied()
		}
		after := func(d time.Duration) []uint64 {
			time.Sleep(d)
			compacted, _, _ := r.raft.seen()
			return compacted
		}
		r.raft.elect()
		time.Sleep(2 * time.Second)
		write(minAged / 2)
		require.Empty(t, after(5*time.Minute), "too little")
		write(minAged / 2)
		require.Empty(t, after(30*time.Second), "too young")
		old := write(minAged)
		away.Store(true)
		require.Empty(t, after(5*time.Minute), "the replica will ask for it")
		away.Store(false)
		require.Empty(t, after(30*time.Second), "it has had no time to")
		write(1000)
		require.Equal(t, []uint64{old}, after(35*time.Second), "what is younger stays")
		require.Len(t, after(5*time.Minute), 1)
	})
}

// After a start it takes a while until all replicas are open. What was applied before is no reason to compact: all would do it at once.
func TestNoCompactionForWhatWasThere(t *testing.T) {
	var cfg Config
	change := func(c *Config) {
		c.MaintenanceEvery, c.CompactEntries = time.Second, 20
		cfg = *c
	}
	within(t, nil, change, func(t *testing.T, r *rig, a *acks) {
		r.raft.elect()
		time.Sleep(2 * time.Second)
		for n := range 30 {
			r.send(t, a, 5, n)
			time.Sleep(2 * roundTrip)
		}
		time.Sleep(2 * time.Second)
		before, _, _ := r.raft.seen()
		require.Len(t, before, 1)
		r.Partition.Close()
		require.NoError(t, r.m.Close())
		r.m = fsm.New(fsm.Config{FS: r.fs, Dir: "p", Partition: testTP})
		cfg.FSM = r.m
		p, err := New(cfg)
		require.NoError(t, err)
		r.Partition = p
		time.Sleep(5 * time.Second)
		_, err = r.m.Open(nil)
		require.NoError(t, err)
		time.Sleep(5 * time.Second)
		after, _, _ := r.raft.seen()
		require.Len(t, after, 1)
	})
}

// While a replica is brought up with a snapshot, the log behind the snapshot stays: or it would never catch up under
// load.
func TestCompactionWaitsForSnapshotStreams(t *testing.T) {
	change := func(c *Config) { c.MaintenanceEvery, c.CompactBytes = time.Second, 10_000 }
	within(t, nil, change, func(t *testing.T, r *rig, a *acks) {
		write := func(from, to int) {
			for n := from; n < to; n++ {
				r.send(t, a, 5, n)
				time.Sleep(2 * roundTrip)
			}
			time.Sleep(2 * time.Second)
		}
		r.raft.elect()
		write(0, 5)
		frozen, err := r.m.PrepareSnapshot()
		require.NoError(t, err)
		streamed := r.m.Applied()
		write(5, 60)
		compacted, _, _ := r.raft.seen()
		require.Empty(t, compacted, "in progress")
		require.NoError(t, r.m.SaveSnapshot(frozen, io.Discard, nil))
		time.Sleep(streamGrace / 2)
		compacted, _, _ = r.raft.seen()
		require.Empty(t, compacted, "the replica writes it to its disk")
		time.Sleep(streamGrace)
		compacted, _, _ = r.raft.seen()
		require.Len(t, compacted, 1)
		require.Greater(t, compacted[0], streamed)

		_, err = r.m.PrepareSnapshot() // of a stream that never ends
		require.NoError(t, err)
		write(60, 60+maxHeld*60)
		compacted, _, _ = r.raft.seen()
		require.Len(t, compacted, 1, "the log is not longer than the partition")
		_, next := r.m.Bounds()
		_, err = r.Do(t.Context(), state.SetStart(next))
		require.NoError(t, err)
		time.Sleep(3 * time.Second)
		compacted, _, _ = r.raft.seen()
		require.Len(t, compacted, 2, "the bound")

		r.raft.slowest.Store(math.MaxUint64)
		write(60+maxHeld*60, 90+maxHeld*60)
		compacted, _, _ = r.raft.seen()
		require.Len(t, compacted, 3, "every replica has caught up")
	})
}

// An idle partition does not keep what retention dropped: Dragonboat may not sync it for a long time.
func TestDroppedSegmentsAreDeleted(t *testing.T) {
	change := func(c *Config) { c.MaintenanceEvery = time.Second }
	within(t, nil, change, func(t *testing.T, r *rig, a *acks) {
		files := func() int {
			entries, err := r.fs.ReadDir("p/log.00000001")
			require.NoError(t, err)
			return len(entries)
		}
		r.raft.elect()
		for n := range 40 {
			r.send(t, a, 5, n)
			time.Sleep(2 * roundTrip)
		}
		before := files()
		_, next := r.m.Bounds()
		_, err := r.Do(t.Context(), state.SetStart(next))
		require.NoError(t, err)
		time.Sleep(3 * time.Second)
		require.Less(t, files(), before)
	})
}

func TestRetention(t *testing.T) {
	change := func(c *Config) { c.MaintenanceEvery, c.RetentionEvery = time.Second, time.Minute }
	within(t, nil, change, func(t *testing.T, r *rig, a *acks) {
		r.raft.elect()
		raw := makeBatch(t, 5, 0, 1, 1)
		require.NoError(t, r.Append(t.Context(), raw, func(Ack) {}))
		time.Sleep(2 * time.Minute)
		n := r.raft.proposals()
		r.SetRetention(0, 0)
		time.Sleep(2 * time.Minute)
		require.Equal(t, n, r.raft.proposals(), "no limit")
		// One segment that is not sealed is all there is, and stays: nothing is proposed for it.
		r.SetRetention(1000, 1)
		time.Sleep(2 * time.Minute)
		start, _ := r.m.Bounds()
		require.Equal(t, r.m.RetentionPoint(time.Now().UnixMilli(), 1000, 1), start)
	})
}

// restart puts another Partition in the rig's place, on the same machine.
func (r *rig) restart(t *testing.T, cfg Config) {
	r.Partition.Close()
	p, err := New(cfg)
	require.NoError(t, err)
	r.Partition = p
}

// A partition that has been quiet since the broker started does not keep the Raft log from before for ever.
func TestWhatWasThereIsCompactedByAge(t *testing.T) {
	var cfg Config
	change := func(c *Config) {
		c.MaintenanceEvery, c.CompactAfter = time.Second, time.Minute
		cfg = *c
	}
	within(t, nil, change, func(t *testing.T, r *rig, a *acks) {
		r.raft.elect()
		for n := 0; r.m.LogBytes() < minAged; n++ {
			r.send(t, a, 5, n)
			time.Sleep(2 * roundTrip)
		}
		r.restart(t, cfg)
		time.Sleep(10 * time.Minute)
		compacted, _, _ := r.raft.seen()
		require.Equal(t, []uint64{r.m.Applied()}, compacted)
	})
}

// TestRestartsDoNotPutCompactionOff: no life of the replica is long enough to reach a bound, or an age.
func TestRestartsDoNotPutCompactionOff(t *testing.T) {
	for name, bound := range map[string]func(*Config){
		"entries": func(c *Config) { c.CompactEntries = 40 },
		"bytes":   func(c *Config) { c.CompactBytes = 8000 },
	} {
		t.Run(name, func(t *testing.T) {
			var cfg Config
			change := func(c *Config) { c.MaintenanceEvery = time.Second; bound(c); cfg = *c }
			within(t, nil, change, func(t *testing.T, r *rig, _ *acks) {
				for range 20 {
					r.restart(t, cfg)
					time.Sleep(15 * time.Second)
					for range 5 {
						r.raft.apply(make([]byte, 200))
					}
					time.Sleep(15 * time.Second)
				}
				compacted, _, _ := r.raft.seen()
				require.Len(t, compacted, 4, "of 100 entries, as without restarts")
			})
		})
	}
}

// The Raft log may share a file with a damaged segment.
func TestDamageIsPassedByASnapshot(t *testing.T) {
	within(t, nil, func(c *Config) { c.MaintenanceEvery = time.Second }, func(t *testing.T, r *rig, a *acks) {
		r.raft.elect()
		for n := 0; r.m.LogBytes() < 10<<10; n++ {
			r.send(t, a, 5, n)
			time.Sleep(2 * roundTrip)
		}
		f, err := r.fs.OpenFile("p/log.00000001/00000000000000000000.log", os.O_RDWR)
		require.NoError(t, err)
		_, err = f.WriteAt([]byte("damage"), 50)
		require.NoError(t, err)
		require.NoError(t, r.m.Scrub(t.Context(), func(int) error { return nil }))
		time.Sleep(time.Minute)
		compacted, _, _ := r.raft.seen()
		require.Equal(t, []uint64{1}, compacted, "once, and followers keep what they need")
	})
}

// TestAFailedCheckpointIsTold at once: the next command of a quiet partition may be the one with which it takes over from a dead leader.
func TestAFailedCheckpointIsTold(t *testing.T) {
	var failed atomic.Pointer[error]
	change := func(c *Config) { c.MaintenanceEvery, c.OnFailed = time.Second, func(err error) { failed.Store(&err) } }
	within(t, nil, change, func(t *testing.T, r *rig, _ *acks) {
		require.NoError(t, r.fs.RemoveAll("p"))
		r.raft.elect()
		time.Sleep(checkpointEvery + 3*time.Second)
		require.NotNil(t, failed.Load())
		require.ErrorContains(t, *failed.Load(), "the file is missing")
	})
	failed.Store(nil)
	within(t, nil, change, func(t *testing.T, r *rig, _ *acks) {
		require.NoError(t, r.m.Close())
		time.Sleep(checkpointEvery + 3*time.Second)
		require.Nil(t, failed.Load(), "Raft closes the machine of a replica that was removed")
	})
}

// TestCheckpoints: a replica writes one in each period in which it applied something, at a moment of its own.
func TestCheckpoints(t *testing.T) {
	moments := map[time.Duration]bool{}
	for range 8 {
		within(t, nil, func(c *Config) { c.MaintenanceEvery = time.Second }, func(t *testing.T, r *rig, a *acks) {
			checkpoint := func() []byte {
				f, err := r.fs.Open("p/checkpoint")
				if errors.Is(err, os.ErrNotExist) {
					return nil
				}
				require.NoError(t, err)
				defer func() { require.NoError(t, f.Close()) }()
				b := make([]byte, 4096)
				n, _ := f.ReadAt(b, 0)
				return b[:n]
			}
			r.raft.elect()
			for n := range 2 {
				r.send(t, a, 5, n)
				time.Sleep(2 * roundTrip)
				waited := time.Duration(0)
				for before := checkpoint(); bytes.Equal(before, checkpoint()); waited += time.Second {
					require.Less(t, waited, checkpointEvery+3*time.Second)
					time.Sleep(time.Second)
				}
			}
			moments[r.age().Round(10*time.Second)] = true
		})
	}
	require.Greater(t, len(moments), 1)
}

// Only the first change ends a rest. If later ones set the timer again, they would put off a turn that is due.
func TestChangesDoNotPostponeTheTurnAfterARest(t *testing.T) {
	within(t, nil, func(c *Config) { c.MaintenanceEvery, c.RetentionEvery = time.Second, time.Hour }, func(t *testing.T, r *rig, _ *acks) {
		for resting := false; !resting; {
			time.Sleep(time.Second)
			r.Partition.mu.Lock()
			resting = r.maintenance.resting
			r.Partition.mu.Unlock()
		}
		last := r.maintenance.last.Load()
		for range 20 {
			r.SetRetention(0, 0)
			time.Sleep(100 * time.Millisecond)
		}
		require.NotSame(t, last, r.maintenance.last.Load())
	})
}
