package access

import (
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/trunkline/trunkline/protocol/wire"
)

func TestConnectionsShareARateEqually(t *testing.T) {
	var meters Meters
	q, now := &wire.Quota{BytesPerSecond: 1000}, time.Now()
	sizes, sent := map[*Meter]int{}, map[*Meter]int{}
	for _, size := range []int{50, 700, 5000} {
		m, _, _ := meters.Join("fleet", 0, nil)
		sizes[m] = size
	}
	for range 60_000 {
		now = now.Add(5 * time.Millisecond)
		for m, size := range sizes {
			if m.Published(q, 0, 0, now) == 0 {
				m.Published(q, size, 1, now)
				sent[m] += size
			}
		}
	}
	for m := range sizes {
		require.InDelta(t, 100_000, sent[m], 7000)
	}
}

func TestOnlyLaterConnectionsInheritADebt(t *testing.T) {
	var meters Meters
	q, now := &wire.Quota{BytesPerSecond: 1000}, time.Now()
	noisy, hangUp, _ := meters.Join("fleet", 0, nil)
	require.Equal(t, 30*time.Second, noisy.Published(q, 31_000, 1, now))
	first := noisy.Snapshot()
	require.Equal(t, time.Minute, noisy.Published(q, 30_000, 1, now))
	require.Equal(t, 30*time.Second, first.Published(q, 0, 0, now))

	quiet, _, _ := meters.Join("fleet", 0, nil)
	require.Equal(t, 20*time.Millisecond, quiet.Published(q, 10, 1, now))
	hangUp()
	now = now.Add(10*time.Second + 10*time.Millisecond)
	require.Zero(t, quiet.Published(q, 0, 0, now))
	again, _, _ := meters.Join("fleet", 0, nil)
	require.Equal(t, 50*time.Second, again.Published(q, 0, 0, now))
	require.Equal(t, 5*time.Second, again.Published(&wire.Quota{BytesPerSecond: 10_000}, 0, 0, now))
}
