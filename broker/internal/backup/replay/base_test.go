package replay

import (
	"context"
	"testing"
	"testing/synctest"

	"github.com/stretchr/testify/require"

	"github.com/trunkline/trunkline/broker/internal/backup/base"
	"github.com/trunkline/trunkline/broker/internal/storage/storefs"
	"github.com/trunkline/trunkline/internal/archive"
	"github.com/trunkline/trunkline/internal/engine/offsetset"
	"github.com/trunkline/trunkline/internal/engine/state"
	"github.com/trunkline/trunkline/internal/objectstore/objectstoretest"
	"github.com/trunkline/trunkline/protocol/wire"
)

// nextBase publishes a base, checks that it restores the records, and returns how many of its bytes are new.
func (s *source) nextBase(sh *shard) (uploaded int64) {
	old := map[archive.Ref]bool{}
	for _, b := range []*archive.Base{s.state.Groups[sh.next.Shard].Base, s.base(sh)} {
		if uploaded = 0; b == nil {
			continue
		}
		parts, err := s.archive.Parts(s.t.Context(), b)
		require.NoError(s.t, err)
		for _, p := range parts {
			if !old[p.Ref] {
				old[p.Ref], uploaded = true, uploaded+p.Length
			}
		}
	}
	f := s.follower(storefs.NewMem())
	f.reach(s.cut())
	for o, next := sh.partition.Bounds(); o < next; o++ {
		if want := sh.partition.ItemAt(uint64(o)); want != [32]byte{} {
			require.Equal(s.t, want, f.groups[sh.next.Shard].partition.ItemAt(uint64(o)))
		}
	}
	return uploaded
}

// Retention must neither stall uploads (redpanda#8945) nor have all records uploaded again.
func TestBasesAreIncremental(t *testing.T) {
	const size = 100 << 10
	s := newSource(t)
	a := s.create("a", plain)
	s.publish(a, 50, size)
	s.cut()
	require.EqualValues(t, 50, s.nextBase(a)/size)
	s.publish(a, 7, size)
	require.EqualValues(t, 7, s.nextBase(a)/size)
	s.do(a, state.DeleteBelow(25))
	require.Less(t, s.nextBase(a), int64(1<<20))
	require.EqualValues(t, 32, s.state.Groups[a.next.Shard].Base.Bytes/size)
	s.prune()
	require.Less(t, s.nextBase(a), int64(size))
}

func TestFinishedJobsLeaveBasesAndFollowers(t *testing.T) {
	const size = 100 << 10
	s := newSource(t)
	a, f := s.create("a", wire.TopicConfig{QueueRetention: true, SegmentBytes: 1 << 20}), s.follower(storefs.NewMem())
	s.publish(a, 50, size)
	f.reach(s.cut())
	s.nextBase(a)
	s.do(a, state.CursorOpen("workers", 40))
	s.do(a, state.MarkHandled(offsetset.Range(1, 40)))
	s.do(a, state.RemoveFinished(0, offsetset.Range(1, 40)))
	require.True(t, a.partition.HasRemovedRanges())
	a.partition.MeasureRemoved(true)
	require.NoError(t, a.partition.Clean(t.Context(), true))
	require.EqualValues(t, 1, s.nextBase(a)/size)
	require.EqualValues(t, 11, s.state.Groups[a.next.Shard].Base.Bytes/size)
	f.reach(s.seq())
	require.LessOrEqual(t, segmentBytes(t, f)/size, int64(20))
}

// In issue 820 of Aiven's tiered storage plugin, an upload hangs for ever.
func TestAHangingStoreDoesNotPinSegments(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := newSource(t)
		a := s.create("a", wire.TopicConfig{SegmentBytes: 1 << 20})
		s.publish(a, 36, 900<<10)
		hanging := &objectstoretest.Faulty{Intercept: func(ctx context.Context, _ objectstoretest.Call, _ func() error) error {
			<-ctx.Done()
			return ctx.Err()
		}}
		failed := make(chan error)
		go func() {
			_, err := base.UploadPartition(t.Context(), archive.New(hanging, nil), a.partition, 0, nil)
			failed <- err
		}()
		synctest.Wait()
		_, holdsLog := a.partition.Streaming(0)
		require.False(t, holdsLog)
		s.do(a, state.DeleteBelow(36))
		require.NoError(t, a.partition.Sync())
		require.True(t, a.partition.HasRemovableSegment())
		require.ErrorIs(t, <-failed, context.DeadlineExceeded)
		require.NoError(t, a.partition.Sync())
		require.False(t, a.partition.HasRemovableSegment())
	})
}

// In redpanda#26052, uploads were stuck once retention had passed the uploaded end, into the middle of a segment.
func TestABaseFollowsRecordsThatExpiredBeforeTheirUpload(t *testing.T) {
	s := newSource(t)
	a, f := s.create("a", plain), s.follower(storefs.NewMem())
	s.publish(a, 2, 100<<10)
	f.reach(s.cut())
	s.nextBase(a)
	s.publish(a, 5, 10)
	s.do(a, state.DeleteBelow(4))
	s.loseLog(a)
	f.reach(s.cut())
	s.nextBase(a)
}
