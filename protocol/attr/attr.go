// Package attr reads and writes what a publisher asks for one record, beside its payload: when workers may get it, until when, how urgent
// it is, and who is told how it ended.
//
// Attributes travel as headers of the record, in text, so that they pass through every release, tool and language. Only shared
// subscriptions act on them; for everybody else they are headers like others.
package attr

import (
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/trunkline/trunkline/protocol"
	"github.com/trunkline/trunkline/protocol/batch"
)

// Prefix begins the names of all headers that Trunkline gives a meaning.
const Prefix = "trunkline-"

// The headers of a record that its publisher sets. Times are decimal Unix milliseconds.
const (
	DeliverAt = Prefix + "deliver-at" // workers do not get it before
	ExpiresAt = Prefix + "expires-at" // workers do not get it from then on
	Priority  = Prefix + "priority"   // decimal, 0 (most urgent) to LeastPriority
	ReceiptTo = Prefix + "receipt-to" // topic that is told how it ended
)

// The headers of dead letters and receipts, which brokers set. Numbers are decimal.
const (
	OriginTopic     = Prefix + "origin-topic"
	OriginPartition = Prefix + "origin-partition"
	OriginOffset    = Prefix + "origin-offset"
	Subscription    = Prefix + "subscription"
	Outcome         = Prefix + "outcome"   // state.Outcome in words
	Attempts        = Prefix + "attempts"  // how often a worker had it
	Reason          = Prefix + "reason"    // why it was rejected, or its last attempt failed
	Forwarded       = Prefix + "forwarded" // how often a worker sent the record on to another topic
)

// The headers of requests, which say where the reply is to go. The reply has CorrelationID as well, and not the others.
const (
	ReplyTo        = Prefix + "reply-to"        // topic
	ReplyPartition = Prefix + "reply-partition" // of that topic, decimal
	CorrelationID  = Prefix + "correlation-id"  // text that no other request has
)

const (
	// DefaultPriority is that of a record which names none.
	DefaultPriority = 16
	// LeastPriority is the least urgent one.
	LeastPriority = 31
)

// Attributes are what the publisher of a record asked for.
type Attributes struct {
	DeliverAt int64 // Unix ms, 0: at once
	ExpiresAt int64 // Unix ms, 0: never
	Priority  uint8 // 0 (most urgent) to LeastPriority
	ReceiptTo string
}

// Parse reads the attributes of a record. One that makes no sense counts as not given: a record that nobody understands must not hold up
// others. Of repeated ones the last counts.
func Parse(headers []batch.HeaderField) Attributes {
	a := Attributes{Priority: DefaultPriority}
	for i := range headers {
		h := &headers[i]
		if !strings.HasPrefix(h.Key, Prefix) {
			continue
		}
		switch h.Key {
		case DeliverAt:
			a.DeliverAt = number(h.Value, a.DeliverAt)
		case ExpiresAt:
			a.ExpiresAt = number(h.Value, a.ExpiresAt)
		case Priority:
			if n := number(h.Value, -1); n >= 0 && n <= LeastPriority {
				a.Priority = uint8(n)
			}
		case ReceiptTo:
			a.ReceiptTo = string(h.Value)
		}
	}
	return a
}

// Check returns why a publisher may not ask for this, nil if it may.
func (a Attributes) Check() error {
	switch {
	case a.DeliverAt < 0 || a.ExpiresAt < 0:
		return protocol.Errorf(protocol.CodeInvalidRequest, "a record cannot be delivered or expire at a time before 1970")
	case OtherUnit(a.DeliverAt) != "":
		return unitError("delivery", a.DeliverAt)
	case OtherUnit(a.ExpiresAt) != "":
		return unitError("expiry", a.ExpiresAt)
	case a.ExpiresAt != 0 && a.ExpiresAt <= a.DeliverAt:
		return protocol.Errorf(protocol.CodeInvalidRequest, "no worker would get the record: it expires at %v and may be delivered from %v on",
			time.UnixMilli(a.ExpiresAt).UTC(), time.UnixMilli(a.DeliverAt).UTC())
	case a.Priority > LeastPriority:
		return protocol.Errorf(protocol.CodeInvalidRequest, "priority %d, allowed are 0 (most urgent) to %d", a.Priority, LeastPriority)
	case a.ReceiptTo != "" && !protocol.ValidName(a.ReceiptTo):
		return protocol.Errorf(protocol.CodeInvalidName, "topic for receipts %q", a.ReceiptTo)
	}
	return nil
}

// OtherUnit returns the unit in which ms is a Unix time between 2001 and 2128, if that unit is not milliseconds, and "" otherwise. Read as
// milliseconds, such a number is in early 1970 or more than 30 000 years away, which no publisher intends.
func OtherUnit(ms int64) string {
	const first, last = 1e9, 5e9 // in seconds
	switch {
	case ms >= first && ms < last:
		return "seconds"
	case ms >= first*1e6 && ms < last*1e6:
		return "microseconds"
	case ms >= first*1e9 && ms < last*1e9:
		return "nanoseconds"
	}
	return ""
}

func unitError(what string, ms int64) error {
	return protocol.Errorf(protocol.CodeInvalidRequest, "the %s time %d is in the year %d: it must be in Unix milliseconds, and looks like %s",
		what, ms, time.UnixMilli(ms).UTC().Year(), OtherUnit(ms))
}

func number(text []byte, otherwise int64) int64 {
	n, err := strconv.ParseInt(string(text), 10, 64)
	if err != nil || n < 0 {
		return otherwise
	}
	return n
}

// Set returns headers with the attributes in place of those that were there. Defaults take no header.
func (a Attributes) Set(headers []batch.HeaderField) []batch.HeaderField {
	headers = Strip(headers)
	add := func(key, value string) {
		headers = append(headers, batch.HeaderField{Key: key, Value: []byte(value)})
	}
	if a.DeliverAt != 0 {
		add(DeliverAt, strconv.FormatInt(a.DeliverAt, 10))
	}
	if a.ExpiresAt != 0 {
		add(ExpiresAt, strconv.FormatInt(a.ExpiresAt, 10))
	}
	if a.Priority != DefaultPriority {
		add(Priority, strconv.Itoa(int(a.Priority)))
	}
	if a.ReceiptTo != "" {
		add(ReceiptTo, a.ReceiptTo)
	}
	return headers
}

// Strip returns headers without the attributes, in memory of its own if there were any.
func Strip(headers []batch.HeaderField) []batch.HeaderField {
	given := func(h batch.HeaderField) bool {
		return h.Key == DeliverAt || h.Key == ExpiresAt || h.Key == Priority || h.Key == ReceiptTo
	}
	if !slices.ContainsFunc(headers, given) {
		return slices.Clip(headers)
	}
	return slices.DeleteFunc(slices.Clone(headers), given)
}

// DiedIn reports whether a record is the dead letter of one in a topic, or of a dead letter of that.
func DiedIn(headers []batch.HeaderField, topic string) bool {
	return slices.ContainsFunc(headers, func(h batch.HeaderField) bool { return h.Key == OriginTopic && string(h.Value) == topic })
}

// Onward returns the headers of a record that is sent on to another topic: what it told of its death is gone, and it counts how often that happened.
func Onward(headers []batch.HeaderField) []batch.HeaderField {
	var times int64
	kept := make([]batch.HeaderField, 0, len(headers)+1)
	for _, h := range headers {
		switch h.Key {
		case OriginTopic, OriginPartition, OriginOffset, Subscription, Outcome, Attempts, Reason, Kind, OriginExpiresAt, OriginPriority, OriginReceiptTo:
		case Forwarded:
			times = number(h.Value, times)
		default:
			kept = append(kept, h)
		}
	}
	return append(kept, batch.HeaderField{Key: Forwarded, Value: strconv.AppendInt(nil, times+1, 10)})
}
