package partition

import (
	"sync/atomic"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/trunkline/trunkline/internal/engine/state"
	"github.com/trunkline/trunkline/protocol"
	"github.com/trunkline/trunkline/protocol/wire"
)

const (
	testLease = 30 * time.Second
	bulk      = 50_000 // records in a batch
)

// leasedSite stands for an archive that covers everything up to a second ago, unless its store is down.
type leasedSite struct {
	downSince atomic.Pointer[time.Time]
	unleased  atomic.Bool
	sent      int // batches
}

func (s *leasedSite) configure(c *Config) {
	c.Version = func() state.Version { return state.VersionRelease05 }
	c.Lease = func() (lease time.Duration, covered time.Time) {
		if covered = time.Now(); s.downSince.Load() != nil {
			covered = *s.downSince.Load()
		}
		if !s.unleased.Load() {
			lease = testLease
		}
		return lease, covered.Add(-time.Second)
	}
}

// send appends a batch, and returns how long that took.
func (s *leasedSite) send(t *testing.T, r *rig) (time.Duration, *protocol.Error) {
	began, done := time.Now(), make(chan Ack, 1)
	require.NoError(t, r.Append(t.Context(), makeBatch(t, 5, protocol.Sequence(s.sent*bulk), bulk, 0), func(a Ack) { done <- a }))
	err := (<-done).Err
	if err == nil {
		s.sent++
	}
	return time.Since(began), err
}

func TestLeadersKeepTheArchivedReservation(t *testing.T) {
	var s leasedSite
	within(t, nil, s.configure, func(t *testing.T, r *rig, _ *acks) {
		r.raft.elect()
		time.Sleep(time.Second)
		require.Equal(t, state.Reservation{Limit: minReserved, Usable: minReserved}, r.m.Reservation())
		s.downSince.Store(new(time.Now()))
		for i := range minReserved / bulk {
			if i%8 == 7 {
				r.raft.elect()
			}
			_, err := s.send(t, r)
			require.Nil(t, err)
		}
		_, err := s.send(t, r)
		require.NotNil(t, err)
		_, next := r.m.Bounds()
		require.EqualValues(t, minReserved, next)

		s.downSince.Store(nil)
		_, err = s.send(t, r)
		require.Nil(t, err)
	})
}

func TestDoubledTrafficOutlastsTheLeaseWithoutTheStore(t *testing.T) {
	var s leasedSite
	within(t, nil, s.configure, func(t *testing.T, r *rig, _ *acks) {
		r.raft.elect()
		sendFor := func(d, every time.Duration) {
			for range d / every {
				took, err := s.send(t, r)
				require.Nil(t, err)
				require.Less(t, took, 10*roundTrip)
				time.Sleep(every)
			}
		}
		sendFor(2*testLease, 2*time.Second)
		_, next := r.m.Bounds()
		require.Less(t, r.m.Reservation().Limit, next+reservedFactor*(15+1)*bulk)
		s.downSince.Store(new(time.Now()))
		sendFor(testLease, time.Second)
	})
}

func TestAnImportWaitsUntilNoPromotionReliesOnTheReservation(t *testing.T) {
	var s leasedSite
	within(t, nil, s.configure, func(t *testing.T, r *rig, _ *acks) {
		r.raft.elect()
		time.Sleep(time.Minute)
		began := time.Now()
		_, err := r.ImportLog(t.Context(), &wire.ImportLog{Action: wire.ImportBegin, Source: 1})
		require.NoError(t, err)
		require.Greater(t, time.Since(began), time.Second)
		_, err = r.activate(t.Context(), "billing")
		require.NotErrorIs(t, err, protocol.ErrTimeout)
		require.Zero(t, r.m.Reservation())
	})
}

func TestALeaderWithoutALeaseDropsTheReservation(t *testing.T) {
	var s leasedSite
	within(t, nil, s.configure, func(t *testing.T, r *rig, _ *acks) {
		r.raft.elect()
		time.Sleep(time.Second)
		s.unleased.Store(true)
		s.downSince.Store(new(time.Now()))
		_, err := s.send(t, r)
		require.Nil(t, err)
		require.Zero(t, r.m.Reservation())
	})
}
