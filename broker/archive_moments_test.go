package broker

import (
	"sync/atomic"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/trunkline/trunkline/broker/internal/cluster/meta"
	"github.com/trunkline/trunkline/client"
	"github.com/trunkline/trunkline/internal/archive"
	"github.com/trunkline/trunkline/protocol/wire"
)

// recordsAt returns how many records the only partition of the topic "t" has in a restore to a time.
func (r *archiverRig) recordsAt(at time.Time) int {
	r.t.Helper()
	cut, err := r.archive.At(r.t.Context(), at)
	require.NoError(r.t, err)
	return r.restored(cut.Seq, "t")[0]
}

func (r *archiverRig) refusalOf(at time.Time) (refusal *archive.MomentError) {
	r.t.Helper()
	_, err := r.archive.At(r.t.Context(), at)
	require.ErrorAs(r.t, err, &refusal)
	return refusal
}

// publishAndPause publishes a record, and returns a time well between it and the next.
func (r *archiverRig) publishAndPause() time.Time {
	r.publish(1)
	time.Sleep(10 * time.Second)
	return time.Now().Add(-5 * time.Second)
}

func TestTheArchiveTellsAnIdleClusterFromAStoppedBackup(t *testing.T) {
	simulate(t, func(t *testing.T) {
		r := newArchiverRig(t, 1, nil)
		r.topic("t", 1, 1)
		r.publishAndPause()
		time.Sleep(time.Minute)
		require.Equal(t, 1, r.recordsAt(time.Now()))

		r.hangs.Store("c")
		stopped, during := time.Now(), r.publishAndPause()
		refusal := r.refusalOf(during)
		require.WithinDuration(t, stopped, refusal.Earlier, archive.IdleEvery)
		require.Zero(t, refusal.Later)

		r.restart(1)
		s := r.awaitError("hangs")
		require.NotZero(t, s.Cut)
		require.InDelta(t, time.Since(stopped).Milliseconds(), s.LagMillis, 5000, "the restart has not reset the lag")
		r.hangs.Store("")
		r.flush()
		refusal = r.refusalOf(during)
		require.Equal(t, 1, r.recordsAt(refusal.Earlier))
		require.Equal(t, 2, r.recordsAt(refusal.Later))
	})
}

func TestAnIdleClusterHasNoGapAfterItsCoordinatorHasLeft(t *testing.T) {
	simulate(t, func(t *testing.T) {
		r := newArchiverRig(t, 3, nil)
		r.topic("t", 1, 3)
		r.publishAndPause()
		idle := time.Now().Add(-2 * time.Second)
		r.close(r.any().meta.Leader())
		r.flush()
		require.Equal(t, 1, r.recordsAt(idle))
	})
}

func TestTheArchiveSurvivesAClockThatWasWrong(t *testing.T) {
	for _, wrong := range []time.Duration{40 * 24 * time.Hour, -40 * 24 * time.Hour} {
		for _, restarts := range []bool{false, true} {
			simulate(t, func(t *testing.T) {
				var offset atomic.Int64
				r := newArchiverRig(t, 1, func(c *Config) {
					c.Archive.Retention = 80 * time.Second
					c.machine.Wall = func() time.Time { return time.Now().Add(time.Duration(offset.Load())) }
				})
				setClock := func(d time.Duration) {
					r.flush()
					if offset.Store(int64(d)); restarts {
						r.restart(1)
					}
				}
				r.topic("t", 1, 1)
				r.await("the level", func() bool { return r.any().meta.Image().Level >= meta.LevelRelease05 })
				before := r.publishAndPause()
				setClock(wrong)
				during := r.publishAndPause()
				setClock(0)
				after := r.publishAndPause()
				r.publishAndPause()
				require.Equal(t, 1, r.recordsAt(before))
				r.refusalOf(during)
				require.Equal(t, 3, r.recordsAt(after))

				time.Sleep(3 * time.Minute)
				_, err := r.archive.At(t.Context(), after)
				require.ErrorIs(t, err, archive.ErrPruned)
			})
		}
	}
}

func TestTheIntervalSpacesCutsButDelaysNoFlush(t *testing.T) {
	simulate(t, func(t *testing.T) {
		r := newArchiverRig(t, 1, func(c *Config) { c.Archive.Interval = 10 * time.Second })
		r.topic("t", 1, 1)
		first := r.flush().Cut
		for range 60 {
			r.publish(1)
			time.Sleep(time.Second)
		}
		r.publish(1)
		last := r.flush().Cut
		require.InDelta(t, 7, last.Seq-first.Seq, 1)
		require.Equal(t, first.Gaps, last.Gaps)
		require.Equal(t, []int{61}, r.restored(last.Seq, "t"))
	})
}

func TestADeletionThatCannotBeArchivedIsRefused(t *testing.T) {
	simulate(t, func(t *testing.T) {
		r := newArchiverRig(t, 1, nil)
		r.topic("t", 1, 1)
		r.flush()
		r.hangs.Store("c")
		r.publish(1)
		_, err := r.any().meta.DeleteTopic(t.Context(), wire.DeleteTopic{Name: "t"})
		require.ErrorIs(t, err, client.ErrInUse)
		_, err = r.any().meta.DeleteTopic(t.Context(), wire.DeleteTopic{Name: "typo"})
		require.ErrorIs(t, err, client.ErrTopicNotFound)
		_, err = r.any().meta.DeleteTopic(t.Context(), wire.DeleteTopic{Name: "t", Unarchived: true})
		require.NoError(t, err)
	})
}
