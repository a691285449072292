package consume

import (
	"context"
	"io"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/prometheus/client_golang/prometheus"

	"github.com/trunkline/trunkline/internal/engine/offsetset"
	"github.com/trunkline/trunkline/internal/engine/state"
	"github.com/trunkline/trunkline/internal/failpoint"
	"github.com/trunkline/trunkline/internal/wait"
	"github.com/trunkline/trunkline/protocol"
	"github.com/trunkline/trunkline/protocol/wire"
)

const (
	// maxControlMessages bounds the control messages that wait for Fill: about a thousand unread handovers.
	maxControlMessages = 4096
	// maxCredit bounds what a consumer can have granted; more is not counted.
	maxCredit = 1 << 30
)

// Consumer is one stream of a consumer: on a partition, of a subscription or of a reader without a cursor, or a membership.
type Consumer struct {
	// Account is charged for the stream's snapshot of a key index. It may be set before the first Fill.
	Account string

	m      *Manager
	p      Partition // nil for a membership
	mode   mode
	keys   *selection // nil if the stream receives the log as it is
	name   string
	grace  time.Duration
	joined bool            // the consumer has a membership, too: this stream ends when it is not needed
	sparse bool            // the peer reads sparse batches
	lost   <-chan struct{} // closed when the leadership ended; nil if it does not matter
	stale  <-chan struct{} // closed when the replica has fallen behind; nil if it does not matter
	wake   chan struct{}   // capacity 1: something below changed
	gauge  prometheus.Gauge
	once   sync.Once // counts Close
	// subscription is empty for a reader or a membership.
	subscription string
	// delivered is set once the stream has carried a record, rather than only offsets that hold none.
	delivered atomic.Bool
	// wantsCursors is set for a member that asked on which partitions the subscription has a cursor.
	wantsCursors bool
	instance     uint64    // of a member: tells processes with the same name apart; 0: not known
	paused       bool      // see Pause
	joinedAt     time.Time // when this instance first joined

	mu           sync.Mutex   // after group.mu, if both; guards everything below
	control      []func(Sink) // control messages not yet taken by Fill
	share        wire.Share   // of a membership: not yet taken by Fill; Pending is what was sent last
	unassigned   int          // of a membership: the groups that have it among their newcomers
	ackOK        wire.AckOK   // newest committed acknowledgement
	ackOKDue     bool         // and it was not yet told
	acksInFlight int          // acknowledgements proposed and not yet answered
	credit       int64        // bytes that may be delivered; one batch may overdraw it
	active       bool
	activation   protocol.Activation
	pos          protocol.Offset     // next to deliver
	end          protocol.Offset     // where a reader stops, else noEnd
	deactivated  protocol.Activation // an ended activation that the peer has not been told of; 0: none
	left         bool                // the peer will say no more and its acknowledgements are proposed
	err          *protocol.Error     // the stream ends with this once control is taken
	aborted      abortedRun          // unused if sparse is set
	received     offsetset.Set       // unacknowledged records of a filtered subscription; see received.go
}

// Wait returns nil as soon as Fill has something to return.
func (c *Consumer) Wait(ctx context.Context) error {
	for {
		if wait.IsClosed(c.lost) {
			c.End(errNotLeading())
		}
		if wait.IsClosed(c.stale) {
			c.End(errStale)
		}
		ready, hungry, pos := c.poll()
		if ready {
			return nil
		}
		var appended <-chan struct{}
		if hungry {
			appended = c.p.Appended()
			if _, next := c.p.Bounds(); pos < next {
				return nil
			}
		}
		select {
		case <-c.wake:
		case <-appended:
			if err := replicaError(c.p, pos); err != nil {
				e := wire.ErrorFrom(err)
				c.End(e.Err())
			}
		case <-c.lost:
		case <-c.stale:
		case <-ctx.Done():
			return context.Cause(ctx)
		}
	}
}

// replicaError returns an error if the replica was closed, which wakes everybody who waits for its log to grow beyond
// pos. A reader of any replica has no other way to find out.
func replicaError(p Partition, pos protocol.Offset) error {
	if _, next := p.Bounds(); pos < next {
		return nil
	}
	_, err := p.Read(pos, 1, nil)
	return err
}

// poll reports whether Fill would return something that is already here, and whether and from where it
// would deliver if the log grew. A filtered stream does not watch the log, because its dispatcher wakes it.
func (c *Consumer) poll() (ready, hungry bool, pos protocol.Offset) {
	c.mu.Lock()
	defer c.mu.Unlock()
	ready = len(c.control) > 0 || c.shareDue() || c.ackOKDue || c.err != nil || c.finished()
	hungry = c.active && !c.paused && c.credit > 0 && !c.aborted.waiting
	if hungry && c.keys != nil {
		return ready || c.keys.ready(c.activation), c.keys.queue == nil, c.pos
	}
	return ready, hungry, c.pos
}

// finished says that nothing more will come, in good order.
func (c *Consumer) finished() bool {
	return c.pos >= c.end || c.left && c.acksInFlight == 0
}

// Fill passes what is due to sink: control messages first, then at most one delivery of batches. It blocks only to read
// the log. With the last output of a stream it returns io.EOF after a clean end, and a *protocol.Error otherwise.
func (c *Consumer) Fill(sink Sink) error {
	d, err := c.flushControl(sink)
	if err != nil || !d.due {
		return err
	}
	failpoint.Hit("beforeDeliver")
	if c.keys != nil {
		return c.keys.deliver(sink, d)
	}
	return c.deliver(sink, d)
}

// flushControl passes the pending control messages to sink and returns what to deliver after them.
func (c *Consumer) flushControl(sink Sink) (delivery, error) {
	c.mu.Lock()
	defer c.mu.Unlock()
	for _, emit := range c.control {
		emit(sink)
	}
	c.control = nil
	if c.shareDue() {
		c.share.Pending = c.unassigned > 0
		sink.Share(&c.share)
		c.share = wire.Share{Pending: c.share.Pending}
	}
	if c.ackOKDue {
		c.ackOKDue = false
		sink.AckOK(&c.ackOK)
	}
	if c.err != nil {
		return delivery{}, c.err
	}
	if c.finished() {
		return delivery{}, io.EOF
	}
	return delivery{due: c.active && !c.paused && c.credit > 0, activation: c.activation, credit: c.credit, from: c.pos, until: c.end}, nil
}

// Pause sets whether Wait and Fill are limited to control messages. Only their goroutine may call it.
func (c *Consumer) Pause(paused bool) { c.paused = paused }

// Credit lets n more bytes of batches be delivered.
func (c *Consumer) Credit(n uint32) {
	c.mu.Lock()
	c.credit = min(c.credit+int64(n), maxCredit)
	c.mu.Unlock()
	wait.Signal(c.wake)
}

// Ack records that everything below a.Offset is done. An error ends the stream.
func (c *Consumer) Ack(a wire.Ack) error {
	if !c.sparse {
		a = c.ackAborted(a)
	}
	return c.mode.ack(c, a)
}

// Release ends this consumer's activation. One that it was not asked for is a withdrawal: the consumer is
// not activated again on this stream.
func (c *Consumer) Release(a protocol.Activation) error { return c.mode.release(c, a) }

// Extend gives this consumer more time for a Release that it was asked for.
func (c *Consumer) Extend(e wire.Extend) error { return c.mode.extend(c, e) }

// Leave says that the peer will send nothing more. What it acknowledged is still committed and told: Fill
// returns io.EOF after that. Only a reader goes on.
func (c *Consumer) Leave() { c.mode.leave(c) }

// Close takes the consumer out. Its stream is over: what Fill would still say is lost.
func (c *Consumer) Close() {
	c.Leave()
	c.once.Do(func() {
		c.gauge.Dec()
		c.keys.close()
	})
}

// End makes Fill return err after the control frames that wait. Only the first error counts.
func (c *Consumer) End(err *protocol.Error) {
	c.mu.Lock()
	if c.err == nil {
		c.err = err
	}
	c.active = false
	c.mu.Unlock()
	wait.Signal(c.wake)
}

// send queues a control message.
func (c *Consumer) send(emit func(Sink)) {
	c.mu.Lock()
	c.push(emit)
	c.mu.Unlock()
	wait.Signal(c.wake)
}

// push queues a control message; mu is held. At the bound the stream ends: its peer does not read.
func (c *Consumer) push(emit func(Sink)) {
	switch {
	case len(c.control) < maxControlMessages:
		c.control = append(c.control, emit)
	case c.err == nil:
		c.err = protocol.Errorf(protocol.CodeOverloaded, "the consumer does not read its control frames")
	}
}

// sendShare adds to the member's next share. If the member does not read its shares, the stream ends.
func (c *Consumer) sendShare(s wire.Share) {
	c.mu.Lock()
	c.share.Partitions = union(c.share.Partitions, s.Partitions)
	c.share.Positioned = union(c.share.Positioned, s.Positioned)
	c.mu.Unlock()
	wait.Signal(c.wake)
}

// acceptJoin queues a member's first share.
func (c *Consumer) acceptJoin() {
	c.mu.Lock()
	defer c.mu.Unlock()
	first := &wire.Share{Pending: c.unassigned > 0}
	c.share.Pending = first.Pending
	c.push(func(s Sink) { s.Share(first) })
}

// addUnassigned changes the number of groups whose assignment a new member waits for.
func (c *Consumer) addUnassigned(n int) {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.unassigned += n
	if c.unassigned == 0 {
		wait.Signal(c.wake)
	}
}

// shareDue reports whether a member must be sent a share; mu is held.
func (c *Consumer) shareDue() bool {
	return len(c.share.Partitions)+len(c.share.Positioned) > 0 || c.share.Pending && c.unassigned == 0
}

// union inserts into a sorted list the partitions that it lacks.
func union(sorted, more []protocol.Partition) []protocol.Partition {
	for _, p := range more {
		if i, found := slices.BinarySearch(sorted, p); !found {
			sorted = slices.Insert(sorted, i, p)
		}
	}
	return sorted
}

// activate makes the consumer the active one. removed is a gap to report first, if any.
func (c *Consumer) activate(cur state.Cursor, removed wire.Gap) {
	c.mu.Lock()
	c.flushDeactivated()
	c.push(func(s Sink) { s.Activate(&wire.Activate{Activation: cur.Activation, From: cur.Offset}) })
	if removed.To > 0 {
		c.push(func(s Sink) { s.Gap(&removed) })
	}
	c.active = c.err == nil
	c.activation, c.pos = cur.Activation, cur.Offset
	c.aborted.reset(cur.Offset)
	c.received = offsetset.Set{}
	c.mu.Unlock()
	wait.Signal(c.wake)
}

// stopAt makes a reader end at an offset.
func (c *Consumer) stopAt(end protocol.Offset) {
	c.mu.Lock()
	c.end = end
	c.mu.Unlock()
}

// pause stops delivery under the current activation.
func (c *Consumer) pause() {
	c.mu.Lock()
	c.active = false
	c.mu.Unlock()
}

// deactivate ends the consumer's activation. leaving means that the peer will send nothing more. The peer is told only
// after its last acknowledgement is answered, but the next consumer may start meanwhile.
func (c *Consumer) deactivate(a protocol.Activation, leaving bool) {
	c.mu.Lock()
	c.active = false
	c.left = c.left || leaving
	c.deactivated = a
	if c.acksInFlight == 0 {
		c.flushDeactivated()
	}
	c.mu.Unlock()
	wait.Signal(c.wake)
}

// flushDeactivated reports an ended activation to the peer, if that is still pending; mu is held.
func (c *Consumer) flushDeactivated() {
	if c.deactivated == 0 {
		return
	}
	if c.ackOKDue {
		c.ackOKDue = false
		ok := c.ackOK
		c.push(func(s Sink) { s.AckOK(&ok) })
	}
	m := &wire.Deactivated{Activation: c.deactivated}
	c.push(func(s Sink) { s.Deactivated(m) })
	c.deactivated = 0
}

// leave lets the stream end once all proposed acknowledgements are answered.
func (c *Consumer) leave() {
	c.mu.Lock()
	c.left = true
	c.mu.Unlock()
	wait.Signal(c.wake)
}

// Position returns the offset after the last record delivered under the current activation.
func (c *Consumer) Position() protocol.Offset {
	c.mu.Lock()
	defer c.mu.Unlock()
	return c.pos
}

// ackProposed and ackDone count acknowledgements under way, so that Leave can wait for their answers.
func (c *Consumer) ackProposed() {
	c.mu.Lock()
	c.acksInFlight++
	c.mu.Unlock()
}

func (c *Consumer) ackDone(ok *wire.AckOK) {
	c.mu.Lock()
	c.acksInFlight--
	if ok != nil {
		c.ackOK, c.ackOKDue = *ok, true
	}
	if c.acksInFlight == 0 {
		c.flushDeactivated()
	}
	c.mu.Unlock()
	wait.Signal(c.wake)
}
