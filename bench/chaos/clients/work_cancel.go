package clients

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"time"

	"github.com/trunkline/trunkline/bench/chaos/fault"
	"github.com/trunkline/trunkline/bench/chaos/worker"
	"github.com/trunkline/trunkline/bench/testbed"
	"github.com/trunkline/trunkline/client"
	"github.com/trunkline/trunkline/internal/xslices"
	"github.com/trunkline/trunkline/protocol"
)

const (
	// changeEach is the pause between requests. It is so short that many of them race with the delivery of their messages.
	changeEach = 50 * time.Millisecond
	// maxPostponement bounds how far ahead a message is rescheduled.
	maxPostponement = 2 * time.Second
)

// change is a request to cancel or reschedule one message, and its answer. Each message gets at most one.
type change struct {
	deliverAt       int64 // Unix ms; 0 for a cancellation
	order           int64 // its place among the workers' reports
	asked, answered int64 // Unix ms
	// err is nil if the change was committed. ErrMessageNotFound leaves that open, because the SDK may have repeated a
	// request whose answer was lost, and so does ErrTooLate for a message that was rescheduled.
	err error
}

func (c *change) cancels() bool     { return c != nil && c.deliverAt == 0 }
func (c *change) reschedules() bool { return c != nil && c.deliverAt != 0 }

// mayHaveCancelled reports whether the message is allowed to end as cancelled.
func (c *change) mayHaveCancelled() bool { return c.cancels() && !errors.Is(c.err, client.ErrTooLate) }

// due returns the earliest time at which a message that was published for the original time may reach a worker, given that it
// reached one at handed. All times are in Unix ms.
func (c *change) due(original, handed int64) int64 {
	switch {
	case !c.reschedules() || handed < c.asked:
		return original
	case c.err == nil && handed > c.answered:
		return c.deliverAt
	}
	return min(original, c.deliverAt)
}

// wrongAfterCancel returns what contradicts a confirmed cancellation, or "" if nothing does or there was none.
func (c *change) wrongAfterCancel(attempts []*stint, letters []letter) string {
	if !c.cancels() || c.err != nil {
		return ""
	}
	if len(letters) > 0 && letters[0].outcome != client.OutcomeCancelled {
		return "it was cancelled, and ended " + letters[0].outcome
	}
	for _, s := range attempts {
		switch {
		case s.committed && (s.verdict == worker.Ack || s.verdict == worker.Reject):
			return fmt.Sprintf("it was cancelled, and the %s of attempt %d was committed", s.verdict, s.attempt)
		case s.at > c.answered && !s.tardy:
			return fmt.Sprintf("it was handed out %d ms after it was cancelled", s.at-c.answered)
		}
	}
	return ""
}

// choose selects acknowledged messages to be changed: two in three of the scheduled ones, and one in ten of the others, which may
// by then be leased, parked, waiting for a retry or finished. A message that expires cannot be postponed.
func (b *workChecker) choose(acked worker.Report) {
	oneIn := 20
	if worker.Scheduled(acked.Seq) {
		oneIn = 3
	}
	b.mu.Lock()
	defer b.mu.Unlock()
	switch at, n := (spot{acked.Partition, acked.Offset}), rand.IntN(oneIn); {
	case n == 0:
		b.toCancel = append(b.toCancel, at)
	case n == 1 && !worker.Expires(acked.Seq):
		b.toReschedule = append(b.toReschedule, at)
	}
}

// chosen returns the messages that were chosen since the last call, and the number of reports so far.
func (b *workChecker) chosen() (cancel, reschedule []spot, order int64) {
	b.mu.Lock()
	defer b.mu.Unlock()
	cancel, reschedule = b.toCancel, b.toReschedule
	b.toCancel, b.toReschedule = nil, nil
	return cancel, reschedule, b.clock
}

// changed records the answer to a request.
func (b *workChecker) changed(at spot, c change) {
	b.mu.Lock()
	defer b.mu.Unlock()
	b.changes[at] = &c
	switch {
	case c.err != nil:
		b.Count("changes_refused", 1)
	case c.cancels():
		b.Count("cancelled", 1)
	default:
		b.Count("rescheduled", 1)
	}
}

// changeMessages cancels and reschedules the chosen messages until ctx ends.
func (w *work) changeMessages(ctx context.Context, topic protocol.TopicID) {
	for testbed.Sleep(ctx, changeEach) == nil {
		cancel, reschedule, order := w.books.chosen()
		w.request(ctx, topic, cancel, change{order: order})
		w.request(ctx, topic, reschedule, change{order: order, deliverAt: time.Now().Add(rand.N(maxPostponement)).UnixMilli()})
	}
}

// request applies one change to several messages. It waits for the answers even if ctx ends, because the checker needs them.
func (w *work) request(ctx context.Context, topic protocol.TopicID, messages []spot, c change) {
	if len(messages) == 0 {
		return
	}
	ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), fault.RecoverLimit)
	defer cancel()
	ids := xslices.Map(messages, func(at spot) client.MessageID {
		return client.MessageID{Topic: topic, Partition: protocol.Partition(at.partition), Offset: protocol.Offset(at.offset)}
	})
	var statuses []client.MessageStatus
	var err error
	if c.asked = time.Now().UnixMilli(); c.cancels() {
		statuses, err = w.Client.CancelMessages(ctx, w.topic, ids)
	} else {
		statuses, err = w.Client.RescheduleMessages(ctx, w.topic, ids, time.UnixMilli(c.deliverAt))
	}
	if c.answered = time.Now().UnixMilli(); len(statuses) != len(ids) {
		w.Violation("a request to change %d messages has %d answers: %v", len(ids), len(statuses), err)
	}
	for _, s := range statuses {
		at := spot{int32(s.ID.Partition), int64(s.ID.Offset)}
		if c.err = s.Err; c.err != nil && !w.mayRefuse(c.err) {
			w.Violation("%v could not be changed: %v", at, c.err)
		}
		w.books.changed(at, c)
	}
}

// mayRefuse reports whether an error is a correct answer to a change. ErrNotFound comes from a partition that no worker has
// reached yet.
func (w *work) mayRefuse(err error) bool {
	return errors.Is(err, client.ErrTooLate) || errors.Is(err, client.ErrNotFound) ||
		w.queueRetention && errors.Is(err, client.ErrMessageNotFound)
}
