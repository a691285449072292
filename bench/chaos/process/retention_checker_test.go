package process

import (
	"testing"
	"time"

	"github.com/stretchr/testify/require"
)

func TestRetentionByAgeIsJudgedByTheClockOfTheHarness(t *testing.T) {
	a := newAges(2, 10*time.Second)
	begun := time.Now().Add(-30 * time.Second)
	for n := range 20 { // one a second
		a.published(1, begun.Add(time.Duration(n)*time.Second))
	}
	removed, err := a.look(1, 5, begun.Add(14*time.Second))
	require.NoError(t, err, "offset 4 was sent 10 s before")
	require.Equal(t, 5, removed)
	removed, err = a.look(1, 3, begun.Add(14*time.Second))
	require.NoError(t, err, "a replica that is behind")
	require.Zero(t, removed)

	removed, err = a.look(1, 18, begun.Add(20*time.Second))
	require.ErrorContains(t, err, "partition 1: offset 17 was removed 3s after it was sent")
	require.Equal(t, 13, removed)

	require.NoError(t, a.left(begun.Add(18*time.Second)))
	require.ErrorContains(t, a.left(begun.Add(19*time.Second)), "partition 1: offset 18 is there")
}
