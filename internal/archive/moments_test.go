package archive

import (
	"errors"
	"slices"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
)

// cutsAt appends cuts at the given seconds, with a gap wherever they are not consecutive.
func (h *history) cutsAt(seconds ...int64) {
	for _, second := range seconds {
		c := Cut{TimeMs: second * 1000}
		if last := h.head.Cut.TimeMs; c.TimeMs != last+1000 {
			c.Gaps = []Gap{{FromMs: last, ToMs: c.TimeMs}}
		}
		h.head = must(h.archive.Append(h.Context(), h.head, c))
	}
}

// cutOf returns the number of the cut for a second, or 0 if that is refused. The moments that a refusal names must work.
func (h *history) cutOf(second int64) uint64 {
	c, err := h.archive.At(h.Context(), time.Unix(second, 0))
	refusal, refused := errors.AsType[*MomentError](err)
	if !refused {
		return must(c, err).Seq
	}
	for _, nearest := range slices.DeleteFunc([]time.Time{refusal.Earlier, refusal.Later}, time.Time.IsZero) {
		_, err := h.archive.At(h.Context(), nearest)
		require.NoError(h, err)
	}
	return 0
}

func TestNoGapIsForgotten(t *testing.T) {
	h := newHistory(t, 0)
	for i := range int64(5 * maxGaps) {
		h.cutsAt(10*i+10, 10*i+11)
	}
	require.Len(t, must(h.archive.Periods(t.Context())), 5*maxGaps+1)
	require.Zero(t, h.cutOf(5))
	require.EqualValues(t, 3, h.cutOf(11))
}

func TestMomentsAroundAWrongClock(t *testing.T) {
	for name, c := range map[string]struct {
		cuts []int64 // after the first, which is at 1
		want map[int64]uint64
	}{
		"ahead":             {[]int64{2, 900, 901, 10, 11}, map[int64]uint64{2: 2, 5: 0, 11: 6, 12: 0}},
		"ahead, overtaken":  {[]int64{2, 8, 9, 7, 8, 9, 10}, map[int64]uint64{2: 2, 8: 6, 9: 7}},
		"behind, corrected": {[]int64{2, 3, 4, 5, 2, 3, 9}, map[int64]uint64{2: 2, 3: 3, 5: 5, 7: 0, 9: 8}},
		"still behind":      {[]int64{500, 501, 20, 21}, map[int64]uint64{21: 5, 30: 0, 501: 3}},
	} {
		h := newHistory(t, 0)
		h.cutsAt(c.cuts...)
		for second, seq := range c.want {
			require.Equal(t, seq, h.cutOf(second), "%s, second %d", name, second)
		}
	}
}

func TestCutsOfAClockThatWasBehindExpireNothingLater(t *testing.T) {
	h := newHistory(t, 0)
	h.cutsAt(100, 101, 102, 20, 21, 30, 31, 110)
	require.EqualValues(t, 2, must(h.archive.Horizon(t.Context(), h.head.Cut, time.Unix(31, 0))))
}

func TestAConfirmationExtendsOnlyItsCut(t *testing.T) {
	h, ctx := newHistory(t, 0), t.Context()
	h.cutsAt(2)
	require.Zero(t, h.cutOf(50))
	require.NoError(t, h.archive.ConfirmIdle(ctx, h.head.Cut, time.Unix(50, 0)))
	require.EqualValues(t, 2, h.cutOf(50))
	require.Zero(t, h.cutOf(51))

	require.NoError(t, h.store.Delete(ctx, CutName(2)))
	require.Zero(t, h.cutOf(50))
	_, err := h.archive.At(ctx, time.Time{})
	require.ErrorContains(t, err, "the latest cut is lost")
}

func TestAuditFindsChangedContentsInOneOfItsShares(t *testing.T) {
	h, ctx := newHistory(t, 0), t.Context()
	h.cut(0)
	name := h.store.Names(commandsDir)[0]
	require.NoError(t, h.store.Put(ctx, name, make([]byte, len(must(h.store.Get(ctx, name, 0, 0))))))
	found := 0
	for number := range uint32(5) {
		found += len(must(h.archive.Audit(ctx, h.head, Share{number, 5})))
	}
	require.Equal(t, 1, found)
}
