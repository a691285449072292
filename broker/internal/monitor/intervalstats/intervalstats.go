package intervalstats

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io/fs"
	"log/slog"
	"slices"
	"sync"
	"time"

	"github.com/trunkline/trunkline/broker/internal/storage/storefs"
	"github.com/trunkline/trunkline/protocol/wire"
)

const (
	// Length is that of a quarter.
	Length = 15 * time.Minute
	kept   = int(24*time.Hour/Length) + 1 // with the one that goes on
	// every is how often the totals are read: at full minutes, so that a quarter ends when it is over.
	every = time.Minute
	// slack is what the times of a look may be off before something is missing, or the clock was set.
	slack = 5 * time.Second

	fileVersion = 1
	maxFile     = 1 << 20
)

// Config says what is counted, and where it is kept.
type Config struct {
	Totals func() wire.Quarter // since the broker was started; Lag is that of now, and Start, Seconds and Suspect are not used
	FS     storefs.FS
	Path   string
	Log    *slog.Logger
}

// Recorder counts. It is safe for concurrent use.
type Recorder struct {
	cfg Config

	mu     sync.Mutex
	all    []wire.Quarter // ended ones and the one that goes on, by time; guarded by mu, as all below
	before wire.Quarter   // totals at the last look
	looked time.Time      // zero: not yet
	spare  time.Duration  // that the broker ran, and is in no quarter's Seconds yet: less than one
	saved  wire.Quarter   // the last one, as it is in the file
}

// file is what is kept.
type file struct {
	Version  int            `json:"version"`
	Quarters []wire.Quarter `json:"quarters"`
}

// Open reads what was counted before. A file that cannot be read is only told of: what it held is history.
func Open(cfg Config) *Recorder {
	b := &Recorder{cfg: cfg}
	text, err := storefs.ReadFile(cfg.FS, cfg.Path, maxFile)
	if errors.Is(err, fs.ErrNotExist) {
		return b
	}
	var f file
	if err == nil {
		err = json.Unmarshal(text, &f)
	}
	if err == nil && f.Version != fileVersion {
		err = fmt.Errorf("version %d", f.Version)
	}
	if err != nil {
		cfg.Log.Warn("cannot read the last day's statistics; starting empty", "file", cfg.Path, "error", err)
		return b
	}
	b.all = f.Quarters
	if n := len(b.all); n > 0 {
		last := &b.all[n-1]
		last.Suspect = last.Suspect || last.Seconds < uint32((Length-slack).Seconds()) // the broker was stopped in it
	}
	return b
}

// Run counts until ctx ends.
func (b *Recorder) Run(ctx context.Context) {
	for {
		b.sample(time.Now)
		b.save()
		now := time.Now()
		select {
		case <-time.After(now.Truncate(every).Add(every).Sub(now)):
		case <-ctx.Done():
			b.sample(time.Now)
			b.save()
			return
		}
	}
}

// Quarters returns the last day, the oldest first. The last one goes on.
func (b *Recorder) Quarters() []wire.Quarter {
	b.sample(time.Now)
	b.mu.Lock()
	defer b.mu.Unlock()
	return slices.Clone(b.all)
}

// sample adds what was counted since the last look to the quarter in which that began. The time is read under the lock: a look that overtook
// another one would seem to have set the clock.
func (b *Recorder) sample(readClock func() time.Time) {
	b.mu.Lock()
	defer b.mu.Unlock()
	now, totals := readClock(), b.cfg.Totals()
	if b.looked.IsZero() {
		b.open(now, now.Sub(now.Truncate(Length)) > slack)
		b.before = totals
	} else {
		ran, clock := now.Sub(b.looked), now.Round(0).Sub(b.looked.Round(0))
		last := &b.all[len(b.all)-1]
		b.count(last, &totals)
		b.spare += ran
		last.Seconds = min(last.Seconds+uint32(b.spare/time.Second), uint32(Length.Seconds()))
		b.spare %= time.Second
		set, stoodStill := (clock-ran).Abs() > slack, ran > every+slack
		last.Suspect = last.Suspect || set || stoodStill
		b.open(now, set || stoodStill)
	}
	b.looked = now
}

// open begins the quarter of a time if it has not begun. Called with mu held.
func (b *Recorder) open(now time.Time, suspect bool) {
	start := uint64(now.Truncate(Length).Unix())
	for len(b.all) > 0 && b.all[len(b.all)-1].Start > start { // the clock was ahead
		b.all, suspect = b.all[:len(b.all)-1], true
	}
	if n := len(b.all); n > 0 && b.all[n-1].Start == start {
		b.all[n-1].Suspect = b.all[n-1].Suspect || suspect
		return
	}
	b.all = append(b.all, wire.Quarter{Start: start, Suspect: suspect})
	oldest := start - uint64((kept-1)*int(Length.Seconds()))
	b.all = slices.DeleteFunc(b.all, func(q wire.Quarter) bool { return q.Start < oldest })
}

// counts returns what only grows.
func counts(q *wire.Quarter) [8]*uint64 {
	return [...]*uint64{&q.Published, &q.PublishedBytes, &q.Refused, &q.Slow, &q.Delivered, &q.Redelivered, &q.Failed, &q.Takeovers}
}

// count adds to a quarter what happened since the last look. A total that is lower than before could not be read this time. Called with mu held.
func (b *Recorder) count(q *wire.Quarter, totals *wire.Quarter) {
	now, before := counts(totals), counts(&b.before)
	for i, n := range counts(q) {
		if *now[i] > *before[i] {
			*n += *now[i] - *before[i]
			*before[i] = *now[i]
		}
	}
	q.Lag = max(q.Lag, totals.Lag)
}

// save writes the file if it would change by more than the time that has passed.
func (b *Recorder) save() {
	b.mu.Lock()
	last := b.all[len(b.all)-1]
	last.Seconds = 0
	news := last != b.saved
	b.saved = last
	text, err := json.Marshal(file{fileVersion, b.all})
	b.mu.Unlock()
	if !news {
		return
	}
	if err == nil {
		err = storefs.WriteFileAtomic(b.cfg.FS, b.cfg.Path, text)
	}
	if err != nil {
		b.cfg.Log.Warn("cannot save the last day's statistics; keeping them in memory only", "file", b.cfg.Path, "error", err)
	}
}
