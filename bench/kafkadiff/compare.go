package kafkadiff

import (
	"cmp"
	"context"
	"crypto/rand"
	"fmt"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/twmb/franz-go/pkg/kerr"

	"github.com/trunkline/trunkline/bench/differential"
	"github.com/trunkline/trunkline/internal/wait"
)

// Pair is the two brokers. Each is a cluster of one, and both may serve many sequences at once.
type Pair struct {
	Kafka, Trunkline string // addresses
	// Patience bounds every wait for a response or an event.
	Patience time.Duration
}

// unverified reports whether both brokers have refused a write outside a transaction. Which of two errors Kafka gives
// depends on the other clients whose writes it verifies at the same time.
func unverified(m differential.Mismatch) bool {
	either := []string{kerr.InvalidTxnState.Message, kerr.TransactionAbortable.Message}
	return (strings.HasPrefix(m.Field, "Produce.") || strings.HasPrefix(m.Field, "TxnOffsetCommit.")) &&
		slices.Contains(either, m.Peer) && slices.Contains(either, m.Trunkline)
}

// stepGap separates the times of steps, so that a search by time cannot fall between the two brokers' clocks.
const stepGap = 5 * time.Millisecond

// Run sends each step to both brokers, until the first difference.
func (p Pair) Run(ctx context.Context, seq differential.Sequence) (r differential.Result) {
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
			r.Stopped = fmt.Errorf("%s: Kafka: %w", step.Verb(), kafka.failure)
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
func compare(step Step, kafka *session, want, got answer) (*differential.Difference, error) {
	mismatches := slices.DeleteFunc(differential.Compare(want, got), unverified)
	for i, m := range mismatches {
		mismatches[i].Decisive = m.Decisive || strings.HasSuffix(m.Field, ".ErrorCode")
	}
	return Permitted.Judge(step, mismatches, func(m differential.Mismatch) observation { return observation{m, step, want, kafka} })
}
