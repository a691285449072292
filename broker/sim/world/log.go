package world

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"sync"
	"sync/atomic"
	"time"

	"github.com/trunkline/trunkline/broker/sim/model"
	"github.com/trunkline/trunkline/client"
	"github.com/trunkline/trunkline/internal/wait"
)

// audit is the name of the exclusive subscription.
const audit = "audit"

// publish sends messages without waiting for each answer.
func (c *call) publish() error {
	return c.withClient(func(ctx context.Context, nc *client.Client) error {
		var opts []client.ProducerOption
		if c.Has("named") {
			opts = append(opts, client.WithProducerName(c.record.App+"."+c.topic.Name))
		}
		if c.Has("linger") {
			opts = append(opts, client.WithLinger(10*time.Millisecond))
		}
		p, err := nc.Producer(ctx, c.topic.Name, opts...)
		if err != nil {
			return unless(err, client.ErrFenced)
		}
		defer closing(p)
		return c.sendAll(func(ctx context.Context, i, sequence int) func() error {
			m, r := c.newRecord(c.topic, i, sequence)
			result := make(chan error, 1)
			done := func(at client.Receipt, err error) {
				if c.answer(outcomeOf(err), m); err == nil {
					c.update(func() { m.Place = &model.Place{Partition: int(at.Partition), Offset: int64(at.Offset)} })
				}
				if c.Has("named") { // A later step with the same name fences this one.
					err = unless(err, client.ErrFenced)
				}
				result <- err
			}
			handler, answered := context.WithCancel(ctx) // as in a web server, it ends before the record is committed
			defer answered()
			if err := p.Send(handler, r, done); err != nil {
				done(client.Receipt{}, err)
				return func() error { return <-result }
			}
			return func() error { return awaitSent(ctx, result) }
		})
	})
}

// awaitSent returns the result of a record that Send has accepted, or an error once the application has lost patience.
func awaitSent(ctx context.Context, result <-chan error) error {
	select {
	case err := <-result:
		if errors.Is(err, context.Canceled) && ctx.Err() == nil {
			return fmt.Errorf("%w: the record ended with the context of Send: %w", errWrong, err)
		}
		return err
	case <-ctx.Done():
		return ctx.Err()
	}
}

// sendAll calls send for each message of a step, and returns the first error of the functions that await the answers.
func (c *call) sendAll(send func(ctx context.Context, i, sequence int) (await func() error)) error {
	var answered sync.WaitGroup
	sequence, errs := c.unique(), make([]error, c.messages())
	for i := range errs {
		ctx, cancel := c.request()
		await := send(ctx, i, sequence)
		answered.Go(func() {
			defer cancel()
			errs[i] = await()
		})
		if !c.pause("pause") {
			break
		}
	}
	answered.Wait()
	return cmp.Or(errs...)
}

func (c *call) newRecord(t *topic, i, sequence int) (*model.Message, client.Record) {
	m, value := c.newMessage(t, i, sequence)
	r := client.Record{Key: []byte(m.Key), Value: value}
	c.scheduleRecord(m, i, &r)
	if c.Has("receipt") && t.Tenant == m.Tenant {
		c.update(func() { m.WantsReceipt, m.Reference, r.ReceiptTo = true, fmt.Sprint(m.ID), t.output() })
		r.Headers = []client.Header{{Key: referenceHeader, Value: []byte(m.Reference)}}
	}
	if c.Has("priority") {
		r.Priority = client.AtPriority(uint8(c.Int("priority")))
	}
	return m, r
}

// outcomeOf interprets the error of a native write.
func outcomeOf(err error) model.Outcome {
	failed, ok := errors.AsType[*client.PublishError](err)
	switch {
	case err == nil:
		return model.Accepted
	case isAny(err, client.ErrKeyExists, client.ErrRevisionMismatch):
		return model.Rejected
	case ok && failed.Outcome == client.NotAppended:
		return model.Refused
	}
	return model.Unknown
}

func (c *call) read() error {
	return c.withClient(func(_ context.Context, nc *client.Client) error {
		r := c.newConsumer(model.Scan, "")
		opts := []client.ReaderOption{c.noteGaps(r)}
		if c.Has("key") {
			c.update(func() { r.Key = c.Text("key") })
			filter := client.Key(r.Key)
			if c.Has("pattern") { // it matches the same records, but has its own table in the filter index
				filter = client.KeyPattern(r.Key + "/#")
			}
			opts = append(opts, client.WithKeys(filter))
		}
		if c.Has("nearest") {
			opts = append(opts, client.FromNearestReplica())
		}
		if c.topic.Compacted {
			opts = append(opts, client.StartAt(client.LatestPerKey()))
		}
		err := c.scan(nc, c.topic.Name, func(m *client.Message) { c.receive(r, m, 0) }, opts...)
		c.stop(r, err == nil)
		return err
	})
}

// scan reads a topic from its start to its end.
func (c *call) scan(nc *client.Client, topic string, visit func(*client.Message), opts ...client.ReaderOption) error {
	ctx, cancel := c.request()
	defer cancel()
	reader, err := nc.Reader(ctx, topic, append([]client.ReaderOption{
		client.StartAt(client.Earliest()), client.StopAtEnd(), client.OnGap(func(client.Gap) {}), // the model knows what may be missing
	}, opts...)...)
	if err != nil {
		return err
	}
	defer closing(reader)
	for {
		m, err := reader.Receive(ctx)
		if err != nil {
			return unless(err, io.EOF)
		}
		visit(m)
	}
}

// follow reads a topic, including the partitions that it gains, until the step's time is over.
func (c *call) follow() error {
	return c.withClient(func(opening context.Context, nc *client.Client) error {
		r := c.newConsumer(model.Scan, "")
		defer c.stop(r, false)
		reader, err := nc.Reader(opening, c.topic.Name, c.noteGaps(r))
		if err != nil {
			return err
		}
		defer closing(reader)
		c.update(func() { r.Follows, r.Opened = true, c.now() })
		ctx, cancel := c.lifetime()
		defer cancel()
		for err == nil {
			err = reader.HandleBatch(ctx, func(messages []client.Message) error {
				for i := range messages {
					c.receive(r, &messages[i], 0)
				}
				return nil
			})
		}
		return untilEnd(ctx, err)
	})
}

func (w *world) noteGaps(r *model.Consumer) client.ConsumeOption {
	return client.OnGap(func(g client.Gap) { w.noteGap(r, g) })
}

func (w *world) noteGap(r *model.Consumer, g client.Gap) {
	if g.Deletions { // it skips no offsets
		return
	}
	w.update(func() {
		r.Gaps = append(r.Gaps, model.Gap{Partition: int(g.Partition), From: int64(g.From), To: int64(g.To)})
	})
}

// subscribe acknowledges and commits each message.
func (c *call) subscribe() error {
	return c.withClient(func(opening context.Context, nc *client.Client) error {
		r := c.newConsumer(model.Subscriber, audit)
		defer c.stop(r, false)
		opts := []client.SubscribeOption{client.StartAt(c.subscriptionStart())}
		var losses atomic.Int64
		if c.Has("slow") {
			opts = append(opts, client.OnRebalance(func(change client.Rebalance) {
				if change.Kind == client.Lost || change.Kind == client.Released {
					losses.Add(1)
				}
			}))
		}
		if !c.Has("stop-at-gap") {
			opts = append(opts, c.noteGaps(r))
		}
		s, err := nc.Subscribe(opening, c.topic.Name, audit, opts...)
		if err != nil {
			return err
		}
		defer closing(s)
		c.opened(r)
		ctx, cancel := c.lifetime()
		defer cancel()
		end := func(err error) error {
			if gap, ok := errors.AsType[*client.GapError](err); ok {
				c.noteGap(r, gap.Gap)
				return nil
			}
			return untilEnd(ctx, err)
		}
		for {
			m, err := s.Receive(ctx)
			if err != nil {
				return end(err)
			}
			d, lossesBefore := c.receive(r, m, 0), losses.Load()
			if c.followUp(d); c.Has("slow") && !wait.For(ctx, c.Duration("slow")) {
				return nil
			}
			mayBeIgnored := losses.Load() > lossesBefore // Ack ignores a message of a lost partition, and only OnRebalance says so.
			if err = s.Ack(m); err == nil {
				err = s.Commit(ctx)
			}
			if err == nil && mayBeIgnored {
				err = client.ErrPartitionLost
			}
			if c.committed(d, err); unless(err, client.ErrPartitionLost) != nil {
				return untilEnd(ctx, err)
			}
			if c.Has("slow") {
				continue
			}
			if err := c.handleBatch(ctx, s, r); unless(err, client.ErrPartitionLost) != nil {
				return end(err)
			}
		}
	})
}

// handleBatch consumes and commits one batch. A subscriber alternates it with Receive, because the two share frames.
func (c *call) handleBatch(ctx context.Context, s *client.Subscription, r *model.Consumer) error {
	var handled []*model.Delivery
	err := s.HandleBatch(ctx, func(messages []client.Message) error {
		for i := range messages {
			d := c.receive(r, &messages[i], 0)
			c.followUp(d)
			handled = append(handled, d)
		}
		return nil
	})
	if err == nil {
		err = s.Commit(ctx)
	}
	for _, d := range handled {
		c.committed(d, err)
	}
	return err
}

// subscriptionStart applies from-latest only if the exclusive subscription exists for good. The position must then have no
// effect, even on a partition that was added later.
func (c *call) subscriptionStart() client.Start {
	mayEnd := len(c.planned("unsubscribe", "recreate", "lose-majority", "fail-over", "rewind")) > 0
	if c.Has("from-latest") && !mayEnd && locked(c.world, func() bool { return c.history.Established(c.topic.Name, audit) }) {
		return client.Latest()
	}
	return client.Earliest()
}

// committed records the result of a commit.
func (w *world) committed(d *model.Delivery, err error) {
	w.update(func() {
		if d.To = w.now(); err == nil {
			d.Committed = d.To
		}
	})
}
