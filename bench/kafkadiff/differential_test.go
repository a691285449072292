package kafkadiff

import (
	"flag"
	"fmt"
	"maps"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"sync"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
	"golang.org/x/sync/errgroup"
)

var (
	firstSeed = flag.Uint64("seed", 1, "the first seed")
	seeds     = flag.Uint64("seeds", 0, "the number of seeds")
	duration  = flag.Duration("time", 0, "try new seeds for this long instead")
	cases     = flag.String("cases", "", "a pattern of files with sequences to run")
	workers   = flag.Int("workers", 8, "the number of sequences that run at the same time")
	shrinking = flag.Duration("shrink", 3*time.Minute, "the longest time for shrinking one difference")
)

// campaign runs sequences, and reports each kind of difference once.
type campaign struct {
	*testing.T
	pair Pair

	mu                  sync.Mutex
	sequences           int
	steps, compared     int
	kinds, earlyEndings map[string]int
}

func TestDifferential(t *testing.T) {
	if *seeds == 0 && *duration == 0 && *cases == "" {
		t.Skip("needs Apache Kafka: run `make kafka-diff`")
	}
	files, err := filepath.Glob(*cases)
	require.NoError(t, err)
	require.True(t, *cases == "" || len(files) > 0, "no file matches %s", *cases)
	c := &campaign{T: t, pair: startBrokers(t), kinds: map[string]int{}, earlyEndings: map[string]int{}}
	var group errgroup.Group
	group.SetLimit(*workers)
	for _, file := range files {
		group.Go(func() error {
			text, err := os.ReadFile(file)
			if err != nil {
				return err
			}
			seq, err := Parse(string(text))
			c.run(file, seq)
			return err
		})
	}
	seed, end := *firstSeed, time.Now().Add(*duration)
	for ; seed < *firstSeed+*seeds || time.Now().Before(end); seed++ {
		name, seq := fmt.Sprint("seed ", seed), Generate(seed)
		group.Go(func() error { c.run(name, seq); return nil })
	}
	require.NoError(t, group.Wait())
	t.Logf("%d sequences, the next seed is %d; compared %d of %d steps", c.sequences, seed, c.compared, c.steps)
	for _, reason := range slices.Sorted(maps.Keys(c.earlyEndings)) {
		t.Logf("%5d ended early: %s", c.earlyEndings[reason], reason)
	}
	for _, kind := range slices.Sorted(maps.Keys(c.kinds)) {
		t.Logf("%5d differed: %s", c.kinds[kind], kind)
	}
	require.Greater(t, c.compared, c.steps/2, "too few steps were compared")
}

func (c *campaign) run(name string, seq Sequence) {
	r := c.pair.Run(c.Context(), seq)
	if !c.count(seq, r) {
		return
	}
	d := r.Difference
	recurs := func(candidate Sequence) int {
		again := c.pair.Run(c.Context(), candidate)
		if again.Difference == nil || again.Difference.Kind() != d.Kind() {
			return 0
		}
		d = again.Difference
		return again.Compared + 1
	}
	seq = seq[:r.Compared+1]
	if !slices.ContainsFunc([]Sequence{seq, seq}, func(replay Sequence) bool { return recurs(replay) > 0 }) {
		c.reportRace(name, seq, d)
		return
	}
	end := time.Now().Add(*shrinking)
	seq = Shrink(seq, func(candidate Sequence) int {
		if time.Now().After(end) {
			return 0
		}
		return recurs(candidate)
	})
	c.Errorf("%s differs in its last step:\n%s%s", name, seq, d)
}

// reportRace reports a difference that replays do not show. It fails only a long run, so that fixed seeds never fail by
// chance. One that concerns a group never fails, because both brokers remove empty groups at times of their own.
func (c *campaign) reportRace(name string, seq Sequence, d *Difference) {
	c.mu.Lock()
	delete(c.kinds, d.Kind())
	c.mu.Unlock()
	c.Logf("%s differed in its last step, but not in two replays:\n%s%s", name, seq, d)
	if *duration > 0 && !groupFields.MatchString(d.Kind()) {
		c.Fail()
	}
}

var groupFields = regexp.MustCompile(`Group|Heartbeat|OffsetCommit|OffsetDelete`)

// count reports whether the result has a new kind of difference.
func (c *campaign) count(seq Sequence, r Result) bool {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.sequences, c.steps, c.compared = c.sequences+1, c.steps+len(seq), c.compared+r.Compared
	if r.Stopped != nil {
		c.earlyEndings[r.Stopped.Error()]++
	}
	if r.Difference == nil {
		return false
	}
	c.kinds[r.Difference.Kind()]++
	return c.kinds[r.Difference.Kind()] == 1
}
