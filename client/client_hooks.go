package client

import (
	"context"
	"time"

	"github.com/trunkline/trunkline/client/internal/cluster"
	"github.com/trunkline/trunkline/protocol"
)

// Hook is an observer: a value that implements one or more of the Hook interfaces of this file. Hooks
// are called from the client's own goroutines and must not block or call the client.
type Hook any

// HookConnect is told of every connection that was made and is used.
type HookConnect interface {
	OnConnect(broker protocol.BrokerID, addr string, took time.Duration)
}

// HookDisconnect is told of every connection that was lost or closed.
type HookDisconnect interface {
	OnDisconnect(broker protocol.BrokerID, addr string, err error)
}

// HookDialFailed is told of every failed attempt to connect.
type HookDialFailed interface {
	OnDialFailed(addr string, err error)
}

// HookLeaderChange is told when the client learns of a newer leader. It hears of the topics that it uses. Where a broker has
// more than 100 clients, those that only publish hear of it up to 20 seconds later: their records do not wait for that.
type HookLeaderChange interface {
	OnLeaderChange(tp protocol.TopicPartition, leader protocol.BrokerID, epoch protocol.Epoch)
}

// HookRetry is told before a stream of a partition is opened again.
type HookRetry interface {
	OnRetry(e RetryEvent)
}

// RetryEvent says which stream failed and why.
type RetryEvent struct {
	What      string // "produce", "consume", "join", "work"
	Topic     string
	Partition protocol.Partition
	Attempt   int // since the last progress, from 1
	Err       error
}

// HookStall is told when a partition of a subscription waits for the application.
type HookStall interface {
	OnStall(e StallEvent)
}

// HookRecord sees every record on its way: OnRecordSend may add headers.
type HookRecord interface {
	// OnRecordSend is called in Publish and Send with the caller's context, before the record is queued.
	OnRecordSend(ctx context.Context, topic string, r *Record)
	// OnRecordDone is called when the record has its result.
	OnRecordDone(topic string, r *Record, receipt Receipt, err error)
}

// HookPublish surrounds every publish, which is what tracing needs.
type HookPublish interface {
	// OnPublish is called in Publish and Send with the caller's context, before the record is queued. It returns the headers that the
	// record is to have, and what is called with the result: nil, which is cheaper, if that does not matter. The slice e.Headers is the caller's: it must not be written to.
	OnPublish(ctx context.Context, e PublishEvent) (headers []Header, done func(Receipt, error))
}

// PublishEvent describes a record that is about to be published.
type PublishEvent struct {
	Topic   string
	Headers []Header
	Queued  bool // by Send, which does not wait for the result
}

// HookFailure is told of every record that was not published, or perhaps not: the error is that of Publish or Send, or the one that Send's
// callback gets.
type HookFailure interface {
	OnFailure(topic string, err error)
}

// HookReceive is told of every message that the application asked for: by Receive, Fetch, Messages and Jobs, and of the reply to a Request.
type HookReceive interface {
	OnReceive(ctx context.Context, e DeliveryEvent)
}

// HookHandle surrounds every call of a handler by Subscription.Run and Worker.Run.
type HookHandle interface {
	// OnHandle returns the context that the handler gets, made from ctx, and what is called with the handler's error, which may be nil.
	OnHandle(ctx context.Context, e DeliveryEvent) (context.Context, func(error))
}

// DeliveryEvent describes a message that the application gets.
type DeliveryEvent struct {
	Subscription string // empty from a Reader and for replies
	Message      *Message
	Attempt      int // of a Worker's message, from 1; else 0
}

// HookBatch is told of every batch that was acknowledged.
type HookBatch interface {
	OnBatch(e BatchEvent)
}

// BatchEvent describes an acknowledged batch.
type BatchEvent struct {
	Topic     string
	Partition protocol.Partition
	Records   int
	Bytes     int // as sent
	Unpacked  int // the same without compression
	Attempts  int // how often it was sent
	Duplicate bool
	Latency   time.Duration // from sealing to the acknowledgement
}

// HookMessage sees every message just before it is handed out, to whomever.
type HookMessage interface {
	OnMessage(subscription string, m *Message)
}

// hookList holds the observers by what they observe, so that nothing is asked on the way of a record.
type hookList struct {
	connect    []HookConnect
	disconnect []HookDisconnect
	dialFailed []HookDialFailed
	leader     []HookLeaderChange
	retry      []HookRetry
	stall      []HookStall
	record     []HookRecord
	publish    []HookPublish
	failure    []HookFailure
	receive    []HookReceive
	handle     []HookHandle
	batches    []HookBatch
	message    []HookMessage
}

func newHookList(hooks []Hook) *hookList {
	l := &hookList{}
	for _, h := range hooks {
		collect(h, &l.connect)
		collect(h, &l.disconnect)
		collect(h, &l.dialFailed)
		collect(h, &l.leader)
		collect(h, &l.retry)
		collect(h, &l.stall)
		collect(h, &l.record)
		collect(h, &l.publish)
		collect(h, &l.failure)
		collect(h, &l.receive)
		collect(h, &l.handle)
		collect(h, &l.batches)
		collect(h, &l.message)
	}
	return l
}

func collect[T any](h Hook, to *[]T) {
	if t, ok := h.(T); ok {
		*to = append(*to, t)
	}
}

// cluster returns what the cluster package calls.
func (l *hookList) cluster() cluster.Hooks {
	return cluster.Hooks{
		Connected: func(b protocol.BrokerID, addr string, took time.Duration) {
			for _, h := range l.connect {
				h.OnConnect(b, addr, took)
			}
		},
		Disconnected: func(b protocol.BrokerID, addr string, err error) {
			for _, h := range l.disconnect {
				h.OnDisconnect(b, addr, err)
			}
		},
		DialFailed: func(addr string, err error) {
			for _, h := range l.dialFailed {
				h.OnDialFailed(addr, err)
			}
		},
		LeaderChanged: func(tp protocol.TopicPartition, to cluster.Leader) {
			for _, h := range l.leader {
				h.OnLeaderChange(tp, to.Broker, to.Epoch)
			}
		},
	}
}

func (l *hookList) recordSend(ctx context.Context, topic string, r *Record) {
	for _, h := range l.record {
		h.OnRecordSend(ctx, topic, r)
	}
}

func (l *hookList) recordDone(topic string, r *Record, receipt Receipt, err error) {
	for _, h := range l.record {
		h.OnRecordDone(topic, r, receipt, err)
	}
}

func (l *hookList) batch(e BatchEvent) {
	for _, h := range l.batches {
		h.OnBatch(e)
	}
}

func (l *hookList) messages(subscription string, m *Message) {
	for _, h := range l.message {
		h.OnMessage(subscription, m)
	}
}

// publishing lets the hooks set the record's headers, and returns what is to be told of its result; nil if nobody wants to know.
func (l *hookList) publishing(ctx context.Context, topic string, r *Record, queued bool) func(Receipt, error) {
	var told func(Receipt, error)
	for _, h := range l.publish {
		headers, done := h.OnPublish(ctx, PublishEvent{topic, r.Headers, queued})
		r.Headers = headers
		switch before := told; {
		case before == nil:
			told = done
		case done != nil:
			told = func(receipt Receipt, err error) {
				done(receipt, err)
				before(receipt, err)
			}
		}
	}
	return told
}

// failed tells of a record that was not published.
func (l *hookList) failed(topic string, err error) {
	for _, h := range l.failure {
		h.OnFailure(topic, err)
	}
}

// handling returns the context for a handler, and what is to be called with its error.
func (l *hookList) handling(ctx context.Context, e DeliveryEvent) (context.Context, func(error)) {
	handled := func(error) {}
	for _, h := range l.handle {
		within, done := h.OnHandle(ctx, e)
		ctx = within //nolint:fatcontext // each hook adds what it has
		if before := handled; done != nil {
			handled = func(err error) {
				done(err)
				before(err)
			}
		}
	}
	return ctx, handled
}

func (l *hookList) received(ctx context.Context, e DeliveryEvent) {
	for _, h := range l.receive {
		h.OnReceive(ctx, e)
	}
}
