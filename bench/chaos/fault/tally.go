package fault

import (
	"context"
	"fmt"
	"maps"
	"slices"
	"strings"
	"sync"
)

// MaxViolations is how many of one source are told in words.
const MaxViolations = 20

// Tally keeps what a fault counts, over all injections, and the promises that it found broken. The zero value is ready. Safe for concurrent use.
type Tally struct {
	Name string // stands before its counters and violations; "": nothing does

	mu     sync.Mutex
	counts map[string]int64 // guarded by mu
	broken []string         // guarded by mu; at most MaxViolations
}

// Count adds to a counter.
func (t *Tally) Count(name string, n int64) { t.change(name, func(was int64) int64 { return was + n }) }

// Most keeps the greatest of what it is given.
func (t *Tally) Most(name string, n int64) {
	t.change(name, func(was int64) int64 { return max(was, n) })
}

func (t *Tally) change(name string, to func(int64) int64) {
	t.mu.Lock()
	defer t.mu.Unlock()
	if t.counts == nil {
		t.counts = map[string]int64{}
	}
	t.counts[name] = to(t.counts[name])
}

// Counted returns the counters by their own names.
func (t *Tally) Counted() map[string]int64 {
	t.mu.Lock()
	defer t.mu.Unlock()
	return maps.Clone(t.counts)
}

// Counts returns the counters, each name behind that of the tally.
func (t *Tally) Counts() map[string]int64 {
	out := map[string]int64{}
	for name, n := range t.Counted() {
		out[strings.TrimPrefix(t.Name+"_"+name, "_")] = n
	}
	return out
}

// Violation notes a broken promise, and counts it as "broken".
func (t *Tally) Violation(format string, args ...any) {
	t.Count("broken", 1)
	t.mu.Lock()
	defer t.mu.Unlock()
	if len(t.broken) < MaxViolations {
		t.broken = append(t.broken, strings.TrimPrefix(t.Name+": "+fmt.Sprintf(format, args...), ": "))
	}
}

// Blame returns an error, which is a violation unless ctx has ended: a run that was interrupted has broken nothing.
func (t *Tally) Blame(ctx context.Context, err error) error {
	if err != nil && ctx.Err() == nil {
		t.Violation("%v", err)
	}
	return err
}

// Violations says which promises were broken.
func (t *Tally) Violations() []string {
	t.mu.Lock()
	defer t.mu.Unlock()
	return slices.Clone(t.broken)
}
