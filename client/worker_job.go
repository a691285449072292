package client

import (
	"context"
	"errors"
	"strconv"
	"time"

	"github.com/trunkline/trunkline/protocol"
	"github.com/trunkline/trunkline/protocol/attr"
	"github.com/trunkline/trunkline/protocol/wire"
)

// Job is a message that a worker was handed, for one attempt. It stays with the worker until that says how the attempt ended.
type Job struct {
	Message
	Attempt int // from 1: attempts that were parked, given back or not reported as begun before a crash do not count

	held *heldJob
}

// Reject is for handlers of Worker.Run: the returned error says that another attempt is no use. The message ends, and goes to the dead-letter topic
// if there is one, with the text of err as the reason.
func Reject(err error) error { return &verdictError{wire.VerdictReject, 0, orDefaultReason(err)} }

// RetryAfter is for handlers of Worker.Run: the returned error asks for another attempt after d, in place of the policy's delay.
func RetryAfter(d time.Duration, err error) error {
	return &verdictError{wire.VerdictNack, max(0, d), orDefaultReason(err)}
}

// Park is for handlers of Worker.Run: the returned error makes the message and all later ones with its key wait until somebody wakes the key (see
// Client.Wake), at most so long; 0: without a limit. A message without a key is tried again after that time, or when the policy says.
func Park(atMost time.Duration, err error) error {
	return &verdictError{wire.VerdictPark, max(0, atMost), orDefaultReason(err)}
}

// verdictError is an error that says what becomes of the message.
type verdictError struct {
	verdict wire.Verdict
	after   time.Duration
	err     error
}

// Error implements error.
func (r *verdictError) Error() string { return r.err.Error() }

// Unwrap returns the reason.
func (r *verdictError) Unwrap() error { return r.err }

func orDefaultReason(err error) error {
	if err == nil {
		return errors.New("no reason was given")
	}
	return err
}

// heldJob is what a worker knows of one message that it has. Guarded by Worker.mu.
type heldJob struct {
	l      *lease
	link   *workStream // that brought it
	offset protocol.Offset
	size   int
	state  jobState
	start  startState
	by     time.Time // buffered: when it expires, zero if never; taken: when the application's time is over
	report time.Time // when its attempt is reported as begun; zero: it has not begun
	late   *time.Timer
	expiry *time.Timer             // fires when the lease may have ended
	cancel context.CancelCauseFunc // ends the context of its handler
}

type jobState uint8

const (
	buffered jobState = iota // waits for the application
	taken                    // the application has it
	settled                  // there is a verdict
	lost                     // the lease has ended: another worker may have it
)

// leaseID names a lease. The number is unique within a partition.
type leaseID struct {
	partition protocol.Partition
	lease     protocol.Lease
}

// lease is the messages that a worker has under one lease. Guarded by Worker.mu.
type lease struct {
	w     *Worker
	id    leaseID
	until time.Time // it holds at least until then
	jobs  map[protocol.Offset]*heldJob
}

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
