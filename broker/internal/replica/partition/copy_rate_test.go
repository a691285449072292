package partition

import (
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/trunkline/trunkline/internal/engine/state"
	"github.com/trunkline/trunkline/protocol"
)

func TestACopyIsSlowedDownOnlyAboveItsCeiling(t *testing.T) {
	const n, made = 500, 60_000
	gap := protocol.Gap{To: state.OffsetStep, TimeMs: made}
	// write returns when a partition that begins at a time has used the offsets of five seconds.
	write := func(now time.Duration) time.Duration {
		l := copyLimiter{gap: gap}
		for range 5 * state.CopyRate / n {
			now += l.take(gap.To, n, now.Milliseconds())
		}
		return now
	}
	require.Equal(t, 65*time.Second, write(60*time.Second))
	require.InDelta(t, 65*time.Second, write(63*time.Second), float64(2*time.Millisecond), "three seconds were saved up")
	require.Equal(t, 70*time.Second, write(70*time.Second))
	require.Equal(t, 5*time.Second, write(0), "the clock was set back")
}
