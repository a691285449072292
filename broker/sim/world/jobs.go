package world

import (
	"cmp"
	"context"
	"errors"
	"slices"
	"time"

	"github.com/trunkline/trunkline/broker/sim/model"
	"github.com/trunkline/trunkline/broker/sim/plan"
	"github.com/trunkline/trunkline/client"
	"github.com/trunkline/trunkline/internal/wait"
	"github.com/trunkline/trunkline/protocol"
)

var errJobFails = errors.New("the job fails")

func (c *call) work() error {
	return c.withClient(func(opening context.Context, nc *client.Client) error {
		group, policy := cmp.Or(c.Text("group"), model.Work), c.topic.policy
		if group != model.Work { // The tenant's dead-letter topic has only the failures of Work.
			policy.DeadLetterTopic = ""
		}
		r := c.newConsumer(model.Worker, group)
		defer c.stop(r, false)
		concurrency := max(1, c.Int("concurrency"))
		opts := []client.WorkerOption{client.StartAt(client.Earliest()), client.WithConcurrency(concurrency)}
		if c.Has("prefetch") {
			opts = append(opts, client.WithPrefetch(c.Int("prefetch")))
		}
		var worker *client.Worker
		err := c.openQueue(group, func(ordered bool) (err error) {
			policy.Ordered = ordered
			worker, err = nc.Worker(opening, c.topic.Name, group, append(opts, client.WithPolicy(policy))...)
			return err
		})
		if err != nil {
			return err
		}
		c.opened(r)
		ctx, cancel := c.lifetime()
		defer cancel()
		err = worker.Run(ctx, func(ctx context.Context, j *client.Job) error {
			d := c.receive(r, &j.Message, j.Attempt)
			c.followUp(d)
			verdict, err := c.runJob(ctx, worker, j, d)
			c.update(func() { d.To, d.Verdict = c.now(), verdict })
			return err
		})
		return c.unlessOrderRefused(group, untilEnd(ctx, err)) // A worker that reconnects creates a deleted queue again.
	})
}

// runJob does what the message's publisher has asked for. Every job ends after a few attempts.
func (c *call) runJob(ctx context.Context, worker *client.Worker, j *client.Job, d *model.Delivery) (model.Verdict, error) {
	if c.Has("group") {
		return model.Done, nil
	}
	id, attempts := d.Message, 0
	job := locked(c.world, func() string {
		p := c.payloads[id]
		p.attempts++
		c.payloads[id], attempts = p, p.attempts
		return p.job
	})
	switch {
	case job == "fail" && attempts == 1, job == "poison" && attempts <= 3:
		return model.Failed, errJobFails
	case job == "later" && attempts == 1 && !c.final:
		const delay = 8 * time.Second
		c.update(func() { d.RetryAt = c.now() + delay })
		return model.Failed, client.RetryAfter(delay, errJobFails)
	case job == "reject":
		return model.Reject, client.Reject(errJobFails)
	case job == "park" && attempts == 1:
		return model.Parked, client.Park(model.ParkTime, errJobFails)
	case job == "slow" && !c.final && !wait.For(ctx, 2*time.Second), job == "stuck" && !c.final && !wait.For(ctx, 25*time.Second):
		return "", ctx.Err()
	case job == "forward" && c.topic.Tenant == c.record.Tenant && j.DeliverAt.IsZero(): // The copy would ignore a rescheduling.
		return c.forward(worker, j, id)
	case job == "transact" && c.topic.Tenant == c.record.Tenant:
		ctx, cancel := context.WithTimeout(ctx, patience)
		defer cancel()
		defer c.end(c.begin(model.Event{Kind: model.Open, Target: c.topic.Name}), 0)
		result := newResult(model.Result{Topic: c.topic.Name, Group: model.Work, Message: id})
		err := worker.AckAndPublish(ctx, j, c.topic.output(), result)
		if err != nil && !errors.Is(err, client.ErrTransactionUnknown) {
			return model.Failed, err
		} else if err != nil {
			return model.Uncertain, err
		}
		c.committed(d, nil)
	}
	return model.Done, nil
}

// lease works as an HTTP worker does: it takes a job for a minute, and does not renew the lease.
func (c *call) lease() error {
	if !c.Has("existing") { // A worker creates the subscription.
		c.perform(c.ctx, step("work", "app="+c.record.App, "topic="+c.topic.Name, "for=1ms"), false)
	}
	return c.withClient(func(ctx context.Context, nc *client.Client) error {
		r := c.newConsumer(model.Leaser, model.Work)
		defer c.stop(r, false)
		jobs, err := nc.LeaseJobs(ctx, c.topic.Name, model.Work, client.LeaseOptions{Duration: time.Minute, Wait: patience / 2})
		if len(jobs) == 0 {
			return cmp.Or(unless(err, client.ErrNotFound), errNothingToDo)
		}
		d := c.receive(r, &jobs[0].Message, jobs[0].Attempt)
		if !c.pause("hold") {
			c.update(func() { d.To = c.now() })
			return nil
		}
		c.update(func() { d.To, d.Verdict = c.now(), model.Done })
		ctx, cancel := c.request()
		defer cancel()
		stale, err := nc.SettleLeases(ctx, c.topic.Name, model.Work, client.AckLease(), jobs[0].Lease)
		if len(stale) > 0 {
			c.update(func() { d.Verdict = model.Stale })
		}
		return unless(err, client.ErrNotFound)
	})
}

// recentJob returns the message that a step changes, or nil.
func (c *call) recentJob() (m *model.Message, id client.MessageID) {
	c.update(func() {
		sent := c.history.Current(c.topic.Name)
		if c.Has("scheduled") {
			sent = slices.DeleteFunc(sent, func(m *model.Message) bool { return m.Due < c.now() })
		}
		if len(sent) > 0 {
			m = sent[max(0, len(sent)-1-c.Int("back"))]
			id = client.MessageID{Topic: c.topic.id, Partition: protocol.Partition(m.Place.Partition), Offset: protocol.Offset(m.Place.Offset)}
			c.record.Partition = int64(id.Partition)
		}
	})
	return m, id
}

// changeJob cancels or reschedules one of the latest messages.
func (c *call) changeJob() error {
	m, id := c.recentJob()
	if m == nil {
		return errNothingToDo
	}
	return c.withClient(func(ctx context.Context, nc *client.Client) (err error) {
		e := model.Event{Kind: model.Cancelled, Target: c.topic.Name, Group: c.record.Tenant, Message: m.ID}
		var change *model.Event
		if c.Verb == "cancel" {
			// With a second queue, one answer would not say in which of them the cancellation has succeeded.
			subscription := model.Work
			if c.Has("everywhere") && !c.hasSecondQueue() {
				e.Everywhere, subscription = true, ""
			}
			change = c.begin(e)
			err = nc.CancelMessage(ctx, c.topic.Name, id, client.InSubscription(subscription))
			if e.Everywhere && c.config.Has("mqtt") && errors.Is(err, protocol.ErrInvalidRequest) { // It would not stop the devices.
				err = client.ErrTooLate
			}
		} else {
			due := c.now() + c.Duration("delay")
			e.Kind, e.Value, e.Relative = model.Rescheduled, int64(due), m.ID%2 == 0
			change = c.begin(e)
			c.update(func() { c.record.Delay = due - m.From }) // Retention counts from the publish.
			if e.Relative {
				err = nc.RescheduleMessageAfter(ctx, c.topic.Name, id, due-c.now(), client.InSubscription(model.Work))
			} else {
				err = nc.RescheduleMessage(ctx, c.topic.Name, id, c.began.Add(due), client.InSubscription(model.Work))
			}
			if m.Expires > 0 && due >= m.Expires-time.Second && errors.Is(err, code(protocol.CodeInvalidRequest)) {
				err = client.ErrTooLate
			}
		}
		return c.endChange(change, err)
	})
}

// endChange records the answer to a cancellation or a rescheduling.
func (c *call) endChange(change *model.Event, err error) error {
	answers := []error{client.ErrTooLate, client.ErrMessageNotFound, client.ErrNotFound}
	switch c.end(change, 0); {
	case err == nil:
		c.update(func() { change.Sure = c.open() })
	case isAny(err, answers...) && c.calmSince(change.From): // In a fault, the request may have been a repetition.
		c.retract(change)
	}
	return unless(err, answers...)
}

func (c *call) hasSecondQueue() bool {
	return slices.ContainsFunc(c.planned("work"), func(s plan.Step) bool {
		return s.Text("topic") == c.topic.Name && (s.Has("group") || s.Has("typo"))
	})
}

func (w *world) calmSince(t time.Duration) bool {
	return locked(w, func() bool { return w.history.Calm(model.Span{From: t, To: w.now()}) })
}

func (c *call) wake() error {
	return c.withClient(func(ctx context.Context, nc *client.Client) error {
		return unless(nc.Wake(ctx, c.topic.Name, model.Work, c.Text("key")), client.ErrNotFound)
	})
}

// resend sends each dead letter back once, as a new message. MQTT devices could not tell that from the original.
func (c *call) resend() error {
	if c.config.Has("mqtt") || !slices.Contains(c.outputs, deadLetters(c.record.Tenant)) {
		return errNothingToDo
	}
	return c.exclusively("resend", func() error {
		return c.withClient(func(ctx context.Context, nc *client.Client) error {
			var copies []*model.Message
			resent := map[protocol.Offset]bool{} // The topic has one partition.
			_, err := nc.Admin().ResendDeadLetters(ctx, deadLetters(c.record.Tenant), func(l *client.DeadLetter) (bool, error) {
				m := c.copyOf(l)
				if m != nil {
					copies, resent[l.Message.Offset] = append(copies, m), true
				}
				return m != nil, nil
			})
			// A full topic accepts a resent message only later, and its place in the order is that of its arrival.
			if c.answer(model.Unknown, copies...); err == nil {
				c.update(func() {
					for _, m := range copies {
						m.Outcome, m.Deferred = model.Accepted, true
					}
				})
				err = c.resendAgain(nc, resent)
			}
			return unless(err, client.ErrInUse)
		})
	})
}

func (c *call) copyOf(l *client.DeadLetter) *model.Message {
	id := c.identify(l.Value, false)
	return locked(c.world, func() *model.Message {
		p, t := c.payloads[id], c.topics[l.Topic]
		if id <= 0 || l.Forwarded > 0 || l.Truncated || l.Obsolete || p.resent != 0 || t == nil {
			return nil
		}
		original := c.history.Messages[id-1]
		failure, _ := client.ParseJobOutcome(&l.Message)
		m := &model.Message{
			ID: len(c.history.Messages) + 1, Client: c.record.Client, Span: c.open(), Topic: l.Topic, Key: original.Key, Size: original.Size,
			Expires: original.Expires, WantsReceipt: original.WantsReceipt, Malformed: original.Malformed,
			Resent: true, Reference: original.Reference,
			FirstID: client.MessageID{Topic: failure.TopicID, Partition: l.Partition, Offset: l.Offset}.String(),
		}
		p.resent, c.record.Topic = m.ID, l.Topic
		c.history.Messages, c.payloads[id] = append(c.history.Messages, m), p
		return m
	})
}
