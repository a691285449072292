package client

import (
	"cmp"
	"context"
	"errors"
	"strconv"
	"time"

	"github.com/trunkline/trunkline/protocol"
	"github.com/trunkline/trunkline/protocol/attr"
	"github.com/trunkline/trunkline/protocol/wire"
)

// Job is a message delivered to a worker for one attempt. The worker holds it until the application settles it.
type Job struct {
	Message
	// Attempt numbers the attempts from 1. It excludes those that were parked, returned, or not yet reported as started
	// when a worker crashed.
	Attempt int

	held *heldJob
}

// Reject wraps err so that, when a handler returns it to [Worker.Run], the message is not retried. The message goes to
// the dead-letter topic, if there is one, with the text of err as the reason.
func Reject(err error) error { return &verdictError{wire.VerdictReject, 0, orDefaultReason(err)} }

// RetryAfter wraps err so that, when a handler returns it to [Worker.Run], the message is retried after d instead of
// the policy's delay.
func RetryAfter(d time.Duration, err error) error {
	return &verdictError{wire.VerdictNack, max(0, d), orDefaultReason(err)}
}

// Park wraps err so that, when a handler returns it to [Worker.Run], the message and all later ones with its key are
// suspended until [Client.Wake] wakes the key or atMost has elapsed. Zero means no time limit. A message without a key
// is retried after atMost, or according to the policy if atMost is zero.
func Park(atMost time.Duration, err error) error {
	return &verdictError{wire.VerdictPark, max(0, atMost), orDefaultReason(err)}
}

// verdictError is an error that selects the verdict for a message.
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

// heldJob is the state of one message that a worker holds. Guarded by Worker.mu.
type heldJob struct {
	l      *lease
	link   *workStream // the stream that delivered it
	offset protocol.Offset
	size   int
	rank   rank
	state  jobState
	start  startState
	by     time.Time // if buffered, when it expires, or zero; if taken, when it times out
	report time.Time // when to report that its attempt has begun; zero until it has
	late   *time.Timer
	expiry *time.Timer             // fires when the lease may have ended
	cancel context.CancelCauseFunc // ends the context of its handler

	arrival uint64 // its number among the jobs that were buffered
	commits int    // transactions that acknowledge it and wait for their outcome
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

// lease holds the messages that a worker has under one lease. Guarded by Worker.mu.
type lease struct {
	w     *Worker
	id    leaseID
	until time.Time // it holds at least until then
	jobs  map[protocol.Offset]*heldJob
}

// The values of JobOutcome.Outcome.
const (
	OutcomeDone      = "done"      // a worker acknowledged the message
	OutcomeRejected  = "rejected"  // a worker rejected it
	OutcomeExhausted = "exhausted" // it failed as often as the policy allows
	OutcomeExpired   = "expired"   // its ExpiresAt passed
	OutcomeCancelled = "cancelled" // see [Client.CancelMessage]
	OutcomeDiscarded = "discarded" // see [Admin.SeekSubscription]
)

// JobOutcome describes how a message ended in a shared subscription. It is carried by the message's receipt (see
// Record.ReceiptTo) and, if workers could not process the message, by its dead letter.
type JobOutcome struct {
	Topic        string // Topic, Partition and Offset locate the message where it has ended
	Partition    protocol.Partition
	Offset       protocol.Offset
	Subscription string // the subscription that processed the message
	Outcome      string // one of the Outcome constants, such as OutcomeDone
	Reason       string // why it was not done, which is usually the error of its last attempt
	Attempts     int
	TopicID      protocol.TopicID // of Topic; 0 if a broker of an earlier release reported the outcome

	// Time is when the message ended, and PublishedAt is its timestamp, which only a receipt has. Both are zero if a
	// broker of an earlier release reported the outcome.
	Time, PublishedAt time.Time

	firstID MessageID
}

// ID returns the [Receipt.ID] that the message's publisher got, even if the message has been forwarded or resent since.
func (e JobOutcome) ID() MessageID {
	return cmp.Or(e.firstID, MessageID{Topic: e.TopicID, Partition: e.Partition, Offset: e.Offset})
}

// ParseJobOutcome extracts the outcome from a receipt or dead letter. It reports false if m is neither.
func ParseJobOutcome(m *Message) (e JobOutcome, ok bool) {
	number := func(text []byte) uint64 {
		n, _ := strconv.ParseUint(string(text), 10, 64)
		return n
	}
	for _, h := range m.Headers {
		switch h.Key {
		case attr.OriginTopic:
			// This is the first header that a broker adds. A dead letter that has failed again also has the earlier
			// ones.
			e = JobOutcome{Topic: string(h.Value)}
		case attr.RefusedOriginTopic:
			e = JobOutcome{}
		case attr.OriginTopicID:
			e.TopicID = protocol.TopicID(number(h.Value))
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
		case attr.MessageID:
			e.firstID, _ = ParseMessageID(string(h.Value))
		case attr.OutcomeAt:
			e.Time = time.UnixMilli(int64(number(h.Value)))
		case attr.PublishedAt:
			e.PublishedAt = time.UnixMilli(int64(number(h.Value)))
		case attr.Attempts:
			e.Attempts = int(number(h.Value))
		}
	}
	return e, e.Outcome != ""
}
