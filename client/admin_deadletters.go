package client

import (
	"context"
	"errors"
	"fmt"
	"iter"
	"slices"
	"strconv"
	"time"

	"github.com/trunkline/trunkline/protocol"
	"github.com/trunkline/trunkline/protocol/attr"
	"github.com/trunkline/trunkline/protocol/wire"
)

const (
	// resendSubscription is the shared subscription that resends dead letters. Its state records which have been
	// resent.
	resendSubscription = protocol.ResendSubscription
	// resendPrefetch is how many dead letters are fetched at once. After resendIdleTimeout without one, the pass asks
	// the brokers whether more remain.
	resendPrefetch    = 1000
	resendIdleTimeout = 500 * time.Millisecond
	// resendTimeout is how long a pass may hold the dead letters that it keeps.
	resendTimeout = time.Hour
	// resendMaxHeld is the brokers' limit on open messages. A partition delivers no more while that many are held.
	resendMaxHeld = 100_000
)

// DeadLetter is a message that a worker rejected or that has exhausted its attempts.
type DeadLetter struct {
	Message      // the record in the dead-letter topic
	Topic        string
	Partition    protocol.Partition // Topic, Partition and Offset locate the original message
	Offset       protocol.Offset
	Subscription string // the subscription in which the message failed
	Outcome      string // "rejected", "exhausted", or "expired" if retention was about to remove the message
	Reason       string // the reason that the worker gave
	Attempts     int
	Forwarded    int  // how many times the message has already been resent
	Truncated    bool // the original was too large or unreadable; it is never resent
	// Obsolete says that no worker would receive the message, because it has expired or its subscription is gone. It is
	// not resent. [ParseDeadLetter] knows only of the expiry.
	Obsolete bool
	targeted bool // a resend goes only to Subscription

	// UnverifiedTopic replaces Topic if the dead letter's publisher, such as a stream processor, may not
	// publish to the origin that it names. To resend the message anyway, and so trust that publisher, copy it to Topic.
	UnverifiedTopic string
}

// ParseDeadLetter reads a record of a dead-letter topic. It reports false for a receipt. Any other record that is not a
// dead letter has an empty Topic.
func ParseDeadLetter(m *Message) (*DeadLetter, bool) {
	d, receipt := deadLetter(m, time.Now())
	return d, !receipt
}

// deadLetter reads a record of a dead-letter topic, and reports whether it is a receipt that shares the topic.
func deadLetter(m *Message, now time.Time) (d *DeadLetter, receipt bool) {
	e, _ := ParseJobOutcome(m)
	var kind string
	d = &DeadLetter{
		Message: *m, Topic: e.Topic, Partition: e.Partition, Offset: e.Offset, Subscription: e.Subscription, Outcome: e.Outcome, Reason: e.Reason,
		Attempts: e.Attempts,
	}
	for _, h := range m.Headers {
		switch h.Key {
		case attr.Forwarded:
			d.Forwarded, _ = strconv.Atoi(string(h.Value))
		case attr.OriginTopic: // earlier headers are those of the message, which may itself be a receipt
			kind, d.UnverifiedTopic, d.Obsolete, d.targeted = "", "", false, false
		case attr.RefusedOriginTopic:
			kind, d.UnverifiedTopic, d.Obsolete, d.targeted = "", string(h.Value), false, false
		case attr.OriginExpiresAt:
			expires, _ := strconv.ParseInt(string(h.Value), 10, 64)
			d.Obsolete = expires > 0 && expires <= now.UnixMilli()
		case attr.FailedIn:
			d.targeted = true
		case attr.Kind:
			kind = string(h.Value)
		}
	}
	d.Truncated = kind == attr.KindTruncated
	// Earlier releases set neither attr.Kind nor the topic's ID, and write no dead letters for retention.
	oldReceipt := d.Outcome == "done" || d.Outcome == "expired" && e.TopicID == 0
	receipt = kind == attr.KindReceipt || oldReceipt
	return d, receipt
}

// ResendDeadLetters calls choose for each message that is currently in a dead-letter topic and has not been resent. If
// choose returns true, the message is sent back to its original partition, with its expiry, priority and receipt topic
// restored. Of the work queues there, only the one in which it has failed gets it. An error from choose stops the call. ResendDeadLetters returns the number of messages sent.
//
// Each message is resent exactly once, even if the program is killed and run again. Messages that are not chosen remain
// in the topic, as do those that arrive during the call, so a message that fails again waits for the next call.
// Receipts in the topic are skipped, and a record with a delivery time is offered only from then on. Messages resent by
// an identity that has since been deleted are not offered again; see [Admin.ResumeResends].
//
// If some messages could not be examined, the error is [ErrInUse] when another call holds them, or [ErrLimitExceeded]
// when 100,000 messages in one partition were not chosen.
func (a *Admin) ResendDeadLetters(ctx context.Context, topic string, choose func(*DeadLetter) (bool, error)) (sent int, err error) {
	return a.ProcessDeadLetters(ctx, topic, func(d *DeadLetter) (DeadLetterAction, error) {
		if resend, err := choose(d); err != nil || !resend {
			return DeadLetterKeep, err
		}
		return DeadLetterResend, nil
	})
}

// DeadLetterAction says what [Admin.ProcessDeadLetters] does with a dead letter.
type DeadLetterAction uint8

// The actions on a dead letter.
const (
	DeadLetterKeep    DeadLetterAction = iota // a later call offers it again
	DeadLetterResend                          // it is sent back, unless it is truncated or obsolete
	DeadLetterDiscard                         // it is never offered again, but stays until retention removes it
	DeadLetterStop                            // it is kept, and the call ends
)

// ProcessDeadLetters is [Admin.ResendDeadLetters] with more choices. It returns how many dead letters it has resent or
// discarded.
func (a *Admin) ProcessDeadLetters(ctx context.Context, topic string, decide func(*DeadLetter) (DeadLetterAction, error)) (done int, err error) {
	r := &resendPass{topic: topic, worker: "resend-" + randomID().String(), gone: map[[2]string]bool{}}
	w, err := a.c.Worker(ctx, topic, resendSubscription, WithWorkerName(r.worker), WithPrefetch(resendPrefetch), WithJobTimeout(resendTimeout))
	if err != nil {
		return 0, err
	}
	defer func() {
		err = errors.Join(err, w.Return(r.stay...), w.Close(ctx))
	}()
	states, err := a.Subscriptions(ctx, topic) // before the ends, so that all that it counts are below them
	if err != nil {
		return 0, err
	}
	described, err := a.DescribeTopic(ctx, topic)
	if err != nil {
		return 0, err
	}
	r.begin(described.Partitions, states)
	for {
		j, err := a.nextDeadLetter(ctx, w, r)
		if j == nil || err != nil {
			return done, errors.Join(err, r.missed, w.Commit(ctx))
		}
		d, receipt := deadLetter(&j.Message, a.c.wall())
		j.Record = Record{} // a job that is kept would otherwise hold its whole batch in memory
		if receipt {        // acknowledged, so that it counts neither as a dead letter nor against resendMaxHeld
			if err := w.Ack(j); err != nil {
				return done, err
			}
			continue
		}
		d.Obsolete = d.Obsolete || d.targeted && r.isGone(ctx, a, d)
		action, err := decide(d)
		switch {
		case err != nil || action == DeadLetterStop:
			r.keep(j)
			return done, err
		case action == DeadLetterDiscard:
			err = w.Ack(j)
		case action == DeadLetterResend && d.Topic != "" && !d.Truncated && !d.Obsolete:
			if err = w.forward(d.Topic, d.resendPartition, j); err != nil {
				err = fmt.Errorf("send back the message at partition %d offset %d: %w", j.Partition, j.Offset, err)
			}
		default:
			r.keep(j)
			continue
		}
		if err != nil {
			r.keep(j)
			return done, err
		}
		done++
	}
}

// resendPartition returns the partition in which the message has failed, unless added partitions have moved its key. Order
// and parking hold only there.
func (d *DeadLetter) resendPartition(_ *Job, byKey keyPartitioner, t *wire.TopicInfo) int {
	if d.Key != nil && t.Growth.UntilMillis != 0 {
		return byKey(d.Key, len(t.Partitions))
	}
	return int(d.Partition) % len(t.Partitions)
}

// ResumeResends returns the number of dead letters that earlier calls to [Admin.ResendDeadLetters] resent but the
// brokers have not yet written. If there are any, the caller takes over those of deleted identities, which would
// otherwise wait forever. The brokers write them shortly afterwards, provided that the caller may
// publish to their original topics.
func (a *Admin) ResumeResends(ctx context.Context, topic string) (pending int, err error) {
	states, err := a.Subscriptions(ctx, topic)
	if err != nil {
		return 0, err
	}
	for _, s := range states {
		if s.Subscription == resendSubscription && s.Queue != nil {
			pending += int(s.Queue.Letters)
		}
	}
	if pending == 0 {
		return 0, nil
	}
	info, err := a.SubscriptionPolicy(ctx, topic, resendSubscription)
	if err == nil { // the author of a policy takes over the forwards of deleted identities
		_, err = a.SetSubscriptionPolicy(ctx, topic, resendSubscription, info.JobPolicy)
	}
	return pending, err
}

// nextDeadLetter returns the next message that is due, nil if there is none.
func (a *Admin) nextDeadLetter(ctx context.Context, w *Worker, r *resendPass) (*Job, error) {
	for !r.done() {
		if j, err := r.receive(ctx, w); j != nil || err != nil {
			return j, err
		}
		if err := w.Commit(ctx); err != nil { // after the commit, resent messages no longer count as held
			return nil, err
		}
		states, err := a.Subscriptions(ctx, r.topic)
		if err != nil {
			return nil, err
		}
		r.review(states)
	}
	return nil, nil
}

// resendPass is one pass through a dead-letter topic.
type resendPass struct {
	topic, worker string
	gone          map[[2]string]bool // whether a subscription is deleted, by its topic and name
	partitions    []resendPartition  // those that the topic had when the pass began
	stay          []*Job             // held until the pass ends, so that they are not redelivered
	missed        error              // why some due messages were not examined
}

// resendPartition is the progress of a pass on one partition.
type resendPartition struct {
	end  protocol.Offset          // the end of the log when the pass began; earlier messages are due
	left uint64                   // due messages that have not been received
	kept map[protocol.Offset]bool // the offsets of the jobs in stay
}

// isGone reports whether the subscription of a dead letter is deleted. It assumes not if the client may not ask.
func (r *resendPass) isGone(ctx context.Context, a *Admin, d *DeadLetter) bool {
	key := [2]string{d.Topic, d.Subscription}
	gone, known := r.gone[key]
	if !known {
		_, err := a.SubscriptionPolicy(ctx, d.Topic, d.Subscription)
		gone = errors.Is(err, ErrNotFound)
		r.gone[key] = gone
	}
	return gone
}

// begin records which messages are due.
func (r *resendPass) begin(logs []PartitionDescription, states []SubscriptionState) {
	for _, l := range logs {
		r.partitions = append(r.partitions, resendPartition{end: l.Next, left: l.Gaps.Count(l.Start, l.Next), kept: map[protocol.Offset]bool{}})
	}
	for p, s := range r.known(states) {
		p.left = s.Queue.Waiting + s.Queue.Held + s.Queue.Delayed
	}
}

// known yields the partitions whose leaders know the subscription.
func (r *resendPass) known(states []SubscriptionState) iter.Seq2[*resendPartition, SubscriptionState] {
	return func(yield func(*resendPartition, SubscriptionState) bool) {
		for _, s := range states {
			p := r.partition(s.Partition)
			if p == nil || s.Subscription != resendSubscription || s.Queue == nil {
				continue
			}
			if !yield(p, s) {
				return
			}
		}
	}
}

// partition returns nil for one that was added after the pass began.
func (r *resendPass) partition(p protocol.Partition) *resendPartition {
	if int(p) >= len(r.partitions) {
		return nil
	}
	return &r.partitions[p]
}

func (r *resendPass) done() bool {
	return !slices.ContainsFunc(r.partitions, func(p resendPartition) bool { return p.left > 0 })
}

// receive returns the next due message, or nil if none arrives within resendIdleTimeout.
func (r *resendPass) receive(ctx context.Context, w *Worker) (*Job, error) {
	quiet, cancel := context.WithTimeout(ctx, resendIdleTimeout)
	defer cancel()
	for quiet.Err() == nil {
		j, err := w.Receive(quiet)
		switch {
		case err == nil && r.take(j):
			return j, nil
		case err == nil:
			r.keep(j)
		case ctx.Err() != nil || !errors.Is(err, context.DeadlineExceeded):
			return nil, err
		}
	}
	return nil, nil
}

// take reports whether a message is due, and counts it if so. One that was kept comes again if its lease was lost.
func (r *resendPass) take(j *Job) bool {
	p := r.partition(j.Partition)
	if p == nil || j.Offset >= p.end || p.kept[j.Offset] {
		return false
	}
	p.left -= min(1, p.left)
	return true
}

func (r *resendPass) keep(j *Job) {
	j.Record = Record{}
	r.stay = append(r.stay, j)
	if p := r.partition(j.Partition); p != nil {
		p.kept[j.Offset] = true
	}
}

// review stops waiting for the partitions that will not deliver their remaining messages. It keeps waiting for messages
// that a killed pass holds, because their leases will expire.
func (r *resendPass) review(states []SubscriptionState) {
	for p, s := range r.known(states) {
		kept := uint64(len(p.kept))
		switch {
		case p.left == 0:
			continue
		case kept >= resendMaxHeld:
			r.missed = fmt.Errorf("trunkline: dead letters of %q: %w", r.topic, protocol.Errorf(protocol.CodeLimitExceeded,
				"%d messages in partition %d were not examined because %d earlier ones remain: resend those first", p.left, s.Partition, kept))
		case s.Queue.Held > kept && slices.ContainsFunc(s.Consumers, func(name string) bool { return name != r.worker }):
			r.missed = fmt.Errorf("trunkline: dead letters of %q: %w", r.topic, protocol.Errorf(protocol.CodeInUse,
				"another client is processing them and holds some: try again when it has finished"))
		case s.Queue.Held > kept || s.Queue.Delayed > 0 || s.Queue.Waiting > s.Queue.Scheduled:
			continue
		}
		// This is no error: retention has removed them, another pass has resent them, or they are scheduled.
		p.left = 0
	}
}
