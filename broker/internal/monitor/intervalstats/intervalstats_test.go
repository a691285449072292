package intervalstats

import (
	"context"
	"log/slog"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/trunkline/trunkline/broker/internal/storage/storefs"
	"github.com/trunkline/trunkline/protocol/wire"
)

// run has a broker publish a record a second from now on, with a lag of as many, for some time.
func run(cfg Config, d time.Duration) *Recorder {
	began := time.Now()
	cfg.Log = slog.New(slog.DiscardHandler)
	cfg.Totals = func() wire.Quarter {
		n := uint64(time.Since(began).Seconds())
		return wire.Quarter{Published: n, Lag: n}
	}
	b := Open(cfg)
	ctx, stop := context.WithTimeout(context.Background(), d)
	defer stop()
	b.Run(ctx)
	return b
}

// TestQuarters of a broker that runs, is stopped for a while, and runs again. Time begins at midnight in the bubble of a test.
func TestQuarters(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		cfg := Config{FS: storefs.NewMem(), Path: "/quarters.json"}
		midnight := uint64(time.Now().Unix())
		run(cfg, 40*time.Minute)
		time.Sleep(30 * time.Minute)
		all := run(cfg, 50*time.Minute).Quarters()
		require.Equal(t, []wire.Quarter{
			{Start: midnight, Seconds: 900, Published: 900, Lag: 900},
			{Start: midnight + 900, Seconds: 900, Published: 900, Lag: 1800},
			{Start: midnight + 1800, Seconds: 600, Published: 600, Lag: 2400, Suspect: true},
			// nobody was there at 0:45
			{Start: midnight + 3600, Seconds: 300, Published: 300, Lag: 300, Suspect: true},
			{Start: midnight + 4500, Seconds: 900, Published: 900, Lag: 1200},
			{Start: midnight + 5400, Seconds: 900, Published: 900, Lag: 2100},
			{Start: midnight + 6300, Seconds: 900, Published: 900, Lag: 3000},
			{Start: midnight + 7200, Lag: 3000},
		}, all)
	})
}

func TestADayIsKept(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		cfg := Config{FS: storefs.NewMem(), Path: "/quarters.json"}
		run(cfg, 30*time.Hour)
		all := run(cfg, 0).Quarters()
		require.Len(t, all, kept)
		require.EqualValues(t, time.Now().Unix(), all[kept-1].Start)
		require.EqualValues(t, 24*3600, all[kept-1].Start-all[0].Start)
	})
}

// TestTheClockWasAhead by an hour: what seemed to be in the future is forgotten.
func TestTheClockWasAhead(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		b := run(Config{FS: storefs.NewMem(), Path: "/quarters.json"}, 2*time.Hour)
		before := time.Now().Add(-time.Hour).Round(0)
		b.sample(func() time.Time { return before })
		last := b.all[len(b.all)-1]
		require.EqualValues(t, before.Unix(), last.Start)
		require.True(t, last.Suspect)
	})
}

// TestAnUnreadableFile is told of, and replaced.
func TestAnUnreadableFile(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		cfg := Config{FS: storefs.NewMem(), Path: "/quarters.json"}
		for _, text := range []string{"", "{", `{"version":7}`, "[]"} {
			require.NoError(t, storefs.WriteFileAtomic(cfg.FS, cfg.Path, []byte(text)))
			require.Len(t, run(cfg, time.Minute).Quarters(), 1)
			require.Len(t, Open(Config{FS: cfg.FS, Path: cfg.Path, Log: slog.New(slog.DiscardHandler)}).all, 1)
		}
	})
}

// TestOftenAsked: consoles ask at any time, and no second gets lost by that.
func TestOftenAsked(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		b := run(Config{FS: storefs.NewMem(), Path: "/quarters.json"}, 0)
		for range Length / (400 * time.Millisecond) {
			time.Sleep(400 * time.Millisecond)
			b.Quarters()
		}
		require.EqualValues(t, 900, b.Quarters()[0].Seconds)
	})
}

// TestTheProcessStoodStill from 0:10 to 0:20, as in a virtual machine that was suspended.
func TestTheProcessStoodStill(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		b := run(Config{FS: storefs.NewMem(), Path: "/quarters.json"}, 10*time.Minute)
		time.Sleep(10 * time.Minute)
		all := b.Quarters()
		require.Len(t, all, 2)
		require.True(t, all[0].Suspect)
		require.True(t, all[1].Suspect)
	})
}
