package replay

import (
	"errors"
	"fmt"
	"math/rand/v2"
	"path/filepath"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/trunkline/trunkline/broker/internal/cluster/meta"
	"github.com/trunkline/trunkline/broker/internal/replica/fsm"
	"github.com/trunkline/trunkline/broker/internal/storage/storefs"
	"github.com/trunkline/trunkline/internal/archive"
	"github.com/trunkline/trunkline/internal/engine/state"
	"github.com/trunkline/trunkline/internal/xslices"
	"github.com/trunkline/trunkline/protocol"
	"github.com/trunkline/trunkline/protocol/wire"
)

var plain = wire.TopicConfig{}

func TestFollowingReadsEachObjectOnce(t *testing.T) {
	s, disk := newSource(t), storefs.NewMem()
	a, b, f := s.create("a", plain), s.create("b", wire.TopicConfig{Compacted: true}), s.follower(disk)
	f.reach(s.cut())
	for range 70 {
		s.publish(a, 2, 10)
		s.publish(b, 1, 10)
		require.Equal(t, map[string]int{"cuts": 1, "commands": 1}, f.reach(s.cut()))
	}
	require.Empty(t, f.reach(s.seq()))
	require.NoError(t, f.Close())
	for range 200 {
		s.publish(a, 1, 10)
		s.cut()
	}
	s.base(a)
	a.next.Index++ // an entry of Raft
	f = s.follower(disk)
	reads := f.reach(s.cut())
	require.Zero(t, reads["bases"], "a newer base is no reason to copy the partition again")
	require.Equal(t, 200, reads["commands"])
	result, err := f.Finish()
	require.NoError(t, err)
	require.Equal(t, Group{a.next.Position, a.next.Index - 1}, result.Groups[a.next.Shard])
}

// The history includes topics that are created again (nats-server#6206), pruning (litestream#1084 and #1270), and the
// cursors of consumers that have stopped (pulsar#10054).
func TestAnyCutIsReachedFromAnyDisk(t *testing.T) {
	for seed := range uint64(4) {
		random, s, disk := rand.New(rand.NewPCG(seed, 0)), newSource(t), storefs.NewMem()
		s.maxOpen = int(seed % 2)
		shards, f := []*shard{s.create("a", plain), s.create("b", wire.TopicConfig{Compacted: true})}, s.follower(disk)
		s.cut()
		for range 150 {
			sh := shards[random.IntN(2)]
			s.publish(sh, random.IntN(3), 100)
			switch _, next := sh.partition.Bounds(); random.IntN(14) {
			case 0:
				s.base(sh)
				s.publish(sh, random.IntN(2), 100)
			case 1:
				s.loseLog(sh)
			case 2:
				s.do(sh, state.SetStart(next/2))
				s.do(sh, state.CursorOpen(fmt.Sprint("c", next), next))
			case 3:
				sh.next.Index++
			case 4:
				_, err := s.service.DeleteTopic(t.Context(), wire.DeleteTopic{Name: "a"})
				require.NoError(t, err)
				shards[0] = s.create("a", plain)
			case 5:
				if random.IntN(4) == 0 {
					s.prune()
				}
			}
			switch seq := s.cut(); random.IntN(10) {
			case 0:
				require.NoError(t, f.Close())
				fallthrough
			case 1:
				disk = disk.CrashClone(random)
				f = s.follower(disk)
			case 2:
				f.reach(seq - random.Uint64N(seq-s.oldest))
			case 3, 4, 5:
				f.reach(seq)
				require.Len(t, storefs.Glob(disk, s.dir, "*/data"), 2)
			}
		}
		s.follower(storefs.NewMem()).reach(s.seq())
	}
}

func TestReplicasFollowMoves(t *testing.T) {
	s := newSource(t)
	a, f := s.create("a", plain), s.follower(storefs.NewMem())
	f.reach(s.cut())
	for _, from := range []protocol.BrokerID{1, 2} {
		s.publish(a, 1, 10)
		id, err := s.service.BeginMove(t.Context(), meta.MoveSpec{
			TP: protocol.TopicPartition{Topic: 1}, Add: 3 - from, Remove: from, Brokers: []protocol.BrokerID{from},
		})
		require.NoError(t, err)
		require.NoError(t, s.service.FinishMove(t.Context(), id))
		require.NoError(t, f.Advance(t.Context(), s.cut(), []protocol.BrokerID{1, 2}))
		require.Len(t, storefs.Glob(f.cfg.FS, s.dir, "*/data"), int(from-1))
	}
	require.Equal(t, s.hashes[s.seq()], f.hashes())
}

func TestAMissingObjectIsNamedUntilABaseReplacesIt(t *testing.T) {
	s := newSource(t)
	a, f := s.create("a", plain), s.follower(storefs.NewMem())
	f.reach(s.cut())
	s.publish(a, 1, 10)
	s.cut()
	object := s.state.Cut.Groups[0].Commands[0].Object
	require.NoError(t, s.store.Delete(t.Context(), object))
	require.ErrorContains(t, f.Advance(t.Context(), s.seq(), one), object)
	require.ErrorIs(t, f.Begin(t.Context(), &archive.Timeline{Number: 1}), errNoCut)
	object = s.base(a).Manifest.Object
	f.reach(s.cut())

	data, err := s.store.Get(t.Context(), object, 0, 0)
	require.NoError(t, err)
	data[20]++
	require.NoError(t, s.store.Put(t.Context(), object, data))
	require.ErrorContains(t, s.follower(storefs.NewMem()).Advance(t.Context(), s.seq(), one), object)
}

func TestADifferentHashIsNeverRestored(t *testing.T) {
	s, disk := newSource(t), storefs.NewMem()
	a, f := s.create("a", plain), s.follower(disk)
	f.reach(s.cut())
	s.publish(a, 3, 10)
	a.blocks = a.blocks[1:]
	s.cut()
	for range 2 {
		require.ErrorIs(t, f.Advance(t.Context(), s.seq(), one), ErrDiverged)
		_, err := f.Finish()
		require.Error(t, err)
		f = s.follower(disk)
	}
}

func TestACrashRepeatsOnlyWhatFollowsTheCheckpoint(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s, disk := newSource(t), storefs.NewMem()
		a, f := s.create("a", plain), s.follower(disk)
		for range 100 {
			s.publish(a, 1, 10)
			s.cut()
		}
		var crashed *storefs.Mem
		f.cfg.OnProgress = func(p Progress) {
			if time.Sleep(checkpointEvery / 10); p.Cut == 80 {
				crashed = disk.CrashClone(nil)
			}
		}
		f.reach(s.seq())
		require.LessOrEqual(t, s.follower(crashed).reach(s.seq())["commands"], 30)
	})
}

func TestReadsOverlap(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := newSource(t)
		a := s.create("a", plain)
		for range 320 {
			s.publish(a, 1, 10)
			s.cut()
		}
		f, began := s.follower(storefs.NewMem()), time.Now()
		f.cfg.Archive = distant(s.store)
		f.reach(s.seq())
		require.Less(t, time.Since(began), 64*roundTrip, "in simulated time, for about 1000 requests")
	})
}

func TestAStoreThatFailsNowAndThenDoesNotStopARestore(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := newSource(t)
		a := s.create("a", plain)
		for range 300 {
			s.publish(a, 1, 10)
			s.cut()
		}
		f, calls := s.follower(storefs.NewMem()), 0
		f.fault = func(string) error {
			if calls++; calls%97 == 0 {
				return errors.New("slow down")
			}
			return nil
		}
		f.reach(s.seq())
	})
}

func segmentBytes(t *testing.T, f *follower) (total int64) {
	for _, name := range storefs.Glob(f.cfg.FS, f.cfg.Dir, "*/data/log.*/*.log") {
		info, err := f.cfg.FS.Stat(name)
		require.NoError(t, err)
		total += info.Size()
	}
	return total
}

func TestRetentionFreesTheDisk(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := newSource(t)
		a, f := s.create("a", wire.TopicConfig{RetentionMillis: 10 * 3_600_000, SegmentMillis: 600_000}), s.follower(storefs.NewMem())
		for range 10 {
			s.publish(a, 1, 1000)
			f.reach(s.cut())
			time.Sleep(time.Hour)
		}
		s.base(a)
		late := s.follower(storefs.NewMem())
		late.reach(s.cut())
		for _, left := range []int64{2, 0} {
			s.do(a, state.DeleteBelow(protocol.Offset(10-left)))
			s.cut()
			for _, f := range []*follower{f, late} {
				f.reach(s.seq())
				require.Equal(t, left, segmentBytes(t, f)/1000)
			}
		}
	})
}

func TestTimelines(t *testing.T) {
	s := newSource(t)
	a, idle := s.create("a", plain), s.create("idle", plain)
	s.publish(idle, 1, 10)
	early, behind, ahead := s.cut(), s.follower(storefs.NewMem()), s.follower(storefs.NewMem())
	behind.reach(early)
	s.publish(a, 3, 10)
	s.create("late", plain)
	ahead.reach(s.cut())
	require.Equal(t, map[string]int{"cuts": 1}, ahead.reach(s.promote(s.seq())))
	require.EqualValues(t, 3, ahead.groups[a.next.Shard].partition.Gaps()[0].From)
	ahead.reach(s.promote(early))
	require.Zero(t, ahead.groups[a.next.Shard].partition.Gaps()[0].From)
	require.Zero(t, behind.reach(s.seq())["commands"])
}

// A recovery without a survivor may continue at an index that the follower has already passed, or is just at.
func TestARecoveredGroupIsCopiedAgain(t *testing.T) {
	s := newSource(t)
	a, f := s.create("a", plain), s.follower(storefs.NewMem())
	s.cut()
	s.publish(a, 20, 100<<10)
	s.base(a)
	f.reach(s.cut())

	survivor := s.follower(storefs.NewMem())
	survivor.reach(1)
	a.partition = survivor.groups[a.next.Shard].partition
	a.machine = a.partition
	a.next.Index--
	s.command(a, state.TimelineCommand(state.Timeline{Forced: true, Generation: 1}))
	s.loseLog(a)
	require.Less(t, a.next.Base.Bytes, int64(1<<20), "the lost records are not reused")
	f.reach(s.cut())
}

// demote returns a follower on the source's own directories.
func (s *source) demote() *follower {
	for id, sh := range s.shards {
		if sh.partition != nil {
			require.NoError(s.t, sh.partition.Close())
			require.NoError(s.t, storefs.WriteFileAtomic(s.fs, filepath.Join(s.dir, fmt.Sprint(id), identityFile), nil))
		}
	}
	return s.follower(s.fs)
}

// In nats-server#6552, reversing the direction copies everything.
func TestTheWayBackCopiesNothing(t *testing.T) {
	s := newSource(t)
	a := s.create("a", plain)
	s.cut()
	s.publish(a, 5, 100<<10)
	s.command(a, state.Seal())
	s.promote(s.cut(func(c *archive.Cut) { c.SealedFor = "b" }))
	s.command(a, state.EpochBegin(3, 2, 1, 0))
	f := s.demote()
	f.reach(s.seq())
	require.Less(t, f.progress.Bytes, int64(10<<10))
	require.Empty(t, Unreplicated(s.fs, s.dir))
}

func TestAFormerPrimaryKeepsWhatTheArchiveLacks(t *testing.T) {
	s := newSource(t)
	a, idle := s.create("a", plain), s.create("idle", plain)
	s.publish(a, 5, 10)
	s.publish(idle, 5, 100<<10)
	s.promote(s.cut())
	s.publish(a, 2, 10)
	late := s.create("late", plain)
	f := s.demote()
	f.reach(s.seq())
	require.Less(t, f.progress.Bytes, int64(10<<10))
	aside := storefs.Glob(s.fs, Unreplicated(s.fs, s.dir)[0], "*")
	require.Equal(t, []string{fmt.Sprint(a.next.Shard), fmt.Sprint(late.next.Shard)}, xslices.Map(aside, filepath.Base))
	require.Equal(t, Fork{Stable: 5, Next: 5}, ReadFork(s.fs, aside[0]))
	st, _, err := fsm.ReadCheckpoint(s.fs, filepath.Join(aside[0], dataDir))
	require.NoError(t, err)
	require.EqualValues(t, 7, st.Next)
}

func TestAnOldCopyStaysUntilItsBaseIsLoaded(t *testing.T) {
	for _, config := range []wire.TopicConfig{plain, {Compacted: true}} {
		s := newSource(t)
		a, f := s.create("a", config), s.follower(storefs.NewMem())
		s.publish(a, 5, 10)
		f.reach(s.cut())
		s.publish(a, 1, 10)
		s.loseLog(a)
		object := a.next.Base.Manifest.Object
		require.NoError(t, s.store.Delete(t.Context(), object))
		for range 2 {
			require.ErrorContains(t, f.Advance(t.Context(), s.cut(), one), object)
			st, _, err := fsm.ReadCheckpoint(f.cfg.FS, filepath.Join(f.groups[a.next.Shard].dir, dataDir))
			require.NoError(t, err)
			require.EqualValues(t, 5, st.Next)
		}
		s.base(a)
		s.publish(a, 1, 10)
		f.reach(s.cut())
	}
}

func TestACutWhoseNumberWasReusedIsNotSkipped(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := newSource(t)
		a, f := s.create("a", plain), s.follower(storefs.NewMem())
		s.cut()
		older := s.state
		f.reach(s.cut())
		require.NoError(t, s.store.Delete(t.Context(), archive.CutName(s.seq())))
		s.state = older
		time.Sleep(time.Second)
		s.publish(a, 1, 10)
		s.cut()
		f.reach(s.cut())
	})
}
