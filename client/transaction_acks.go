package client

import (
	"context"
	"errors"
	"fmt"
	"slices"

	"github.com/trunkline/trunkline/protocol"
	"github.com/trunkline/trunkline/protocol/wire"
)

// transactionCursor holds the messages of one assignment that a transaction acknowledges.
type transactionCursor struct {
	messages []*Message
	sent     wire.CursorAck
}

// Ack acknowledges messages of a [Subscription] if the transaction commits. It does not commit if the consumer has lost
// one of their partitions ([ErrPartitionLost]) or one of them has already been acknowledged, so a message takes effect
// only once.
//
// A subscription has one position in each partition. Every message that was delivered earlier from the same partition
// must therefore be acknowledged already, or be part of the same transaction. Otherwise [Client.Transact] fails.
func (t *Transaction) Ack(messages ...*Message) error {
	return t.do(func() error {
		for _, m := range messages {
			if m == nil || m.assignment == nil || m.assignment.sp.co.c != t.c {
				return errors.New("trunkline: ack in a transaction: the message is not from a subscription of this client")
			}
			if t.cursors[m.assignment] == nil {
				t.cursors[m.assignment] = &transactionCursor{}
			}
			t.cursors[m.assignment].messages = append(t.cursors[m.assignment].messages, new(*m))
			if co := m.assignment.sp.co; m.inTransaction != nil {
				co.mu.Lock()
				m.inTransaction[m.Offset] = true
				co.mu.Unlock()
			}
		}
		return nil
	})
}

// AckJob marks a job of a [Worker] as done if the transaction commits. It does not commit if the worker no longer holds
// the job ([ErrJobLost]), so a job takes effect only once. A handler of [Worker.Run] can return the result of
// [Client.Transact].
func (t *Transaction) AckJob(j *Job) error {
	return t.do(func() error {
		if err := t.addJob(j); err != nil {
			return fmt.Errorf("trunkline: ack in a transaction: %w", err)
		}
		return nil
	})
}

func (t *Transaction) addJob(j *Job) error {
	if j == nil || j.held == nil || j.held.l.w.c != t.c {
		return errors.New("the job is not from a worker of this client")
	}
	w := j.held.l.w
	w.mu.Lock()
	state, lease := j.held.state, j.held.l.id
	w.mu.Unlock()
	switch state {
	case lost:
		return ErrJobLost
	case settled:
		return errors.New("the job has already been settled")
	}
	part, err := t.part(protocol.TopicPartition{Topic: w.topicID, Partition: lease.partition}, len(w.subscription)+elementOverhead)
	if err == nil {
		part.Jobs = append(part.Jobs, wire.JobAck{Subscription: w.subscription, Offset: j.held.offset, Lease: lease.lease})
		t.jobs = append(t.jobs, j)
	}
	return err
}

// AckAndPublish marks a job as done and publishes its results in one transaction, so that they appear exactly once
// however often the job is attempted. Its errors are those of [Client.Transact]. A handler of [Worker.Run] can return
// its result.
func (w *Worker) AckAndPublish(ctx context.Context, j *Job, topic string, results ...Record) error {
	return w.c.Transact(ctx, func(t *Transaction) error {
		for _, r := range results {
			if err := t.Publish(topic, r); err != nil {
				return err
			}
		}
		return t.AckJob(j)
	})
}

// addCursors adds the acknowledged messages to the parts. It runs last, because they may be given in any order.
func (t *Transaction) addCursors() (err error) {
	for a, c := range t.cursors {
		c.sent, err = a.cursorAck(c.messages)
		if err != nil {
			return fmt.Errorf("ack on %s/%d: %w", a.sp.co.topic, a.sp.partition, err)
		}
		part, err := t.part(a.sp.tp, len(c.sent.Subscription)+elementOverhead)
		if err != nil {
			return err
		}
		part.Cursors = append(part.Cursors, c.sent)
	}
	return nil
}

// cursorAck returns the move of the cursor that acknowledges the messages, and no others.
func (a *assignment) cursorAck(messages []*Message) (wire.CursorAck, error) {
	offsets := make([]protocol.Offset, len(messages))
	for i, m := range messages {
		offsets[i] = m.Offset
	}
	slices.Sort(offsets)
	offsets = slices.Compact(offsets)
	co := a.sp.co
	co.mu.Lock()
	defer co.mu.Unlock()
	if offsets[0] < a.skipped {
		a.giveUp()
	}
	if a.ended {
		return wire.CursorAck{}, ErrPartitionLost
	}
	for i, o := range offsets {
		switch waiting, ok := a.win.UnackedAt(i); {
		case !ok || waiting > o:
			return wire.CursorAck{}, protocol.Errorf(protocol.CodeStaleActivation, "the message at offset %d has already been acknowledged", o)
		case waiting < o:
			return wire.CursorAck{}, protocol.Errorf(protocol.CodeInvalidRequest,
				"the message at offset %d was delivered before the one at %d: acknowledge it first, or in the same transaction", waiting, o)
		}
	}
	return wire.CursorAck{Subscription: co.name, Activation: a.activation, From: offsets[0], To: offsets[len(offsets)-1] + 1}, nil
}

// countCommit tells the jobs that a commit begins (1) or has ended (-1). It carries out an interruption that has waited
// for the outcome, unless the transaction has settled the job.
func (t *Transaction) countCommit(delta int) {
	for _, j := range t.jobs {
		h := j.held
		h.l.w.mu.Lock()
		h.commits += delta
		if h.commits == 0 && h.state != taken && h.expiry != nil {
			h.expiry.Stop()
			if h.state == lost {
				h.interrupt()
			}
		}
		h.l.w.mu.Unlock()
	}
}

// settle tells the consumers and workers that the transaction is committed.
func (t *Transaction) settle() {
	for a, c := range t.cursors {
		co := a.sp.co
		co.mu.Lock()
		a.committed = max(a.committed, c.sent.To)
		co.notifyChanged()
		co.mu.Unlock()
		_ = (&Subscription{co}).Ack(c.messages...) // Receive reports what has ended the subscription
	}
	for _, j := range t.jobs {
		w := j.held.l.w
		w.mu.Lock()
		if j.held.state == taken && w.err == nil && !w.closing {
			w.addVerdict(j.held, wire.VerdictAck, wire.NoMillis, "")
		} else if j.held.state == lost {
			j.held.state = settled // the job was done in time, so a later Ack must not count as stale
		}
		w.mu.Unlock()
	}
}

// resumed is called after a partition has refused an acknowledgement as stale. It reports whether the consumer has
// merely reconnected, and holds the same messages under a new activation. It waits a while for the consumer to learn
// what has happened, and otherwise gives the assignments up. A handler of [Subscription.Run] therefore returns only
// after its assignment has ended.
func (t *Transaction) resumed() bool {
	ctx, cancel := context.WithTimeout(t.ctx, reactivation)
	defer cancel()
	for len(t.cursors) > 0 {
		var changed <-chan struct{}
		for a, c := range t.cursors {
			co := a.sp.co
			co.mu.Lock()
			ended, activation := a.ended, a.activation
			changed = co.changed // with several subscriptions, the others are looked at when the time is up
			co.mu.Unlock()
			if ended || activation != c.sent.Activation {
				return !ended
			}
		}
		if ctx.Err() != nil {
			break
		}
		select {
		case <-changed:
		case <-ctx.Done():
		}
	}
	for a := range t.cursors {
		a.sp.co.mu.Lock()
		a.giveUp()
		a.sp.co.mu.Unlock()
	}
	return false
}

// giveUp ends an assignment, and has the consumer begin again at the broker's cursor. A transaction whose outcome the
// client never learnt may have moved that cursor, and the messages below it would block all later ones. The
// caller must hold mu.
func (a *assignment) giveUp() {
	if !a.ended {
		a.sp.endAssignment(Lost)
		a.sp.reopen()
	}
}
