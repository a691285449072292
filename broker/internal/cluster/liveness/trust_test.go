package liveness

import (
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/trunkline/trunkline/protocol"
)

// TestIdleBrokers has two brokers that announce a generation, and a third of an earlier release that does not.
func TestIdleBrokers(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		type trust = map[protocol.BrokerID]uint64
		h := newHub(3)
		var generation, pings atomic.Uint64
		var stalled, busy atomic.Bool
		generation.Store(20)
		configs := []Config{h.config(1), h.config(2), h.config(3)}
		configs[0].Generation, configs[0].OnTick = func() uint64 { return 10 }, func(time.Time) { pings.Add(1) }
		configs[1].Generation, configs[1].DiskStalled = generation.Load, stalled.Load
		var ds []*Detector
		for _, cfg := range configs {
			cfg.Idle = func() bool { return !busy.Load() }
			ds = append(ds, New(cfg))
		}
		for _, d := range ds {
			d.Start(t.Context())
			defer d.Close()
		}
		pingsIn := func(d time.Duration) uint64 {
			pings.Store(0)
			time.Sleep(d)
			synctest.Wait()
			return pings.Load()
		}
		pingsIn(2 * settleTime)
		require.True(t, ds[0].Settled())
		require.Equal(t, trust{1: 10, 2: 20}, ds[0].Trusted())
		require.EqualValues(t, 10, pingsIn(time.Second))

		busy.Store(true)
		generation.Store(21)
		require.InDelta(t, 20, pingsIn(time.Second), 1)
		require.Equal(t, trust{1: 10, 2: 21}, ds[0].Trusted())
		busy.Store(false)

		stalled.Store(true)
		pingsIn(time.Second)
		require.Equal(t, trust{1: 10}, ds[0].Trusted())
		require.Empty(t, ds[1].Trusted())
		stalled.Store(false)

		pingsIn(2 * settleTime)
		h.off(2, true)
		pingsIn(DefaultSilentAfter + DefaultPingInterval)
		require.True(t, deposes(ds[0], 2, ids(1, 2, 3)), "idleness must not delay the detection")
		require.Equal(t, trust{1: 10}, ds[0].Trusted())
		require.False(t, ds[0].Settled())
	})
}

func TestPeerThatDoesNotHearUsIsNotTrusted(t *testing.T) {
	s := newSim(2)
	s.run(4 * testInterval)
	c := s.cores[1]
	require.True(t, c.trusts(s.now, c.peers[2]))
	m := s.cores[2].next(s.now)
	m.sights[0].silent = c.silent
	c.ping(s.now, 2, m)
	require.True(t, c.alive(s.now, 2))
	require.False(t, c.trusts(s.now, c.peers[2]))
}
