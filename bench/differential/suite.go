package differential

import (
	"context"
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
	interval  = flag.Duration("interval", 0, "the least time between the starts of two seeds, which limits the load")
	shrinking = flag.Duration("shrink", 3*time.Minute, "the longest time for shrinking one difference")
)

// Suite is the differential test of one protocol.
type Suite struct {
	Peer     string // the name of the other system
	Target   string // the make target that installs the peer and runs the test
	Verbs    []string
	Generate func(seed uint64) Sequence
	// Racy matches the kinds of differences that count only if a replay shows them too. It may be nil.
	Racy *regexp.Regexp
}

// Pair is the peer and Trunkline. It serves many sequences at once.
type Pair interface {
	// Run sends each step to both systems, until the first difference.
	Run(context.Context, Sequence) Result
}

// campaign runs sequences, and reports each kind of difference once.
type campaign struct {
	*testing.T
	suite Suite
	pair  Pair

	mu                  sync.Mutex
	sequences           int
	steps, compared     int
	kinds, earlyEndings map[string]int
}

// Run compares the sequences that the flags select. If they select none, it skips the test and does not call start.
func (s Suite) Run(t *testing.T, start func() Pair) {
	if *seeds == 0 && *duration == 0 && *cases == "" {
		t.Skipf("needs %s: run `make %s`", s.Peer, s.Target)
	}
	files, err := filepath.Glob(*cases)
	require.NoError(t, err)
	require.True(t, *cases == "" || len(files) > 0, "no file matches %s", *cases)
	c := &campaign{T: t, suite: s, pair: start(), kinds: map[string]int{}, earlyEndings: map[string]int{}}
	var group errgroup.Group
	group.SetLimit(*workers)
	for _, file := range files {
		group.Go(func() error {
			text, err := os.ReadFile(file)
			if err != nil {
				return err
			}
			seq, err := Parse(string(text), s.Verbs)
			c.run(file, seq)
			return err
		})
	}
	seed, end := *firstSeed, time.Now().Add(*duration)
	for ; seed < *firstSeed+*seeds || time.Now().Before(end); seed++ {
		name, seq := fmt.Sprint("seed ", seed), s.Generate(seed)
		group.Go(func() error { c.run(name, seq); return nil })
		time.Sleep(*interval)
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
	if d := r.Difference; d != nil && d.blamesPeer() { // Trunkline must not imitate that.
		c.Logf("%s broke a guarantee in the last step of %s:\n%s%s", c.suite.Peer, name, seq[:r.Compared+1], d.describe(c.suite.Peer))
		r.Difference, r.Stopped = nil, fmt.Errorf("only %s broke a guarantee", c.suite.Peer)
	}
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
	c.Errorf("%s differs in its last step:\n%s%s", name, seq, d.describe(c.suite.Peer))
}

// reportRace reports a difference that replays do not show. It fails only a long run, so that fixed seeds never fail by
// chance.
func (c *campaign) reportRace(name string, seq Sequence, d *Difference) {
	c.mu.Lock()
	delete(c.kinds, d.Kind())
	c.mu.Unlock()
	c.Logf("%s differed in its last step, but not in two replays:\n%s%s", name, seq, d.describe(c.suite.Peer))
	if *duration > 0 && (c.suite.Racy == nil || !c.suite.Racy.MatchString(d.Kind())) {
		c.Fail()
	}
}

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

// CheckSequences checks that seeds are repeatable and use every verb, and that the sequences in testdata can be read.
func (s Suite) CheckSequences(t *testing.T) {
	used := map[string]bool{}
	for seed := range uint64(200) {
		parsed, err := Parse(s.Generate(seed).String(), s.Verbs)
		require.NoError(t, err)
		require.Equal(t, s.Generate(seed), parsed)
		for _, step := range parsed {
			used[step.Verb()] = true
		}
	}
	require.Len(t, used, len(s.Verbs), "a verb is never generated")
	files, err := filepath.Glob("testdata/*.steps")
	require.NoError(t, err)
	require.NotEmpty(t, files)
	for _, file := range files {
		text, err := os.ReadFile(file)
		require.NoError(t, err)
		_, err = Parse(string(text), s.Verbs)
		require.NoError(t, err, file)
	}
}
