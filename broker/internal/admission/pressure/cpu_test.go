package pressure

import (
	"slices"
	"testing"

	"github.com/stretchr/testify/require"
)

// A pause or a saturated machine is not starvation, and recovery takes several good windows in a row.
func TestStarvationHysteresis(t *testing.T) {
	starved := func(lost ...float64) bool {
		var h starvation
		for _, l := range lost {
			h.observe(l, 0.1)
		}
		return h.starved
	}
	require.False(t, starved(0.3, 0.5, 0.69, 0.6))
	require.False(t, starved(0.99, 0.1, 0.99, 0.1, 0.99), "pauses")
	require.True(t, starved(0.8, 0.85))
	well := slices.Repeat([]float64{0.1}, recoveryWindows)
	require.True(t, starved(append([]float64{0.8, 0.8}, well[1:]...)...))
	require.False(t, starved(append([]float64{0.8, 0.8}, well...)...))
	again := append([]float64{0.8, 0.8}, well[1:]...)
	require.True(t, starved(append(append(again, 0.5), well[1:]...)...), "it must be well without a break")

	var busy starvation
	for range 3 {
		require.False(t, busy.observe(0.8, 0.5), "it spends half a processor in a quarter of the time")
	}
}
