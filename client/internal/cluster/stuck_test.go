package cluster

import (
	"testing"
	"time"

	"github.com/stretchr/testify/require"
)

// TestPausesBetweenReseeds grow during a fault, and begin anew with the next one.
func TestPausesBetweenReseeds(t *testing.T) {
	var p peer
	for _, begun := range []time.Time{time.Unix(1e9, 0), time.Unix(1e9, 0).Add(time.Hour)} {
		var taken []int
		for second := range 50 {
			if p.takeReseed(begun.Add(time.Duration(second) * time.Second)) {
				taken = append(taken, second)
			}
		}
		require.Equal(t, []int{0, 1, 3, 7, 15, 30, 45}, taken)
	}
}
