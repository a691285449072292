package kafkadiff

import (
	"cmp"
	"context"
	"crypto/rand"
	"fmt"
	"maps"
	"regexp"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/twmb/franz-go/pkg/kerr"

	"github.com/trunkline/trunkline/internal/wait"
)

// Pair is the two brokers. Each is a cluster of one, and both may serve many sequences at once.
type Pair struct {
	Kafka, Trunkline string // addresses
	// Patience bounds every wait for a response or an event.
	Patience time.Duration
}

// Result is the outcome of a sequence.
type Result struct {
	// Compared counts the steps that had no unlisted difference.
	Compared int
	// Difference is that of the next step, or nil.
	Difference *Difference
	// Stopped says why the remaining steps could not be compared, if there is no difference.
	Stopped error
}

// Difference is a step whose answers differ in a way that is not permitted.
type Difference struct {
	Step       Step
	mismatches []mismatch
}

type mismatch struct{ field, kafka, trunkline string }

const absent = "(absent)"

func (d *Difference) String() string {
	const shown = 8
	var b strings.Builder
	for _, m := range d.mismatches[:min(len(d.mismatches), shown)] {
		fmt.Fprintf(&b, "# %s: Kafka %.200s, Trunkline %.200s\n", m.field, m.kafka, m.trunkline)
	}
	if len(d.mismatches) > shown {
		fmt.Fprintf(&b, "# and %d more fields\n", len(d.mismatches)-shown)
	}
	return b.String()
}

var listKeys = regexp.MustCompile(`\[[^]]*]`)

// Kind is the same for differences that are likely to have one cause.
func (d *Difference) Kind() string {
	m := d.mismatches[0]
	kind := d.Step.verb() + " " + listKeys.ReplaceAllString(m.field, "")
	if m.decisive() {
		kind += " " + m.kafka + " " + m.trunkline
	}
	return kind
}

// decisive mismatches explain the others of their step.
func (m mismatch) decisive() bool {
	return m.field == failureField || strings.HasSuffix(m.field, ".ErrorCode")
}

// unverified reports whether both brokers have refused a write outside a transaction. Which of two errors Kafka gives
// depends on the other clients whose writes it verifies at the same time.
func (m mismatch) unverified() bool {
	either := []string{kerr.InvalidTxnState.Message, kerr.TransactionAbortable.Message}
	return (strings.HasPrefix(m.field, "Produce.") || strings.HasPrefix(m.field, "TxnOffsetCommit.")) &&
		slices.Contains(either, m.kafka) && slices.Contains(either, m.trunkline)
}

// stepGap separates the times of steps, so that a search by time cannot fall between the two brokers' clocks.
const stepGap = 5 * time.Millisecond

// Run sends each step to both brokers, until the first difference.
func (p Pair) Run(ctx context.Context, seq Sequence) (r Result) {
	ctx, cancel := context.WithCancel(ctx) // ends the requests that still wait
	defer cancel()
	kafka := newSession(ctx, p.Kafka, rand.Text()[:12]+"-", p.Patience)
	trunkline := newSession(ctx, p.Trunkline, rand.Text()[:12]+"-", p.Patience)
	defer both(kafka.close, trunkline.close)
	for _, step := range seq {
		wait.For(ctx, stepGap)
		var want, got answer
		now := time.Now()
		both(func() { want = kafka.do(step, now) }, func() { got = trunkline.do(step, now) })
		if r.Stopped = cmp.Or(ctx.Err(), kafka.free, trunkline.free); r.Stopped != nil {
			return r
		}
		if kafka.failure != nil && kafka.failure != errClosed { //nolint:errorlint // it is not wrapped
			r.Stopped = fmt.Errorf("%s: Kafka: %w", step.verb(), kafka.failure)
			return r
		}
		if r.Difference, r.Stopped = compare(step, kafka, want, got); r.Difference != nil || r.Stopped != nil {
			return r
		}
		r.Compared++
	}
	return r
}

func both(a, b func()) {
	var wg sync.WaitGroup
	wg.Go(a)
	b()
	wg.Wait()
}

// compare returns an error if a permitted difference has left the brokers in different states.
func compare(step Step, kafka *session, want, got answer) (*Difference, error) {
	fields := maps.Clone(want)
	maps.Copy(fields, got)
	d := &Difference{Step: step}
	for _, field := range slices.Sorted(maps.Keys(fields)) {
		m := mismatch{field, cmp.Or(want[field], absent), cmp.Or(got[field], absent)}
		if m.kafka == m.trunkline && !strings.HasPrefix(field, violationField) || m.unverified() {
			continue
		}
		switch rule, v := permit(observation{m, step, want, kafka}); v {
		case diverged:
			return nil, fmt.Errorf("permitted: %s", rule.Name)
		case unlisted:
			d.mismatches = append(d.mismatches, m)
		}
	}
	if len(d.mismatches) == 0 {
		return nil, nil
	}
	if decisive := slices.DeleteFunc(slices.Clone(d.mismatches), func(m mismatch) bool { return !m.decisive() }); len(decisive) > 0 {
		d.mismatches = decisive
	}
	return d, nil
}
