package protocol

import (
	"testing"

	"github.com/stretchr/testify/require"
)

func TestGapsAgreeWithCountingOneByOne(t *testing.T) {
	gaps := Gaps{{From: 2, To: 5}, {From: 5, To: 7}, {From: 9, To: 12}}
	var used []Offset
	for end := range Offset(15) {
		require.EqualValues(t, len(used), gaps.Count(0, end))
		require.Zero(t, gaps.Count(end, 0))
		require.Zero(t, gaps.Back(end, 99))
		for i, o := range used {
			require.Equal(t, o+1, gaps.Forward(0, uint64(i+1)))
			require.Equal(t, o, gaps.Back(end, uint64(len(used)-i)))
		}
		if gaps.Skip(end) == end {
			used = append(used, end)
		}
		_, lost := gaps.Lost(end)
		require.Equal(t, end == 3 || end == 4 || end == 6 || end == 10 || end == 11, lost)
	}
	require.Equal(t, []Offset{0, 1, 7, 8, 12, 13, 14}, used)
}
