package backend

import (
	"testing"
	"time"

	"github.com/stretchr/testify/require"
)

// TestOneTimerWatchesACredential, however often rights change while the client is connected.
func TestOneTimerWatchesACredential(t *testing.T) {
	timers := 0
	p := &Principal{b: &Backend{cfg: Config{Now: func() time.Time {
		timers++
		return time.Now()
	}}}}
	ends := time.Now().Add(time.Hour)
	for range 3 {
		p.recheckAt(ends)
	}
	require.Equal(t, 1, timers)
	p.recheckAt(ends.Add(-time.Minute))
	require.Equal(t, 2, timers, "it ends earlier now")
	p.expiry.Stop()
}
