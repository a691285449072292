package cluster

import (
	"context"
	"math/rand/v2"
	"time"

	"github.com/trunkline/trunkline/client/internal/conn"
)

const (
	firstDelay = 10 * time.Millisecond
	maxDelay   = 250 * time.Millisecond
	// longDelay is for outages, in which hundreds of partitions may be trying, after patientAttempts.
	longDelay       = time.Second
	patientAttempts = 12
)

// backoff is the delay before the next attempt: none, then doubling from firstDelay to maxDelay, in the
// end longDelay; each between half and all of it so that many clients do not come back at the same time.
// News ends any delay, so that long ones cost nothing when a leader is found.
type backoff struct{ attempts int }

func (b *backoff) reset() { b.attempts = 0 }

func (b *backoff) next() time.Duration {
	b.attempts++
	if b.attempts == 1 {
		return 0
	}
	d := maxDelay
	switch shift := b.attempts - 2; {
	case shift < 5:
		d = min(d, firstDelay<<shift)
	case b.attempts > patientAttempts:
		d = longDelay
	}
	return d/2 + rand.N(d/2)
}

// overloadBackoff and maxOverloadBackoff bound the delay after a broker refuses a connection because too many are
// waiting. An attempt costs about half as much as a connection.
const (
	overloadBackoff    = time.Second
	maxOverloadBackoff = 15 * time.Second
)

// after is next, or much more after an attempt that failed for the crowd.
func (b *backoff) after(err error) time.Duration {
	d := b.next()
	if conn.Crowded(err) {
		most := min(maxOverloadBackoff, overloadBackoff<<min(b.attempts, 8))
		d = most/2 + rand.N(most/2)
	}
	return d
}

// sleep waits for d or until a channel closes. It returns the context's error if that ended it.
func sleep(ctx context.Context, d time.Duration, wake ...<-chan struct{}) error {
	if d <= 0 {
		return context.Cause(ctx)
	}
	var w [2]<-chan struct{}
	copy(w[:], wake)
	select {
	case <-time.After(d):
	case <-w[0]:
	case <-w[1]:
	case <-ctx.Done():
		return context.Cause(ctx)
	}
	return nil
}
