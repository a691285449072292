package state

import (
	"testing"
	"time"

	"github.com/stretchr/testify/require"
	"pgregory.net/rapid"

	"github.com/trunkline/trunkline/protocol"
)

// gapAfter returns the gap with which a command continues a partition.
func gapAfter(t require.TestingT, s State, command []byte) protocol.Gap {
	c, err := Parse(command)
	require.NoError(t, err)
	_, err = s.ApplyTimeline(nil, &c)
	require.NoError(t, err)
	return s.Gaps()[len(s.Gaps())-1]
}

func TestALaterCopyBeginsAboveWhatAnEarlierOneMayUse(t *testing.T) {
	rapid.Check(t, func(t *rapid.T) {
		seconds := func(name string, most int) time.Duration {
			return time.Duration(rapid.IntRange(0, most).Draw(t, name)) * time.Second
		}
		const day = 24 * 3600
		generation := rapid.Uint32Range(1, 3).Draw(t, "generation")
		highest := protocol.Offset(rapid.Uint64Range(1, 3*OffsetStep).Draw(t, "highest"))
		copyAt := func(lastCut, now time.Time) protocol.Gap {
			s := New(1, 1)
			timeline := Timeline{Forced: true, Generation: generation, MaxOffset: highest, TimeMs: now.UnixMilli()}
			timeline.OffsetBase = CopyBase(highest, lastCut, now)
			if rapid.Bool().Draw(t, "created later") {
				return gapAfter(t, s, FoundingCommand(timeline))
			}
			s.Epoch, s.Next = 1, protocol.Offset(rapid.Uint64Range(0, uint64(highest)).Draw(t, "end"))
			s.recoveries.generation = rapid.Uint32Range(0, generation-1).Draw(t, "restored generation")
			gap := gapAfter(t, s, TimelineCommand(timeline))
			timeline.OffsetBase = 0
			require.GreaterOrEqual(t, gap.To, gapAfter(t, s, TimelineCommand(timeline)).To+OffsetStep, "above a promotion")
			return gap
		}
		cut := time.Date(2027, 2, 1, 0, 0, 0, 0, time.UTC).Add(seconds("cut", 20*day))
		now := cut.Add(seconds("wait", 40*day))
		first := copyAt(cut, now)
		now = now.Add(seconds("use", 40*day))
		second := copyAt(cut.Add(seconds("further cuts", 7*day)), now)
		require.GreaterOrEqual(t, second.To, CopyCeiling(first, now.UnixMilli()))
	})
}

func TestCopiesDifferAlthoughTheLastCutIsInTheFuture(t *testing.T) {
	now := time.Date(2027, 2, 3, 0, 0, 0, 0, time.UTC)
	cut := now.AddDate(1, 0, 0)
	require.EqualValues(t, CopyRate, CopyBase(0, cut, now.Add(time.Second))-CopyBase(0, cut, now))
}
