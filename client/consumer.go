package client

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"iter"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/trunkline/trunkline/internal/wait"
	"github.com/trunkline/trunkline/protocol"
)

// consumer is the core of Subscription and Reader. It has a partitionConsumer for each partition and delivers what they
// have buffered. One lock guards all of them, because Receive chooses among them all. Work under it is therefore short,
// and batches are decoded outside it.
//
// Invariants:
//
//  1. A partition is in ready at most once, and then has queued set. It may have run out of records since.
//  2. Whoever takes the signal from wake passes it on if ready is not empty, so one signal serves all receivers.
//  3. Callbacks are queued under mu, and run without it, in order and one at a time. They may call the consumer.
//  4. The first error in err is final. Closing ends delivery first, then commits, and only then ends the streams.
type consumer struct {
	c       *Client
	topic   string
	topicID protocol.TopicID
	name    string // of the subscription; empty for a reader
	cfg     consumeConfig
	// instance is the consumer's start time in nanoseconds. Brokers use it to tell two processes with the same consumer
	// name apart, and to decide which is the newer.
	instance         uint64
	duplicateWarning sync.Once

	ctx     context.Context // ends with Close or a fatal error
	cancel  context.CancelCauseFunc
	joins   int             // streams of a subscription that a broker may still count; guarded by mu
	staying context.Context // ends when the streams are to be closed cleanly
	depart  context.CancelFunc
	wg      sync.WaitGroup
	wake    chan struct{} // wakes one receiver
	lends   atomic.Bool   // the application has called HandleBatch, so frames come from the pool

	mu          sync.Mutex // guards the following, and the partitionConsumers
	partitions  map[protocol.Partition]*partitionConsumer
	members     map[protocol.BrokerID]*membership // by leader; nil for a reader, and until the leaders are known
	first       int                               // the partition count at the start
	ready       []*partitionConsumer              // those with something to deliver, in round-robin order
	err         error                             // ends Receive
	lossErr     error                             // a gap or an unreadable batch; it ends Receive, but not acknowledgements
	unreported  []*UnreadableError                // a reader's Receive returns each once
	closing     bool                              // nothing is handed out any more
	leaving     bool                              // the streams are being closed cleanly
	changed     chan struct{}                     // closed and replaced when commits, assignments or streams change
	callbacks   []func()                          // not yet run, in order
	inCallbacks bool                              // a goroutine is running them
	closed      chan struct{}                     // not nil once Close has begun; closed when it is done
}

func newConsumer(c *Client, topic string, id protocol.TopicID, name string, cfg consumeConfig) *consumer {
	co := &consumer{
		c: c, topic: topic, topicID: id, name: name, cfg: cfg, instance: uint64(time.Now().UnixNano()),
		wake: make(chan struct{}, 1), changed: make(chan struct{}),
		partitions: make(map[protocol.Partition]*partitionConsumer),
	}
	co.ctx, co.cancel = context.WithCancelCause(context.Background())
	co.staying, co.depart = context.WithCancel(co.ctx)
	return co
}

// subscribes reports whether this is a subscription rather than a reader.
func (co *consumer) subscribes() bool { return co.name != "" }

// read starts consuming a reader's partitions. The topic now has count partitions.
func (co *consumer) read(count int) []*partitionConsumer {
	co.mu.Lock()
	defer co.mu.Unlock()
	co.first = count
	var parts []*partitionConsumer
	for _, p := range co.cfg.partitions {
		pc := co.partition(p)
		pc.ensureStream()
		parts = append(parts, pc)
	}
	follows := !co.cfg.limited && !co.cfg.stopAtEnd
	if follows && !co.closing {
		co.wg.Go(func() { co.readAdded(count) })
	}
	return parts
}

// readAdded opens the partitions that a reader's topic gains. Those that are open detect a deleted topic.
func (co *consumer) readAdded(count int) {
	for {
		image, changed := co.c.cluster.Image()
		if t, ok := image.TopicByID(co.topicID); ok {
			co.mu.Lock()
			for ; count < len(t.Partitions); count++ {
				co.partition(protocol.Partition(count)).ensureStream()
			}
			co.mu.Unlock()
		}
		select {
		case <-changed:
		case <-co.ctx.Done():
			return
		}
	}
}

// startOf returns where a partition begins. All records of an added partition are new to the consumer.
func (co *consumer) startOf(p protocol.Partition) Start {
	switch start := co.cfg.start; {
	case int(p) < co.first:
		return start.of(p)
	case co.subscribes():
		return Earliest()
	case start.perKey:
		return LatestPerKey()
	case start.kind == startTime: // the time may be in the future
		return start
	}
	return AtOffset(0) // unlike Earliest, it reports what retention has removed already
}

// partition returns the partitionConsumer for p, creating it if necessary. Called with mu held.
func (co *consumer) partition(p protocol.Partition) *partitionConsumer {
	if pc, ok := co.partitions[p]; ok {
		return pc
	}
	start := co.startOf(p)
	pc := &partitionConsumer{
		co: co, partition: p, start: start,
		tp:   protocol.TopicPartition{Topic: co.topicID, Partition: p},
		kick: make(chan struct{}, 1), opened: make(chan struct{}), end: noEnd,
	}
	if co.subscribes() {
		pc.mode = &subscriptionPartition{partitionConsumer: pc}
	} else {
		pc.mode = &readerPartition{partitionConsumer: pc, catchingUp: start.perKey}
	}
	co.partitions[p] = pc
	return pc
}

// awaitOpened waits until the start positions of the given partitions are known.
func (co *consumer) awaitOpened(ctx context.Context, parts []*partitionConsumer) error {
	for _, pc := range parts {
		select {
		case <-pc.opened:
		case <-co.ctx.Done():
			return context.Cause(co.ctx)
		case <-ctx.Done():
			co.mu.Lock()
			defer co.mu.Unlock()
			if why := cmp.Or(pc.lastErr, co.joinError()); why != nil {
				return fmt.Errorf("open partition %d: %w (%w)", pc.partition, contextErr(ctx), why)
			}
			return fmt.Errorf("open partition %d: %w", pc.partition, contextErr(ctx))
		}
	}
	return nil
}

// fail ends the consumer with a permanent error.
func (co *consumer) fail(err error) {
	co.mu.Lock()
	if co.err == nil {
		co.err = err
	}
	co.notifyChanged()
	co.mu.Unlock()
	co.cancel(err)
}

// notifyChanged wakes the goroutines that wait on changed. Called with mu held.
func (co *consumer) notifyChanged() {
	close(co.changed)
	co.changed = make(chan struct{})
}

// queueCallback queues a callback. Called with mu held; the caller must call runCallbacks after unlocking.
func (co *consumer) queueCallback(f func()) { co.callbacks = append(co.callbacks, f) }

// startCallbacks runs the callbacks on another goroutine. A stream must not wait for them, because a callback may call
// Commit, which needs that stream.
func (co *consumer) startCallbacks() {
	co.mu.Lock()
	due := len(co.callbacks) > 0 && !co.inCallbacks
	co.mu.Unlock()
	if due {
		co.wg.Go(co.runCallbacks)
	}
}

// runCallbacks runs the queued callbacks in order, unless another goroutine is doing so.
func (co *consumer) runCallbacks() {
	co.mu.Lock()
	defer co.mu.Unlock()
	if co.inCallbacks {
		return
	}
	co.inCallbacks = true
	for len(co.callbacks) > 0 {
		events := co.callbacks
		co.callbacks = nil
		co.mu.Unlock()
		for _, f := range events {
			f()
		}
		co.mu.Lock()
	}
	co.inCallbacks = false
}

// offer adds a partition to the ready queue if it has something to deliver. Called with mu held.
func (co *consumer) offer(pc *partitionConsumer) {
	if pc.queued || !pc.hasRecords() {
		return
	}
	pc.queued = true
	co.ready = append(co.ready, pc)
	wait.Signal(co.wake)
}

// receive is next for a call of the application, and also calls the hook for received messages.
func (co *consumer) receive(ctx context.Context) (*Message, error) {
	m, err := co.next(ctx)
	if m != nil {
		co.c.hooks.received(ctx, DeliveryEvent{Subscription: co.name, Message: m})
	}
	return m, err
}

// next returns the next message.
func (co *consumer) next(ctx context.Context) (*Message, error) {
	m, err := await(ctx, co, co.take)
	if m != nil {
		co.c.hooks.messages(co.name, m)
	}
	return m, err
}

// await calls take until it returns a value or an error.
func await[T any](ctx context.Context, co *consumer, take func() (*T, error)) (*T, error) {
	for {
		if ctx.Err() != nil {
			wait.Signal(co.wake) // pass on a signal that this call may have taken
			return nil, contextErr(ctx)
		}
		m, err := take()
		if m != nil {
			return m, nil
		}
		if err != nil {
			wait.Signal(co.wake) // the other receivers must see the error too
			return nil, err
		}
		select {
		case <-co.wake:
		case <-co.ctx.Done():
		case <-ctx.Done():
		}
	}
}

// take returns the next message or error without waiting. Both are nil if there is nothing yet.
func (co *consumer) take() (*Message, error) { return takeBy(co, (*partitionConsumer).pop, false) }

// takeBy returns what pop finds in a ready partition, if any, or the error that prevents further delivery. If more
// is set, the caller already has something to return, so an error that is reported only once is left for its next call.
func takeBy[T any](co *consumer, pop func(*partitionConsumer) (*T, popResult), more bool) (*T, error) {
	co.mu.Lock()
	defer func() {
		if len(co.ready) > 0 {
			wait.Signal(co.wake)
		}
		told := len(co.callbacks) > 0
		co.mu.Unlock()
		if told {
			co.runCallbacks()
		}
	}()
	for {
		switch {
		case co.err != nil:
			return nil, co.err
		case co.closing:
			return nil, ErrClosed
		case len(co.unreported) > 0 && more:
			return nil, nil
		case len(co.unreported) > 0:
			err := co.unreported[0]
			co.unreported = co.unreported[1:]
			return nil, err
		case co.lossErr != nil:
			return nil, co.lossErr
		case len(co.ready) == 0:
			if co.exhausted() {
				return nil, io.EOF
			}
			return nil, nil
		}
		pc := co.ready[0]
		m, got := pop(pc)
		switch got {
		case gotMessage:
			return m, nil
		case gotBatch:
			co.ready = append(co.ready[1:], pc)
			return m, nil
		case gotBatchEnd: // move on to the next partition
			co.ready = append(co.ready[1:], pc)
		case gotNothing:
			co.ready = co.ready[1:]
			pc.queued = false
		case gotEncoded:
			co.ready = co.ready[1:]
			pc.decodeNext()
		}
	}
}

// exhausted reports whether a reader that stops at the end has handed out everything. Called with mu
// held.
func (co *consumer) exhausted() bool {
	if !co.cfg.stopAtEnd {
		return false
	}
	for _, pc := range co.partitions {
		if !pc.complete || pc.decoding || pc.buffered() {
			return false
		}
	}
	return true
}

// messages iterates over receive or next.
func messages[T any](ctx context.Context, receive func(context.Context) (*T, error)) iter.Seq2[*T, error] {
	return func(yield func(*T, error) bool) {
		for {
			m, err := receive(ctx)
			if errors.Is(err, ErrClosed) || errors.Is(err, io.EOF) {
				return
			}
			unreadable, is := errors.AsType[*UnreadableError](err)
			continues := err == nil || is && unreadable.stopped == ""
			if !yield(m, err) || !continues {
				return
			}
		}
	}
}

// closeGrace bounds how long Close waits for brokers to end the streams.
const closeGrace = time.Second

// close commits, closes the streams cleanly, and stops the goroutines. A concurrent call waits for the first one, and
// stops it from waiting for brokers when its own ctx ends.
func (co *consumer) close(ctx context.Context, commit func(context.Context) error) error {
	co.mu.Lock()
	first := co.closed == nil
	if first {
		co.closed = make(chan struct{})
		co.closing = true
	}
	closed := co.closed
	co.mu.Unlock()
	if !first {
		return awaitClosed(ctx, closed, co.cancel)
	}
	defer close(closed)
	wait.Signal(co.wake)
	var err error
	if commit != nil {
		err = commit(ctx)
	}
	if co.subscribes() {
		co.leave(ctx)
	}
	co.cancel(ErrClosed)
	co.wg.Wait()
	co.runCallbacks()
	return err
}

// leave ends the partition and membership streams, and waits until the brokers have ended them too.
func (co *consumer) leave(ctx context.Context) {
	ctx, cancel := context.WithTimeout(ctx, closeGrace)
	defer cancel()
	co.mu.Lock()
	co.leaving = true
	co.depart()
	for _, pc := range co.partitions {
		pc.wakeWriter()
	}
	co.mu.Unlock()
	for {
		co.mu.Lock()
		open := false
		for _, pc := range co.partitions {
			open = open || pc.streaming
		}
		open = open || co.joins > 0
		changed := co.changed
		co.mu.Unlock()
		if !open {
			return
		}
		select {
		case <-changed:
		case <-co.ctx.Done():
			return
		case <-ctx.Done():
			return
		}
	}
}

// assigned lists the partitions whose records are being delivered.
func (co *consumer) assigned() []protocol.Partition {
	co.mu.Lock()
	defer co.mu.Unlock()
	var list []protocol.Partition
	for p, pc := range co.partitions {
		if x := pc.mode.(*subscriptionPartition); x.live && !x.revoking {
			list = append(list, p)
		}
	}
	slices.Sort(list)
	return list
}

func (co *consumer) fetch(ctx context.Context, most int) ([]*Message, error) {
	m, err := co.receive(ctx)
	if err != nil {
		return nil, err
	}
	list := []*Message{m}
	for len(list) < most {
		m, _ := takeBy(co, (*partitionConsumer).pop, true) // the next call gets the error
		if m == nil {
			wait.Signal(co.wake) // other receivers must see an error too
			break
		}
		co.c.hooks.messages(co.name, m)
		co.c.hooks.received(ctx, DeliveryEvent{Subscription: co.name, Message: m})
		list = append(list, m)
	}
	return list, nil
}
