package client

import (
	"context"
	"math/bits"
	"math/rand/v2"
	"reflect"
	"runtime"
	"slices"
	"strconv"
	"time"

	"github.com/trunkline/trunkline/client/internal/overload"
	"github.com/trunkline/trunkline/protocol"
	"github.com/trunkline/trunkline/protocol/attr"
)

// Overload control acts only on records that have not entered a partition's queue. The queue stays first in, first out,
// which keeps the order and the sequences intact. An urgent record gets through quickly because the less urgent classes
// may fill only a small part of that queue, and because it overtakes the callers that wait in front of the queue.

const (
	// recheckInterval is the average time between two checks of whether waiting callers are still held back.
	recheckInterval = 20 * time.Millisecond
	// overloadProbes is how many partitions a record without a key tries before an overloaded broker refuses it.
	overloadProbes = 3
	// A class leaves one of bufferShares parts of the buffer free for each more urgent class, up to maxReservedShares.
	bufferShares      = 32
	maxReservedShares = 8
)

// priority returns the priority that the record will carry in its header, and whether it will carry one.
func (r *Record) priority() (level uint8, given bool) {
	if r.Priority != (Priority{}) {
		return r.Priority.Level(), true
	}
	for _, h := range r.Headers {
		if h.Key != attr.Priority {
			continue
		}
		if n, err := strconv.ParseInt(string(h.Value), 10, 64); err == nil && n >= 0 && n <= attr.LeastPriority {
			level, given = uint8(n), true
		}
	}
	return level, given
}

// classify gives a record the producer's priority if it has none, and returns its class.
func (p *Producer) classify(r *Record) uint8 {
	level, given := r.priority()
	if !given && p.cfg.priority != (Priority{}) {
		r.Priority, level, given = p.cfg.priority, p.cfg.priority.Level(), true
	}
	class := p.c.notices.Class(level, given)
	if bit := uint32(1) << class; p.classes.Load()&bit == 0 {
		p.classes.Or(bit)
	}
	return class
}

// moreUrgentClasses returns how many classes the producer has published that are more urgent than class.
func (p *Producer) moreUrgentClasses(class uint8) int {
	return bits.OnesCount32(p.classes.Load() & (1<<class - 1))
}

// noticeFor returns the notice that affects a class on a partition's leader, or nil.
func (c *Client) noticeFor(tp protocol.TopicPartition, class uint8) *overload.Notice {
	if !c.notices.Any() {
		return nil
	}
	return c.notices.For(c.cluster.LeaderID(tp), class)
}

func newOverloadError(n *overload.Notice, class uint8) *OverloadError {
	return &OverloadError{Broker: n.Broker, Cause: n.Cause, Class: class, RetryAfter: n.RetryAfter(class)}
}

// shed applies [OverloadFail] to a record for partition n. It returns the partition to use, which differs only for a
// record that may go anywhere, or the reason to refuse the record.
func (p *Producer) shed(ctx context.Context, parts []*partitionProducer, n int, r *Record, class uint8) (int, error) {
	pp := parts[n]
	notice := p.c.noticeFor(pp.tp, class)
	if notice == nil || p.closing.Load() || ctx.Err() != nil { // the last two have errors of their own
		return n, nil
	}
	if notice.Admit(class) && pp.mayPass(notice, class, len(r.Key)+len(r.Value)) {
		return n, nil
	}
	for i := 1; p.isUnkeyed(r) && i < min(overloadProbes, len(parts)); i++ {
		if other := (n + i) % len(parts); p.c.noticeFor(parts[other].tp, class) == nil {
			return other, nil
		}
	}
	p.c.hooks.overloaded(ctx, notice, OverloadEvent{Topic: p.topic, Partition: pp.partition, Class: class, Refused: true})
	return n, newOverloadError(notice, class)
}

// mayPass reports whether a record that a notice has admitted also fits in the window or the trickle of its class.
func (pp *partitionProducer) mayPass(n *overload.Notice, class uint8, size int) bool {
	pp.mu.Lock()
	defer pp.mu.Unlock()
	return pp.withinWindow(n, class, size) || pp.takeTrickle(class, size)
}

// withinWindow reports whether a class may add size bytes to the buffer under a notice, which may be nil. Called with
// mu held.
func (pp *partitionProducer) withinWindow(n *overload.Notice, class uint8, size int) bool {
	used := pp.bytes
	switch {
	case n != nil:
		return class == n.Class && (used == 0 || used+size <= pp.window.Bytes(n.Reduction(class)))
	case used < pp.p.cfg.batchBytes, pp.p.moreUrgentClasses(class) == 0:
		return true
	case pp.p.cfg.maxBlock != 0, pp.lastErr != nil:
		return true // the buffer is there to bridge an outage, and to absorb the bursts of callers that cannot wait
	}
	// The producer also publishes more urgent classes, which must find a short queue.
	return used+size <= pp.window.Bytes(0)
}

// takeTrickle reports whether a record may pass because its class would otherwise make no progress. Called with mu
// held.
func (pp *partitionProducer) takeTrickle(class uint8, size int) bool {
	return pp.buffered[class] == 0 && pp.p.c.trickle.Take(pp.p.c.cluster.LeaderID(pp.tp), class, size)
}

// hasRoom reports whether the buffer has space for a claim. It keeps some free for the producer's more urgent classes,
// because a caller that cannot wait gains nothing from being the first to wait. Called with mu held.
func (pp *partitionProducer) hasRoom(c *claim) bool {
	limit := pp.p.cfg.bufferBytes
	if !c.exempt {
		limit -= limit / bufferShares * min(pp.p.moreUrgentClasses(c.class), maxReservedShares)
	}
	return pp.fitsBelow(limit, c)
}

// fits reports whether a claim can be granted now, and notes in it a notice that prevents that. Called with mu held.
func (pp *partitionProducer) fits(c *claim) bool {
	n := pp.p.c.noticeFor(pp.tp, c.class)
	if pp.hasRoom(c) && (c.ignoresWindow() || pp.withinWindow(n, c.class, c.size)) {
		return true
	}
	if n != nil {
		c.heldBy = n
	}
	return false
}

// armRecheck schedules recheck while callers wait. Notices end, expire and move with the leader, and one timer covers
// all of that. Its random period keeps partitions and clients from resuming together. Called with mu held.
func (pp *partitionProducer) armRecheck() {
	if pp.recheckArmed || len(pp.waiters) == 0 {
		return
	}
	pp.recheckArmed = true
	pp.p.buffer.setWaiting(pp, true)
	time.AfterFunc(recheckInterval/2+rand.N(recheckInterval), pp.recheck)
}

// recheck grants the claims that are no longer held back, and moves one caller of each starved class to the front.
func (pp *partitionProducer) recheck() {
	pp.mu.Lock()
	defer pp.mu.Unlock()
	pp.recheckArmed = false
	starvedAfter := overload.TrickleInterval
	if d := pp.p.cfg.maxBlock; d > 0 {
		starvedAfter = min(starvedAfter, d/2)
	}
	var seen uint32 // a bit for each class
	for i, w := range pp.waiters {
		bit := uint32(1) << w.class
		firstOfClass := seen&bit == 0
		overdue := !w.starved && time.Since(w.since) >= starvedAfter
		if firstOfClass && overdue && pp.takeTrickle(w.class, w.size) {
			w.starved, w.exempt = true, true
			copy(pp.waiters[1:i+1], pp.waiters[:i])
			pp.waiters[0] = w
		}
		seen |= bit
	}
	pp.grant()
	pp.armRecheck()
	pp.p.buffer.setWaiting(pp, pp.recheckArmed)
}

// inSendCallback reports whether the caller runs in a callback of Send. Such a caller must not be held back: it
// occupies the goroutine that reads the acknowledgements for which it would wait.
//
// Nothing that the application passes to Send shows this, so the function looks at the stack. It runs only for a
// caller that is about to block. A flag that is set during callbacks would also exempt every other goroutine, which
// could then fill the buffer with its least urgent class. Callbacks on a goroutine of their own could wait safely, but
// one that is held back would delay the results of the more urgent records.
func inSendCallback() bool {
	var stack [64]uintptr
	deliver := reflect.ValueOf((*partitionProducer).deliver).Pointer()
	return slices.ContainsFunc(stack[:runtime.Callers(2, stack[:])], func(pc uintptr) bool {
		f := runtime.FuncForPC(pc - 1)
		return f != nil && f.Entry() == deliver
	})
}
