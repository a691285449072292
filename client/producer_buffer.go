package client

import (
	"context"
	"errors"
	"fmt"
	"math/bits"
	"sync"
	"time"
)

const (
	// stalledAfter is how long nothing moves on a partition before records that may go anywhere avoid it: longer than most failovers take.
	stalledAfter = 250 * time.Millisecond
	// repickInterval is how often such a record that waits for room looks at the other partitions again.
	repickInterval = 100 * time.Millisecond
)

var errRepick = errors.New("another partition may have room")

// waiter is a caller that waits for buffer space.
type waiter struct {
	size    int
	granted chan struct{}
}

// reserve waits for size bytes of the buffer of partition n, or, for a record that may go anywhere, of the first partition from n on that moves.
func (p *Producer) reserve(ctx context.Context, parts []*partitionProducer, n, size int, anywhere bool) (*partitionProducer, error) {
	l := parts[n]
	var ok bool
	if anywhere {
		l, ok = reserveAny(parts, n, size)
	} else {
		ok, _ = l.tryReserve(size, true)
	}
	if ok {
		return l, nil
	}
	var blocked, again <-chan time.Time // without a bound never
	if d := p.cfg.maxBlock; d > 0 {
		timer := time.NewTimer(d)
		defer timer.Stop()
		blocked = timer.C
	}
	if anywhere {
		ticker := time.Tick(repickInterval)
		again = ticker
	}
	for {
		if err := l.awaitSpace(ctx, size, blocked, again); !errors.Is(err, errRepick) {
			return l, err
		}
		if l, ok = reserveAny(parts, n, size); ok {
			return l, nil
		}
	}
}

// reserveAny takes room for a record that may go anywhere, or returns the partition where it is best to wait: one that moves, if there is any.
func reserveAny(parts []*partitionProducer, n, size int) (*partitionProducer, bool) {
	var full *partitionProducer
	for i := range parts {
		l := parts[(n+i)%len(parts)]
		took, moves := l.tryReserve(size, false)
		if took {
			return l, true
		}
		if moves && full == nil {
			full = l
		}
	}
	if full != nil {
		return full, false
	}
	took, _ := parts[n].tryReserve(size, true)
	return parts[n], took
}

// tryReserve reserves size bytes of the buffer if they are free, on a partition that has stalled only if told so. moves reports whether it has not.
func (l *partitionProducer) tryReserve(size int, stalled bool) (took, moves bool) {
	size = l.cost(size)
	l.mu.Lock()
	defer l.mu.Unlock()
	moves = l.dead == nil && (l.lastErr == nil || time.Since(l.failingSince) < stalledAfter)
	if l.dead != nil || !moves && !stalled || len(l.waiters) > 0 || l.free < size {
		return false, moves
	}
	l.free -= size
	return true, moves
}

// awaitSpace waits for size bytes of the buffer. A record larger than the buffer needs all of it. It returns errRepick
// when again ticks.
func (l *partitionProducer) awaitSpace(ctx context.Context, size int, blocked, again <-chan time.Time) error {
	l.mu.Lock()
	if l.dead != nil {
		defer l.mu.Unlock()
		return l.fail(NotAppended, l.dead)
	}
	l.urgent = max(l.urgent, l.box.Added()) // a full buffer does not linger
	l.wakeWriter()
	if l.p.cfg.maxBlock < 0 {
		defer l.mu.Unlock()
		return l.fail(NotAppended, l.withCause(l.busy()))
	}
	t := &waiter{size: l.cost(size), granted: make(chan struct{})}
	l.waiters = append(l.waiters, t)
	l.grant(0) // room may have come since take
	l.mu.Unlock()
	var cause error
	select {
	case <-t.granted:
		l.mu.Lock()
		defer l.mu.Unlock()
		if l.dead != nil {
			return l.fail(NotAppended, l.dead)
		}
		return nil
	case <-again:
		cause = errRepick
	case <-blocked:
		cause = l.busy()
	case <-ctx.Done():
		cause = contextErr(ctx)
	}
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.fail(NotAppended, l.withCause(l.withdraw(t, cause)))
}

// busy is the end of a caller's patience with a full buffer.
func (l *partitionProducer) busy() error {
	return fmt.Errorf("%w: no room in the buffer of %d bytes for %v", ErrBusy, l.p.cfg.bufferBytes, max(0, l.p.cfg.maxBlock))
}

// withdraw removes a waiter, or frees the space that it was granted meanwhile. Called with mu held.
func (l *partitionProducer) withdraw(t *waiter, cause error) error {
	for i, q := range l.waiters {
		if q == t {
			l.waiters = append(l.waiters[:i], l.waiters[i+1:]...)
			l.grant(0)
			return cause
		}
	}
	if l.dead == nil {
		l.grant(t.size)
	}
	return cause
}

func (l *partitionProducer) cost(size int) int { return min(size, l.p.cfg.bufferBytes) }

// grant gives freed bytes to those who wait. Called with mu held.
func (l *partitionProducer) grant(bytes int) {
	l.free += bytes
	for len(l.waiters) > 0 && l.waiters[0].size <= l.free {
		l.free -= l.waiters[0].size
		close(l.waiters[0].granted)
		l.waiters = l.waiters[1:]
	}
}

// failWaiters wakes the callers that are waiting for buffer space after the partition has failed. Called with mu held.
func (l *partitionProducer) failWaiters() {
	for _, t := range l.waiters {
		close(t.granted)
	}
	l.waiters = nil
}

// Frames of 4 KiB to 1 MiB use the memory of those that were answered: new memory has to be cleared, and keeps the collector busy.
const (
	minPooledClass = 12 // as powers of two
	maxPooledClass = 20
)

// framePools has at index i memory of 1<<i bytes.
var framePools [maxPooledClass + 1]sync.Pool

// frameClass returns the least power of two that holds size bytes, and whether such memory is used again.
func frameClass(size int) (int, bool) {
	class := bits.Len(uint(size - 1))
	return class, minPooledClass <= class && class <= maxPooledClass
}

// newFrame returns an empty slice with room for size bytes, and for less than twice as many.
func newFrame(size int) []byte {
	class, reused := frameClass(size)
	if !reused {
		return make([]byte, 0, size)
	}
	if f, ok := framePools[class].Get().(*[]byte); ok {
		return *f
	}
	return make([]byte, 0, 1<<class)
}

// freeFrame takes back a frame that nobody reads any more.
func freeFrame(f []byte) {
	if class, reused := frameClass(cap(f)); reused && cap(f) == 1<<class {
		framePools[class].Put(new(f[:0]))
	}
}

// shrinkFrame moves a frame that packing has made much smaller to less memory: it is kept until it is answered.
func shrinkFrame(f []byte) []byte {
	if len(f) > cap(f)/2 {
		return f
	}
	defer freeFrame(f)
	return append(newFrame(len(f)), f...)
}
