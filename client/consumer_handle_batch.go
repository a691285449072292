package client

import (
	"bytes"
	"context"
	"slices"
	"sync"
	"sync/atomic"

	"github.com/trunkline/trunkline/internal/bufpool"
	"github.com/trunkline/trunkline/protocol"
)

// HandleBatch waits like [Subscription.Receive], passes handle the next messages of one partition, and acknowledges
// them if it returns nil. Otherwise it returns that error. As after Receive, the messages then hold back the cursor until
// they are acknowledged or the subscription is opened again, and the next call continues after them. A message that
// handle passes to [Transaction.Ack] is left to that transaction.
//
// The messages and all their bytes are valid only until handle returns, because their memory is then reused. That makes
// HandleBatch the cheapest way to consume. Copy what you keep; [Producer.Send] does that for you within handle.
func (s *Subscription) HandleBatch(ctx context.Context, handle func([]Message) error) error {
	return s.co.lend(ctx, func(l *loan) error {
		assignment, inTransaction := l.messages[0].assignment, map[protocol.Offset]bool{}
		for i := range l.messages { // The handler may filter or sort the messages in place.
			l.offsets = append(l.offsets, l.messages[i].Offset)
			l.messages[i].inTransaction = inTransaction
		}
		if err := handle(l.messages); err != nil {
			return err
		}
		s.co.mu.Lock()
		defer s.co.mu.Unlock()
		if s.co.err != nil {
			return s.co.err
		}
		for _, o := range l.offsets {
			if !inTransaction[o] {
				assignment.ack(o)
			}
		}
		return nil
	})
}

// HandleBatch waits like [Reader.Receive], passes handle the next messages of one partition, and returns its error.
//
// The messages and all their bytes are valid only until handle returns, because their memory is then reused. That makes
// HandleBatch the cheapest way to read. Copy what you keep; [Producer.Send] does that for you within handle.
func (r *Reader) HandleBatch(ctx context.Context, handle func([]Message) error) error {
	return r.co.lend(ctx, func(l *loan) error { return handle(l.messages) })
}

// reusableFrame is the memory of a delivery. It returns to the pool only if each of its batches has been lent as a
// whole. A batch that is discarded, or of which Receive returns a message, leaves it to the garbage collector.
type reusableFrame struct {
	body    []byte
	batches int // that have not been lent and returned; guarded by consumer.mu
}

// loan has the messages of one call of HandleBatch.
type loan struct {
	messages []Message
	offsets  []protocol.Offset // of the messages, if they are to be acknowledged
	frame    *reusableFrame    // nil unless they are a whole batch
}

var loans = sync.Pool{New: func() any { return new(loan) }}

// openLoans counts the handlers of HandleBatch that are running in this process, for any of its clients.
var openLoans atomic.Int32

// ownBytes copies the bytes of a record if they may be lent, because a producer keeps them beyond the handler.
func (r *Record) ownBytes() {
	if openLoans.Load() == 0 {
		return
	}
	r.Key, r.Value, r.Headers = bytes.Clone(r.Key), bytes.Clone(r.Value), slices.Clone(r.Headers)
	for i := range r.Headers {
		r.Headers[i].Value = bytes.Clone(r.Headers[i].Value)
	}
}

// lend passes the rest of the next batch to use, and reuses its memory afterwards.
func (co *consumer) lend(ctx context.Context, use func(*loan) error) error {
	co.lends.Store(true)
	l := loans.Get().(*loan)
	if _, err := await(ctx, co, func() (*loan, error) { return takeBy(co, l.take, false) }); err != nil {
		return err
	}
	hooks := co.c.hooks
	if len(hooks.message) == 0 && len(hooks.receive) == 0 {
		openLoans.Add(1)
		defer openLoans.Add(-1)
		err := use(l)
		co.reuse(l)
		return err
	}
	for i := range l.messages { // Hooks may keep a message, so nothing is reused.
		hooks.messages(co.name, &l.messages[i])
		hooks.received(ctx, DeliveryEvent{Subscription: co.name, Message: &l.messages[i]})
	}
	return use(l)
}

// take is pop for all messages that are left of a batch. Called with mu held.
func (l *loan) take(pc *partitionConsumer) (*loan, popResult) {
	frame, got := pc.itFrame, gotMessage
	for pc.loan = l; got == gotMessage; {
		_, got = pc.pop()
	}
	pc.loan = nil
	if len(l.messages) == 0 {
		return nil, got
	}
	if got == gotBatchEnd {
		l.frame = frame
	}
	return l, gotBatch
}

func (co *consumer) reuse(l *loan) {
	if f := l.frame; f != nil {
		co.mu.Lock()
		f.batches--
		unused := f.batches == 0
		co.mu.Unlock()
		if unused {
			bufpool.Put(f.body)
		}
	}
	clear(l.messages)
	l.messages, l.offsets, l.frame = l.messages[:0], l.offsets[:0], nil
	loans.Put(l)
}
