package client

import (
	"context"
	"time"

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
