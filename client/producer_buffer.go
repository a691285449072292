package client

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"sort"
	"sync"
	"sync/atomic"
	"time"

	"github.com/trunkline/trunkline/client/internal/overload"
	"github.com/trunkline/trunkline/internal/bufpool"
)

const (
	// stalledAfter is how long a partition must have been failing before records without a key avoid it. Most failovers
	// take less.
	stalledAfter = 250 * time.Millisecond
	// repickInterval is how often such a record tries the other partitions again while it waits for space.
	repickInterval = 100 * time.Millisecond
)

var errRepick = errors.New("another partition may have room")

// producerBuffer is the part of the buffer that all partitions of a producer share.
type producerBuffer struct {
	used atomic.Int64 // memory

	mu      sync.Mutex // after partitionProducer.mu
	waiting []*partitionProducer
}

// setWaiting notes whether callers may be waiting on a partition.
func (b *producerBuffer) setWaiting(pp *partitionProducer, waits bool) {
	b.mu.Lock()
	defer b.mu.Unlock()
	switch i := slices.Index(b.waiting, pp); {
	case waits && i < 0:
		b.waiting = append(b.waiting, pp)
	case !waits && i >= 0: // grantToWaiters may be reading the old array
		b.waiting = slices.Concat(b.waiting[:i], b.waiting[i+1:])
	}
}

// grantToWaiters offers the space that one partition has freed to the others. The caller holds no partition's mutex.
func (b *producerBuffer) grantToWaiters() {
	b.mu.Lock()
	waiting := b.waiting
	b.mu.Unlock()
	for _, pp := range waiting {
		pp.mu.Lock()
		pp.grant()
		pp.mu.Unlock()
	}
}

// claim is a record's request for buffer space.
type claim struct {
	size     int // of the record
	memory   int // with its overhead
	class    uint8
	admitted bool             // its class's window does not apply: shed passed it, or it is control traffic
	exempt   bool             // only the size of the buffer limits it
	forced   bool             // it may exceed the size, because waiting for space might never end
	since    time.Time        // when it began to wait
	heldBy   *overload.Notice // the last notice that held it back, if any did
}

// ignoresWindow reports whether the claim may exceed the window of its class.
func (c *claim) ignoresWindow() bool { return c.exempt || c.admitted }

// waiter is a caller that waits for buffer space.
type waiter struct {
	claim
	starved bool // recheck has moved it to the front
	granted chan struct{}
}

// precedes reports whether the waiter is served before a new caller of a class.
func (w *waiter) precedes(class uint8) bool { return w.starved || w.class <= class }

// reserve waits for buffer space on partition n. A record that may go anywhere takes the first partition from n on that
// has space and is not stalled.
func (p *Producer) reserve(ctx context.Context, parts []*partitionProducer, n int, c claim, anywhere bool) (*partitionProducer, error) {
	pp := parts[n]
	var ok bool
	if anywhere {
		pp, ok = reserveAny(parts, n, c)
	} else {
		ok, _ = pp.tryReserve(c, true)
	}
	if ok {
		return pp, nil
	}
	var blocked, again <-chan time.Time // a nil channel never fires
	if d := p.cfg.maxBlock; d > 0 {
		timer := time.NewTimer(d)
		defer timer.Stop()
		blocked = timer.C
	}
	if anywhere {
		again = time.Tick(repickInterval)
	}
	c.since = time.Now()
	// A caller that cannot wait is refused anyway if the buffer is full, and the stack walk would be most of that cost.
	if p.cfg.maxBlock >= 0 || pp.hasFree(c) {
		c.exempt = inSendCallback()
		c.forced = c.exempt && int(p.buffer.used.Load()) < p.cfg.bufferBytes/2*3
	}
	err := pp.awaitSpace(ctx, &c, blocked, again)
	for errors.Is(err, errRepick) {
		pp, ok = reserveAny(parts, n, c)
		if ok {
			err = nil
		} else {
			err = pp.awaitSpace(ctx, &c, blocked, again)
		}
	}
	if c.heldBy != nil {
		p.c.hooks.overloaded(ctx, c.heldBy, OverloadEvent{
			Topic: p.topic, Partition: pp.partition, Class: c.class, Delay: time.Since(c.since), Refused: err != nil,
		})
	}
	return pp, err
}

// reserveAny reserves space for a record that may go anywhere. If it cannot, it returns the partition on which to wait,
// preferring one that is not stalled.
func reserveAny(parts []*partitionProducer, n int, c claim) (*partitionProducer, bool) {
	var full *partitionProducer
	for i := range parts {
		pp := parts[(n+i)%len(parts)]
		took, moves := pp.tryReserve(c, false)
		if took {
			return pp, true
		}
		if moves && full == nil {
			full = pp
		}
	}
	if full != nil {
		return full, false
	}
	took, _ := parts[n].tryReserve(c, true)
	return parts[n], took
}

// tryReserve grants a claim if that needs no wait. The result moves is false if the partition has stalled or stopped.
func (pp *partitionProducer) tryReserve(c claim, evenIfStalled bool) (took, moves bool) {
	pp.mu.Lock()
	defer pp.mu.Unlock()
	moves = pp.dead == nil && (pp.lastErr == nil || time.Since(pp.failingSince) < stalledAfter)
	usable := moves || evenIfStalled && pp.dead == nil
	othersFirst := len(pp.waiters) > 0 && pp.waiters[0].precedes(c.class)
	if !usable || othersFirst || !pp.fits(&c) {
		return false, moves
	}
	pp.take(&c)
	return true, moves
}

func (pp *partitionProducer) hasFree(c claim) bool {
	pp.mu.Lock()
	defer pp.mu.Unlock()
	return pp.fitsBelow(pp.p.cfg.bufferBytes, &c)
}

// fitsBelow reports whether a claim fits in a buffer of a size. One of several partitions leaves as much free as it holds
// of the class. Its first record may exceed the size, or stalled partitions could hold it up for ever. Called with mu held.
func (pp *partitionProducer) fitsBelow(limit int, c *claim) bool {
	free := limit - int(pp.p.buffer.used.Load())
	if pp.bytes == 0 {
		return free > -limit
	}
	if pp.p.Partitions() > 1 {
		free -= pp.buffered[c.class]
	}
	return c.memory <= free
}

// awaitSpace waits until a claim is granted. It returns errRepick when again ticks.
func (pp *partitionProducer) awaitSpace(ctx context.Context, c *claim, blocked, again <-chan time.Time) error {
	pp.mu.Lock()
	defer pp.mu.Unlock()
	if pp.dead != nil {
		return pp.fail(NotAppended, pp.dead)
	}
	pp.urgent = max(pp.urgent, pp.box.Added()) // a full buffer does not linger
	pp.wakeWriter()
	switch {
	case pp.skipsWaiters(c):
		pp.take(c)
		return nil
	case c.heldBy != nil && pp.p.cfg.overloadPolicy == OverloadFail:
		return pp.fail(NotAppended, newOverloadError(c.heldBy, c.class))
	case pp.p.cfg.maxBlock < 0:
		return pp.notGranted(c, pp.busy())
	}
	w := &waiter{claim: *c, granted: make(chan struct{})}
	at := sort.Search(len(pp.waiters), func(i int) bool { return !pp.waiters[i].precedes(c.class) })
	pp.waiters = slices.Insert(pp.waiters, at, w)
	pp.grant() // room may have come since tryReserve
	pp.armRecheck()
	pp.mu.Unlock()
	var cause error
	select {
	case <-w.granted:
	case <-again:
		cause = errRepick
	case <-blocked:
		cause = pp.busy()
	case <-ctx.Done():
		cause = contextErr(ctx)
	}
	pp.mu.Lock()
	c.heldBy = w.heldBy
	switch {
	case pp.dead != nil:
		return pp.fail(NotAppended, pp.dead)
	case cause == nil:
		return nil
	case pp.withdraw(w):
	case errors.Is(cause, errRepick): // the space was granted meanwhile
		return nil
	default:
		pp.release(w.claim)
	}
	return pp.notGranted(c, cause)
}

// skipsWaiters reports whether a claim is granted without joining the waiters. Called with mu held.
func (pp *partitionProducer) skipsWaiters(c *claim) bool {
	if c.forced {
		return true
	}
	fits := pp.fits(c)
	if pp.p.cfg.maxBlock < 0 { // the caller cannot wait, so this is its only chance
		return fits || pp.hasRoom(c) && pp.takeTrickle(c.class, c.size)
	}
	// A claim that overload control does not limit may pass the waiters that it holds back, but must not take the space
	// for which one of them waits.
	waiterNeedsSpace := len(pp.waiters) > 0 && !pp.fitsBelow(pp.p.cfg.bufferBytes, &pp.waiters[0].claim)
	return fits && c.ignoresWindow() && !waiterNeedsSpace
}

// notGranted returns the error for a caller that has stopped waiting. Called with mu held.
func (pp *partitionProducer) notGranted(c *claim, cause error) error {
	if c.heldBy != nil {
		cause = fmt.Errorf("%w (%w)", cause, newOverloadError(c.heldBy, c.class))
	}
	return pp.fail(NotAppended, pp.withCause(cause))
}

// busy returns the error for a caller that has waited as long as WithMaxBlock allows.
func (pp *partitionProducer) busy() error {
	return fmt.Errorf("%w: no room in the buffer of %d bytes for %v", ErrBusy, pp.p.cfg.bufferBytes, max(0, pp.p.cfg.maxBlock))
}

// withdraw removes a waiter. It reports false if the waiter has been granted its space meanwhile. Called with mu held.
func (pp *partitionProducer) withdraw(w *waiter) bool {
	i := slices.Index(pp.waiters, w)
	if i >= 0 {
		pp.waiters = slices.Delete(pp.waiters, i, i+1)
		pp.grant()
	}
	return i >= 0
}

// take reserves the space of a claim. Called with mu held, as are the following methods.
func (pp *partitionProducer) take(c *claim) {
	pp.bytes += c.size
	pp.buffered[c.class] += c.memory
	pp.p.buffer.used.Add(int64(c.memory))
}

// release frees the space of a claim.
func (pp *partitionProducer) release(c claim) {
	c.size, c.memory = -c.size, -c.memory
	pp.take(&c)
	pp.grant()
}

// grant grants the claims of the waiters in order while they fit.
func (pp *partitionProducer) grant() {
	for len(pp.waiters) > 0 && pp.fits(&pp.waiters[0].claim) {
		pp.take(&pp.waiters[0].claim)
		close(pp.waiters[0].granted)
		pp.waiters = pp.waiters[1:]
	}
}

// failWaiters frees the space of a partition that has failed, and wakes the callers that wait there.
func (pp *partitionProducer) failWaiters() {
	for class, memory := range pp.buffered {
		pp.take(&claim{memory: -memory, class: uint8(class)})
	}
	for _, w := range pp.waiters {
		close(w.granted)
	}
	pp.waiters = nil
}

// shrinkFrame copies a frame that compression has made much smaller to a smaller buffer, because the frame is kept
// until it is acknowledged.
func shrinkFrame(f []byte) []byte {
	if len(f) > cap(f)/2 {
		return f
	}
	defer bufpool.Put(f)
	return append(bufpool.Get(len(f))[:0], f...)
}
