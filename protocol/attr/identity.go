package attr

import (
	"fmt"
	"slices"
	"strings"

	"github.com/trunkline/trunkline/protocol/batch"
)

// The headers by which receipts and dead letters tell which message has ended, and when.
const (
	MessageID   = Prefix + "message-id"   // the ID that the publisher was given
	PublishedAt = Prefix + "published-at" // the timestamp of the message
	OutcomeAt   = Prefix + "outcome-at"
)

// The headers that only brokers write. They decide in whose name a receipt is sent and which queues get a message, so
// brokers remove them from the records that clients publish.
const (
	FirstID  = Prefix + "first-id"  // on a forward or a dead letter: the ID that the publisher was given
	FailedIn = Prefix + "failed-in" // on a dead letter: the subscription in which the message has failed
	OnlyFor  = Prefix + "only-for"  // on a resent dead letter: the only subscription that gets it
)

// OnlyBrokersWrite reports whether a header is one that clients cannot publish.
func OnlyBrokersWrite(h batch.HeaderField) bool {
	return h.Key == FirstID || h.Key == FailedIn || h.Key == OnlyFor
}

// ID returns the text form of the ID of the message at the position.
func (p Position) ID() string { return fmt.Sprintf("t%d-p%d-o%d", p.Topic, p.Partition, p.Offset) }

// WithFirstID returns headers that have a [FirstID], and its value. A message without one was published at its position.
func WithFirstID(headers []batch.HeaderField, at Position) (_ []batch.HeaderField, id []byte) {
	if id, ok := lastValue(headers, FirstID); ok {
		return headers, id
	}
	id = []byte(at.ID())
	return append(slices.Clip(headers), batch.HeaderField{Key: FirstID, Value: id}), id
}

// IsFor reports whether a subscription gets a record, which it does unless that was resent to another one.
func IsFor(headers []batch.HeaderField, subscription string) bool {
	only, limited := lastValue(headers, OnlyFor)
	return !limited || string(only) == subscription
}

// IsResent reports whether a record is for one subscription only.
func IsResent(headers []batch.HeaderField) bool {
	_, limited := lastValue(headers, OnlyFor)
	return limited
}

// OfPublisher returns the headers that a receipt repeats. Those are the ones on which no broker or service acts.
func OfPublisher(headers []batch.HeaderField) []batch.HeaderField {
	return slices.DeleteFunc(slices.Clone(headers), func(h batch.HeaderField) bool {
		correlates := h.Key == CorrelationID || h.Key == CorrelationData
		return strings.HasPrefix(h.Key, Prefix) && !correlates && !strings.HasPrefix(h.Key, UserPrefix)
	})
}

func lastValue(headers []batch.HeaderField, key string) (value []byte, found bool) {
	for _, h := range slices.Backward(headers) {
		if h.Key == key {
			return h.Value, true
		}
	}
	return nil, false
}
