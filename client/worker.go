package client

import (
	"context"
	"errors"
	"fmt"
	"iter"
	"math/rand/v2"
	"sync"
	"time"

	"github.com/trunkline/trunkline/client/internal/verdicts"
	"github.com/trunkline/trunkline/internal/wait"
	"github.com/trunkline/trunkline/protocol"
	"github.com/trunkline/trunkline/protocol/wire"
)

// Worker receives messages from a shared subscription, which delivers each message to one worker at a time. It is safe
// for concurrent use by multiple goroutines.
//
// A worker holds a message until the application settles it with Ack, Nack, Reject or Park, or the attempt times out
// (see [WithJobTimeout]). If the worker dies, the message goes to another worker when its lease expires (see
// [JobPolicy]). A message may therefore be processed twice, but is never lost.
type Worker struct {
	c            *Client
	topic        string
	topicID      protocol.TopicID
	subscription string
	instance     uint64 // lets brokers recognise this worker when it reconnects
	cfg          workerConfig

	ctx     context.Context // ends with Close or a fatal error
	cancel  context.CancelCauseFunc
	wg      sync.WaitGroup
	wake    chan struct{} // wakes one receiver, which passes it on while there is more
	changed notifier      // verdicts were settled, or streams came or went

	mu       sync.Mutex // guards the following, its streams and leases
	streams  map[protocol.BrokerID]*workStream
	leaders  map[protocol.Partition]*workStream
	buffer   jobBuffer                   // waiting for the application
	ready    []*Job                      // selected from the buffer to go next, in order
	bytes    int                         // of both
	first    int                         // the partition count at the start
	known    bool                        // a broker has accepted it
	waiting  int                         // calls that wait for a job
	looked   time.Time                   // when the application last looked for one
	took     time.Time                   // since when it has been busy with jobs; zero while it waits for one
	watching bool                        // checkBusy is scheduled
	idle     bool                        // it has not asked for a job for long, so none are buffered
	unopened map[protocol.Partition]bool // initial partitions whose leader has not had the start and policy yet
	leases   map[leaseID]*lease
	verdicts verdicts.Tracker
	stale    staleJobs
	lastErr  error // why a broker could not be reached, for error texts
	err      error // ends Receive
	stopped  bool  // nothing is handed out any more
	closing  bool  // verdicts are no longer accepted either
	leaving  bool  // the streams are being closed cleanly
	opens    int   // streams that await WorkOpenOK: the broker may count the worker already, so Close waits for them
	closed   chan struct{}
}

// Worker joins a shared subscription. Any number of workers may join, from any number of
// processes. The call returns once all leaders have accepted the worker, so that the subscription exists on every
// partition. It waits only a second for the others once one has, except with StartAt(Latest()), so records published
// after it returns are delivered.
//
// A subscription is either shared or exclusive (see [Client.Subscribe]). The first worker makes it shared, and workers
// resume where its consumers left off.
//
// The worker creates the subscription if it is the topic's first work queue. A further one gets every message too, so
// a worker creates it only with [StartAt]. Otherwise the name is taken for a mistake, and the error is [ErrNotFound].
func (c *Client) Worker(ctx context.Context, topic, subscription string, opts ...WorkerOption) (*Worker, error) {
	w, err := c.newWorker(ctx, topic, subscription, opts)
	if err != nil {
		return nil, fmt.Errorf("trunkline: worker: %w", err)
	}
	if !c.register(w, topic) {
		return nil, ErrClosed
	}
	w.wg.Go(w.follow)
	if err := w.awaitOpened(ctx); err != nil {
		expired, stop := context.WithCancel(context.Background())
		stop()
		_ = w.Close(expired)
		return nil, fmt.Errorf("trunkline: worker: %w", err)
	}
	return w, nil
}

// newWorker returns a worker that has not started. The caller holds the topic from then on.
func (c *Client) newWorker(ctx context.Context, topic, subscription string, opts []WorkerOption) (*Worker, error) {
	cfg, err := newWorkerConfig(opts)
	if err != nil {
		return nil, err
	}
	if !protocol.ValidName(subscription) {
		return nil, invalidName("subscription", subscription)
	}
	if p := cfg.policy; p != nil && protocol.NamesDeadLetterTopic(p.DeadLetterTopic) {
		if p.DeadLetterTopic == topic {
			return nil, fmt.Errorf("policy: dead letters of %q would come back to its workers: use another topic", topic)
		}
		if _, err := c.cluster.Topic(ctx, p.DeadLetterTopic); err != nil {
			return nil, fmt.Errorf("dead-letter topic: %w", c.explainNotFound(ctx, err, protocol.RolePublish, p.DeadLetterTopic, ""))
		}
		c.cluster.Release(p.DeadLetterTopic)
	}
	t, err := c.cluster.CurrentTopic(ctx, topic)
	if err != nil {
		return nil, c.explainNotFound(ctx, err, protocol.RoleConsume, topic, subscription)
	}
	defer c.cluster.Release(topic)
	w := &Worker{
		c: c, topic: topic, topicID: t.ID, subscription: subscription, instance: rand.Uint64(), cfg: cfg, first: len(t.Partitions), wake: make(chan struct{}, 1),
		looked: time.Now(), streams: make(map[protocol.BrokerID]*workStream), leaders: make(map[protocol.Partition]*workStream), leases: make(map[leaseID]*lease),
	}
	if cfg.detaches { // after a reconnection, brokers would release the messages of this instance that it has forgotten
		w.instance = 0
	}
	w.unopened = make(map[protocol.Partition]bool, w.first)
	for p := range protocol.Partition(w.first) {
		w.unopened[p] = true
	}
	w.ctx, w.cancel = context.WithCancelCause(context.Background())
	return w, nil
}

// cursorGrace is how long a new consumer or worker waits for the remaining partitions once its subscription exists on
// one. A partition without a leader must not prevent work on the others.
const cursorGrace = time.Second

// awaitOpened waits until the leaders of all partitions have accepted the worker. One is enough after cursorGrace,
// unless the subscription may begin at the end.
func (w *Worker) awaitOpened(ctx context.Context) error {
	var grace <-chan time.Time
	for {
		changed := w.changed.next()
		switch some, all := w.opened(); {
		case all:
			return nil
		case some && grace == nil && !w.cfg.consume.start.fixed():
			grace = time.After(graceWithin(ctx))
		}
		select {
		case <-changed:
		case <-grace:
			return nil
		case <-w.ctx.Done():
			return context.Cause(w.ctx)
		case <-ctx.Done():
			w.mu.Lock()
			defer w.mu.Unlock()
			if w.lastErr != nil {
				return fmt.Errorf("%w (%w)", contextErr(ctx), w.lastErr)
			}
			return contextErr(ctx)
		}
	}
}

// graceWithin returns cursorGrace, or less if that would take more than half of the caller's time.
func graceWithin(ctx context.Context) time.Duration {
	if deadline, ok := ctx.Deadline(); ok {
		return min(cursorGrace, time.Until(deadline)/2)
	}
	return cursorGrace
}

func (w *Worker) opened() (some, all bool) {
	w.mu.Lock()
	defer w.mu.Unlock()
	return w.known, w.known && len(w.unopened) == 0
}

// Receive returns the next message. It blocks until a message is available, ctx is done, the worker is closed
// ([ErrClosed]), or it fails permanently (for example with [ErrTopicNotFound]). The caller may retain the message's
// bytes, which share memory with other messages.
func (w *Worker) Receive(ctx context.Context) (*Job, error) {
	j, err := w.next(ctx, true)
	if j != nil {
		w.c.hooks.received(ctx, DeliveryEvent{w.subscription, &j.Message, j.Attempt})
	}
	return j, err
}

// next waits for a message. Its attempt begins with the return if begins is set; otherwise the caller calls began.
func (w *Worker) next(ctx context.Context, begins bool) (*Job, error) {
	j, err := w.receive(ctx, begins)
	if j != nil {
		w.c.hooks.messages(w.subscription, &j.Message)
	}
	return j, err
}

// Jobs returns an iterator that calls Receive. It stops after yielding an error. When the worker is closed, it stops
// without one.
func (w *Worker) Jobs(ctx context.Context) iter.Seq2[*Job, error] {
	return func(yield func(*Job, error) bool) {
		for {
			j, err := w.Receive(ctx)
			if errors.Is(err, ErrClosed) || !yield(j, err) || err != nil {
				return
			}
		}
	}
}

func (w *Worker) receive(ctx context.Context, begins bool) (*Job, error) {
	if ctx.Err() != nil {
		return nil, contextErr(ctx)
	}
	if j, err := w.take(begins); j != nil || err != nil {
		return j, err
	}
	w.wait(1)
	defer w.wait(-1)
	for {
		if j, err := w.take(begins); j != nil || err != nil {
			return j, err
		}
		select {
		case <-w.wake:
		case <-w.ctx.Done():
		case <-ctx.Done():
			wait.Signal(w.wake) // pass on a signal that this call may have taken
			return nil, contextErr(ctx)
		}
	}
}

// wait counts the calls that wait for a message. That many more messages may be handed out.
func (w *Worker) wait(n int) {
	w.mu.Lock()
	defer w.mu.Unlock()
	w.waiting += n
	if n > 0 {
		for _, ws := range w.streams {
			ws.ask()
		}
	} else if w.took.IsZero() && w.hasTaken() {
		// The application has filled its batch as far as it could, and now works on it.
		w.watchBusy(time.Now())
	}
}

// take returns the next message or error without waiting. Both are nil if there is nothing yet.
func (w *Worker) take(begins bool) (*Job, error) {
	w.mu.Lock()
	defer w.mu.Unlock()
	now := time.Now()
	w.looked, w.took, w.idle = now, time.Time{}, false
	for w.err == nil && !w.stopped && w.advance(now) {
		j := w.pop(now)
		if j == nil {
			continue
		}
		j.held.state, j.held.by = taken, now.Add(w.cfg.timeout)
		if begins {
			w.began(j.held, now)
		}
		w.watchBusy(now)
		if w.hasBuffered() {
			wait.Signal(w.wake)
		}
		return j, nil
	}
	switch {
	case w.err != nil:
		wait.Signal(w.wake) // for the others
		return nil, w.err
	case w.stopped:
		wait.Signal(w.wake)
		return nil, ErrClosed
	}
	return nil, nil
}

// pop takes the next message out of the buffer. It returns nil if another worker may have it, or it has expired. Called
// with mu held.
func (w *Worker) pop(now time.Time) *Job {
	j := w.ready[0]
	w.ready[0] = nil
	if len(w.ready) == 1 {
		w.ready = w.ready[:0] // the usual case, which must not cost an allocation for each job
	} else {
		w.ready = w.ready[1:]
	}
	h := j.held
	w.bytes -= h.size
	h.link.pop(h.rank, now)
	switch {
	case h.state == lost:
		return nil
	case !now.Before(h.l.until), // while the process was suspended, or no broker could be reached
		!h.by.IsZero() && !now.Before(h.by): // the broker ends it
		w.addVerdict(h, wire.VerdictReturn, wire.NoMillis, "")
		return nil
	}
	return j
}

// fail ends the worker with a permanent error.
func (w *Worker) fail(err error) {
	w.mu.Lock()
	if w.err == nil {
		w.err = err
	}
	w.mu.Unlock()
	w.cancel(err)
	w.changed.notify()
}

// Close stops delivery, returns prefetched messages to the brokers, commits the verdicts, and waits for the worker's
// goroutines to exit. Messages that the application still holds are retried, as if by Nack. Close waits for the commit
// until ctx is done, but allows at least one second, and returns the commit's error.
func (w *Worker) Close(ctx context.Context) error {
	ctx, cancel := closeContext(ctx)
	defer cancel()
	defer w.c.unregister(w)
	w.mu.Lock()
	if closed := w.closed; closed != nil {
		w.mu.Unlock()
		return awaitClosed(ctx, closed, w.cancel)
	}
	w.closed, w.closing = make(chan struct{}), true
	w.settleAll(taken, wire.VerdictNack)
	w.stopDelivery()
	w.mu.Unlock()
	defer close(w.closed)
	err := w.Commit(ctx)
	w.leave(ctx)
	w.cancel(ErrClosed)
	w.wg.Wait()
	return err
}

// stopDelivery stops handing out messages, and returns the buffered ones to the brokers. Called with mu held.
func (w *Worker) stopDelivery() {
	w.stopped = true
	w.returnBuffered()
	wait.Signal(w.wake)
}

// returnBuffered returns the buffered messages to the brokers. Called with mu held.
func (w *Worker) returnBuffered() {
	w.settleAll(buffered, wire.VerdictReturn)
	for r := range rankNone {
		for len(w.buffer.byRank[r]) > 0 {
			w.ready = append(w.ready, w.buffer.remove(r))
		}
	}
	for _, j := range w.ready {
		h := j.held
		h.link.buffered--
		h.link.bufferedAt[h.rank]--
		h.link.noteReturn(h.rank)
	}
	w.ready, w.bytes = nil, 0
}

// settleAll gives the verdict v to all messages in a state. Called with mu held.
func (w *Worker) settleAll(state jobState, v wire.Verdict) {
	for _, l := range w.leases {
		for _, h := range l.jobs {
			if h.state == state {
				w.addVerdict(h, v, wire.NoMillis, "")
			}
		}
	}
}

// leave closes the streams cleanly, and waits until they have ended.
func (w *Worker) leave(ctx context.Context) {
	ctx, cancel := context.WithTimeout(ctx, closeGrace)
	defer cancel()
	w.mu.Lock()
	w.leaving = true
	for _, ws := range w.streams {
		ws.wakeWriter()
	}
	w.mu.Unlock()
	for {
		changed := w.changed.next()
		if !w.hasStreams() {
			return
		}
		select {
		case <-changed:
		case <-w.ctx.Done():
			return
		case <-ctx.Done():
			return
		}
	}
}

func (w *Worker) hasStreams() bool {
	w.mu.Lock()
	defer w.mu.Unlock()
	for _, ws := range w.streams {
		if ws.live {
			return true
		}
	}
	return w.opens > 0
}
