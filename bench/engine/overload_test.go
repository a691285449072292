package engine

import (
	"context"
	"errors"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/trunkline/trunkline/bench/driver"
	"github.com/trunkline/trunkline/bench/results"
	"github.com/trunkline/trunkline/bench/workload"
)

// shedding is a fake whose fail-fast producers refuse the classes below the most urgent one while shed is set.
type shedding struct {
	*fake
	shed     atomic.Bool
	refusals atomic.Int64
}

type sheddingProducer struct {
	driver.Producer
	sys *shedding
}

func (s *shedding) Producer(ctx context.Context, o driver.ProducerOptions) (driver.Producer, error) {
	p, err := s.fake.Producer(ctx, o)
	if o.FailFast && o.Priority > 0 {
		p = sheddingProducer{p, s}
	}
	return p, err
}

func (p sheddingProducer) Send(ctx context.Context, m *driver.Message) {
	if !p.sys.shed.Load() {
		p.Producer.Send(ctx, m)
		return
	}
	p.sys.refusals.Add(1)
	m.Refuse(errors.New("overloaded"))
}

// runOverload runs two classes on a system with a capacity of 1000 messages a second. The first class is offered 200 of them.
// The function is called when the overload begins.
func runOverload(t *testing.T, factor float64, begun func(*shedding)) (*results.Run, *shedding) {
	t.Helper()
	s := &shedding{fake: newFake()}
	s.slow(time.Millisecond)
	w := small(func(w *workload.Workload) {
		w.ProducerRate, w.MaxInFlight, w.RateFraction, w.OverloadFactor = 0, 10, 0.2, factor
		w.Classes = []workload.Class{{Priority: 0, Share: 0.2 / factor}, {Priority: 20, Share: 1 - 0.2/factor}}
		w.Warmup, w.Duration, w.Recovery = time.Second, 3*time.Second, 4*time.Second
	})
	require.NoError(t, w.Validate())
	r, err := newRun(t.Context(), s, w, Options{pacer: newAlarm, Progress: func(p Progress) {
		if p.Phase == "warm up" {
			time.AfterFunc(lead, func() { begun(s) })
		}
	}})
	require.NoError(t, err)
	out, err := r.do(t.Context())
	require.NoError(t, err)
	requireSound(t, out)
	require.InDelta(t, 1000, out.Maximum, 10)
	return out, s
}

func TestOverloadWithBackPressure(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r, _ := runOverload(t, 4, func(*shedding) {})
		top, bulk := r.Overload.Classes[0], r.Overload.Classes[1]
		require.InDelta(t, 1, r.Overload.Goodput, 0.02)
		require.InDelta(t, 600, top.Offered, 10)
		require.Equal(t, top.Offered, top.Accepted)
		require.Zero(t, bulk.Refused)
		require.Greater(t, bulk.TimedOut, bulk.Accepted)
		require.InDelta(t, sendTimeout.Microseconds(), bulk.PublishP99, 50_000, "the wait for the client counts")
		require.Less(t, top.EndP99, bulk.EndP99/10)
		require.True(t, r.Overload.Recovered)
		require.InDelta(t, 1.2e6, r.Overload.Recovery, 2e5, "the messages that had not timed out came first")
	})
}

func TestOverloadWithRefusals(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r, s := runOverload(t, 400, func(s *shedding) {
			s.shed.Store(true)
			time.AfterFunc(5*time.Second, func() { s.shed.Store(false) })
		})
		top, bulk := r.Overload.Classes[0], r.Overload.Classes[1]
		require.Equal(t, top.Offered, top.Accepted)
		require.InDelta(t, 0.2, r.Overload.Goodput, 0.02)
		require.InEpsilon(t, bulk.Offered, bulk.Refused, 0.001)
		require.Less(t, s.refusals.Load(), bulk.Refused/10, "most refused messages cost nothing")
		require.InDelta(t, 2e6, r.Overload.Recovery, 1e5, "refusals are not normal")
	})
}

func TestOverloadWithoutRecovery(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r, _ := runOverload(t, 4, func(s *shedding) { s.shed.Store(true) })
		require.False(t, r.Overload.Recovered)
		require.EqualValues(t, 4e6, r.Overload.Recovery)
	})
}
