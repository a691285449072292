package client

import (
	"strconv"

	"github.com/trunkline/trunkline/protocol"
	"github.com/trunkline/trunkline/protocol/attr"
)

// JobOutcome is how a message ended for a shared subscription, as its receipt tells (see Record.ReceiptTo) and, if workers could not handle it, its dead letter.
type JobOutcome struct {
	Topic        string // of the message, as are Partition and Offset
	Partition    protocol.Partition
	Offset       protocol.Offset
	Subscription string // whose workers had it
	Outcome      string // "done", "rejected", "exhausted" or "expired"
	Reason       string // in the words of who rejected it
	Attempts     int
}

// ParseJobOutcome reads a receipt or a dead letter; false if m is neither.
func ParseJobOutcome(m *Message) (e JobOutcome, ok bool) {
	number := func(text []byte) uint64 {
		n, _ := strconv.ParseUint(string(text), 10, 64)
		return n
	}
	for _, h := range m.Headers {
		switch h.Key {
		case attr.OriginTopic: // the first header that a broker adds: a dead letter that died again has those of before, too
			e = JobOutcome{Topic: string(h.Value)}
		case attr.OriginPartition:
			e.Partition = protocol.Partition(number(h.Value))
		case attr.OriginOffset:
			e.Offset = protocol.Offset(number(h.Value))
		case attr.Subscription:
			e.Subscription = string(h.Value)
		case attr.Outcome:
			e.Outcome = string(h.Value)
		case attr.Reason:
			e.Reason = string(h.Value)
		case attr.Attempts:
			e.Attempts = int(number(h.Value))
		}
	}
	return e, e.Outcome != ""
}
