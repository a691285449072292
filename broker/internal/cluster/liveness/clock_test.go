package liveness

import (
	"context"
	"log/slog"
	"math/rand/v2"
	"slices"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"
	"pgregory.net/rapid"
)

const day = 24 * time.Hour

func TestAgree(t *testing.T) {
	for _, c := range []struct {
		name         string
		own          time.Duration
		others       []time.Duration
		agreed       time.Duration
		ahead, apart time.Duration
	}{
		{"alone", day, nil, day, 0, 0},
		{"near", 9 * time.Second, []time.Duration{0, time.Second}, 9 * time.Second, 0, 0},
		{"ahead", 30 * day, []time.Duration{0, time.Second}, time.Second, 30*day - time.Second, 0},
		{"behind", -day, []time.Duration{0, time.Second}, 0, -day, 0},
		{"another is wrong", 0, []time.Duration{30 * day, time.Second}, 0, 0, 0},
		{"two differ", 0, []time.Duration{day}, 0, 0, day},
		{"two of four", 0, []time.Duration{0, day, day}, 0, 0, day},
		{"one of four", day, []time.Duration{0, 0, 0}, 0, day, 0},
		{"three differ", day, []time.Duration{0, -day}, 0, 0, 2 * day}, // the middle one, and nobody is sure
	} {
		others := make([]clockReading, 0, len(c.others))
		for _, o := range c.others {
			others = append(others, clockReading(o))
		}
		got := agree(clockReading(c.own), others, false)
		require.Equal(t, Clocks{Ahead: c.ahead, Apart: c.apart, Known: c.apart == 0, agreed: clockReading(c.agreed)}, got, c.name)
	}
}

// Whatever a minority of the clocks shows, the time agreed on is near that of the others.
func TestAgreeIsNearTheMajority(t *testing.T) {
	rapid.Check(t, func(rt *rapid.T) {
		n := rapid.IntRange(3, 9).Draw(rt, "brokers")
		all := make([]clockReading, n)
		for i := range all {
			all[i] = clockReading(rapid.Int64Range(0, int64(time.Second)).Draw(rt, "right"))
		}
		for i := range rapid.IntRange(0, (n-1)/2).Draw(rt, "wrong") {
			all[i] = clockReading(rapid.Int64Range(-int64(1000*day), int64(1000*day)).Draw(rt, "clock"))
		}
		for i := range all {
			got := agree(all[i], slices.Delete(slices.Clone(all), i, i+1), rapid.Bool().Draw(rt, "left"))
			if got.agreed < -clockReading(ClockTolerance) || got.agreed > clockReading(ClockTolerance+time.Second) || got.Apart != 0 {
				rt.Fatalf("broker %d of %v: %+v", i, all, got)
			}
		}
	})
}

// One clock of three is set wrong: that broker goes by the others' time, also after one of them has gone, and says so.
func TestClockOfOneIsWrong(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		h := newHub(3)
		var off atomic.Int64
		ds := make([]*Detector, 0, 3)
		for _, id := range ids(1, 2, 3) {
			cfg := h.config(id)
			if id == 1 {
				cfg.Wall = func() time.Time { return time.Now().Add(time.Duration(off.Load())) }
			}
			d := New(cfg)
			defer d.Close()
			ds = append(ds, d)
		}
		for _, d := range ds {
			d.Start(context.Background())
		}
		right := func(reason string) {
			t.Helper()
			for _, d := range ds {
				require.WithinDuration(t, time.Now(), d.Now(), ClockTolerance, reason)
			}
		}
		time.Sleep(time.Second)
		for _, step := range []time.Duration{30 * day, -30 * day, time.Hour} {
			off.Store(int64(step))
			right("at once")
			time.Sleep(time.Second)
			right("told to all")
			require.InDelta(t, step, ds[0].Clocks().Ahead, float64(time.Second))
			require.Equal(t, Clocks{Known: true}, without(ds[1].Clocks()))
		}
		ds[2].Close()
		time.Sleep(time.Minute)
		right("what the third said counts")
		off.Store(0)
		time.Sleep(time.Second)
		require.Equal(t, Clocks{Known: true}, without(ds[0].Clocks()))
	})
}

// What a ping tells is late by the time that it took. A clock that drifts away, and back, was followed and left with nearly each ping while
// it was about ClockTolerance ahead, and the time jumped as often.
func TestADriftingClockIsLeftOnce(t *testing.T) {
	random := rand.New(rand.NewPCG(1, 2))
	now := time.Unix(1e9, 0)
	c := newCore(&Config{Self: 1, Peers: ids(2, 3)}, now)
	changes, was := 0, time.Duration(0)
	for step := range 400 {
		now = now.Add(DefaultPingInterval)
		drift := ClockTolerance - 100*time.Millisecond + time.Duration(min(step, 400-step))*time.Millisecond
		for _, p := range c.peers {
			p.wall, p.told = c.read(now, now.Add(-time.Duration(random.IntN(20))*time.Millisecond)), now
		}
		is, _ := c.compare(now, now.Add(drift), slog.New(slog.DiscardHandler))
		if (is.Ahead == 0) != (was == 0) {
			changes++
		}
		was = is.Ahead
	}
	require.Equal(t, 1, changes)
}

func without(c Clocks) Clocks {
	c.agreed = 0
	return c
}

// A process that stands still between its looks at the monotonic and the wall clock does not take that time for a clock that is ahead.
func TestStandingStillPutsNoClockAhead(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		cfg := newHub(1).config(1)
		cfg.Wall = func() time.Time {
			time.Sleep(time.Second)
			return time.Now()
		}
		d := New(cfg)
		defer d.Close()
		require.WithinDuration(t, time.Now(), d.Now(), 0)
	})
}
