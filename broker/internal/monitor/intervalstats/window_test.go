package intervalstats

import (
	"testing"
	"time"

	"github.com/stretchr/testify/require"
)

func TestWindowCounterForgets(t *testing.T) {
	var events WindowCounter
	events.Add(30 * time.Second)
	events.Add(5 * time.Minute)
	events.Add(5 * time.Minute)
	require.EqualValues(t, 3, events.Count(9*time.Minute))
	require.EqualValues(t, 2, events.Count(10*time.Minute))
	require.EqualValues(t, 0, events.Count(time.Hour))
	events.Add(time.Hour)
	require.EqualValues(t, 1, events.Count(time.Hour))
}

func TestRestartsAreCountedOnce(t *testing.T) {
	var l RestartTracker
	for _, boot := range []byte{1, 1, 2, 2, 3} {
		l.Observe(7, [16]byte{boot}, time.Minute)
	}
	require.EqualValues(t, 2, l.Count(7, time.Minute), "the first was there before")
	require.EqualValues(t, 0, l.Count(7, time.Hour))
	require.EqualValues(t, 0, l.Count(8, time.Hour))
}
