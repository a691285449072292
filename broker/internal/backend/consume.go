package backend

import (
	"context"
	"errors"
	"strings"
	"time"

	"github.com/trunkline/trunkline/broker/internal/admission/fairshare"
	"github.com/trunkline/trunkline/internal/engine/access"
	"github.com/trunkline/trunkline/internal/engine/consume"
	"github.com/trunkline/trunkline/internal/engine/queue"
	"github.com/trunkline/trunkline/protocol"
	"github.com/trunkline/trunkline/protocol/wire"
)

// scanDiscount is how many bytes that the broker examines for a single stream count as one delivered byte in the
// client's quota. The pass that filtered streams share at the end of the log is free.
const scanDiscount = 16

// ConsumerSink receives what a [Consumer] delivers.
type ConsumerSink interface {
	consume.Sink
	// Len returns how many bytes the sink has buffered. The growth during a Fill is charged to the client's quota.
	Len() int
}

// WorkerSink receives what a [Worker] delivers.
type WorkerSink = queue.Sink

// These aliases make the embedded fields of Consumer and Worker unexported, so that listeners cannot reach the
// unchecked methods that the two types override.
type (
	uncheckedConsumer = consume.Consumer
	queueWorker       = queue.Worker
)

// delivery throttles one consumer or worker. It belongs to the goroutine that calls Wait and Fill.
type delivery struct {
	p      *Principal
	tp     protocol.TopicPartition
	due    bool // the next Wait must throttle
	unpaid int  // bytes that it must charge
}

// throttle waits until the client's quota allows more.
func (d *delivery) throttle(ctx context.Context) {
	if d.due {
		d.p.throttle(ctx, (*access.Meter).Consumed, d.unpaid, 0)
		d.due, d.unpaid = false, 0
	}
}

// filled records the outcome of a Fill, and adds the current leader to its error.
func (d *delivery) filled(bytes int, err error) error {
	d.due, d.unpaid = true, d.unpaid+bytes
	if err == nil {
		return nil
	}
	if pe := (*protocol.Error)(nil); errors.As(err, &pe) {
		return d.p.b.cfg.Hinted(d.tp, pe)
	}
	return err
}

// Consumer is a [consume.Consumer] that is held to the client's quota. The listener must close it.
type Consumer struct {
	Opened wire.ConsumeOpenOK // zero after a join

	*uncheckedConsumer
	delivery
	share    fairshare.Reader
	name     fairshare.Name
	position protocol.Offset // after the last Fill
	ready    time.Time       // when Wait last returned
}

// Wait blocks until the quota and the share of readers that are behind allow more, and Fill has something to deliver.
func (c *Consumer) Wait(ctx context.Context) error {
	if !c.ready.IsZero() { // the listener has been reading and sending since then
		c.share.Busy(time.Since(c.ready))
	}
	c.throttle(ctx)
	c.p.b.cfg.Shares.AwaitRead(ctx, &c.share)
	err := c.uncheckedConsumer.Wait(ctx)
	c.ready = time.Now()
	return err
}

// Fill is [consume.Consumer.Fill].
func (c *Consumer) Fill(sink ConsumerSink) error {
	if why := c.p.revoked.Load(); why != nil {
		c.End(why)
	}
	before := sink.Len()
	err := c.uncheckedConsumer.Fill(sink)
	bytes := sink.Len() - before + c.TakeScanned()/scanDiscount
	if position := c.Position(); position != c.position && bytes > 0 {
		c.position = position
		c.p.b.cfg.Shares.Delivered(&c.share, c.name, c.tp, position, bytes)
	}
	return c.filled(bytes, err)
}

// readerName returns the name by which the client is recognised when it reads the same records again.
func (p *Principal) readerName(subscription string) fairshare.Name {
	name := fairshare.Name{Account: p.who.Load().Account, Subscription: subscription}
	if subscription == "" {
		name.Client = p.client
	}
	return name
}

// Consume authorises the client to consume a partition in a subscription, or to read it without one.
func (p *Principal) Consume(o wire.ConsumeOpen) (*Grant[*Consumer], error) {
	b, tp := p.b, protocol.TopicPartition{Topic: o.Topic, Partition: o.Partition}
	g := &Grant[*Consumer]{p: p, role: protocol.RoleConsume, topic: o.Topic, subscription: o.Subscription, consumer: o.Consumer, checksKeys: true}
	g.open = func(ctx context.Context) (*Consumer, error) {
		part, err := b.cfg.Find(tp)
		if err != nil {
			return nil, err
		}
		if c := b.topic(o.Topic).Config; c.Compacted && !part.Compacted() || c.LogCompaction && !compacts(part) {
			return nil, protocol.Errorf(protocol.CodeUnavailable, "partition %s has not created its key index yet", tp)
		}
		open := o
		if _, known := part.Cursor(o.Subscription); !known && o.Subscription != "" {
			if added, _ := b.registry.Inherited(ctx, tp, o.Subscription); added { // the partition is younger than the subscription
				open.From = wire.From{Kind: wire.FromEarliest}
			}
		}
		c := &Consumer{delivery: delivery{p: p, tp: tp, due: true}} // a new stream first pays for the earlier ones
		c.name = p.readerName(o.Subscription)
		if c.uncheckedConsumer, c.Opened, err = b.consumers.Open(ctx, part, &open); err != nil {
			return nil, b.cfg.Hinted(tp, err)
		}
		c.Account = c.name.Account
		return c, nil
	}
	err := g.authorize()
	if err == nil && g.scope != nil {
		o.Keys, err = g.scope.Select(o.Keys)
	}
	if err != nil {
		return g.unless(err)
	}
	return g.unless(g.reserveFilters(o.Keys))
}

// Join authorises the client to join a subscription. The resulting consumer delivers no records, only the partitions
// that are assigned to it.
func (p *Principal) Join(j wire.Join) (*Grant[*Consumer], error) {
	g := &Grant[*Consumer]{p: p, role: protocol.RoleConsume, topic: j.Topic, subscription: j.Subscription, consumer: j.Consumer, checksKeys: true}
	g.open = func(context.Context) (*Consumer, error) {
		if _, err := p.b.cfg.Topic(j.Topic); err != nil {
			return nil, err
		}
		member, err := p.b.consumers.Join(&j)
		if err != nil {
			return nil, err
		}
		return &Consumer{uncheckedConsumer: member, delivery: delivery{p: p, tp: protocol.TopicPartition{Topic: j.Topic}}}, nil
	}
	return g.unless(g.authorize())
}

// Worker is a [queue.Worker] that is held to the client's rights and quota. The listener must close it.
type Worker struct {
	Opened wire.WorkOpenOK

	*queueWorker
	delivery
}

// Work authorises the client to take messages from a shared subscription. If the worker brings a policy with a
// dead-letter topic, the client needs the right to publish there for as long as it works.
func (p *Principal) Work(o wire.WorkOpen) (*Grant[*Worker], error) {
	g := &Grant[*Worker]{p: p, role: protocol.RoleConsume, topic: o.Topic, subscription: o.Subscription, consumer: o.Worker}
	g.open = func(ctx context.Context) (_ *Worker, err error) {
		if _, err := p.b.cfg.Topic(o.Topic); err != nil {
			return nil, err
		}
		policy := o.Policy
		if o.Again { // a worker that reconnects keeps running; its dead letters wait, and the health check says why
			policy = nil
		}
		if err := p.b.checkShared(o.Topic, policy); err != nil {
			return nil, err
		}
		w := &Worker{delivery: delivery{p: p, tp: protocol.TopicPartition{Topic: o.Topic}}}
		if p.IsBroker() { // it works for a member of a group, whose coordinator creates the queue
			w.queueWorker, w.Opened, err = p.b.queues.Attach(&o)
		} else {
			w.queueWorker, w.Opened, err = p.b.queues.Open(ctx, &o)
		}
		if err != nil {
			return nil, err
		}
		return w, nil
	}
	err := g.authorize()
	if err != nil || o.Policy == nil {
		return g.unless(err)
	}
	o.Policy = new(*o.Policy) // the listener's copy is not the one that is checked
	if to := o.Policy.DeadLetterTo; to != "" {
		u := use{role: protocol.RolePublish, topic: to, deadLetters: true}
		err = g.track(u, func() error { return p.checkTopic(protocol.RolePublish, to, "") })
	}
	p.setAuthor(o.Policy, o.Topic, o.Subscription, false)
	return g.unless(err)
}

// Wait blocks until the quota allows more and Fill has something to deliver.
func (w *Worker) Wait(ctx context.Context) error {
	w.throttle(ctx)
	return w.queueWorker.Wait(ctx)
}

// Fill is [queue.Worker.Fill].
func (w *Worker) Fill(sink WorkerSink) error {
	if why := w.p.revoked.Load(); why != nil {
		w.End(why)
	}
	before := sink.Len()
	err := w.queueWorker.Fill(sink)
	return w.filled(sink.Len()-before, err)
}

// Settle is [queue.Worker.Settle], but refuses to forward a message to a topic that the client may not publish to. It
// adds the client's identity to each forward, so that the right is checked again when the message is written.
func (w *Worker) Settle(ctx context.Context, m *wire.Settle) error {
	for i := range m.Items {
		item := &m.Items[i]
		if item.Verdict != wire.VerdictForward {
			continue
		}
		topic, _, _ := strings.Cut(item.Text, "/")
		if !protocol.ValidName(topic) { // only a broker may abbreviate a name
			return protocol.Errorf(protocol.CodeInvalidName, "a message cannot be forwarded to %.64q", item.Text)
		}
		if err := w.p.checkTopic(protocol.RolePublish, topic, ""); err != nil {
			w.p.audit("forward", describeTopic(topic, ""), err)
			return err
		}
		if err := w.p.b.cfg.CheckDestination(topic); err != nil {
			return err
		}
		if identity := w.p.author(hasRole(protocol.RolePublish, topic, "")); identity != "" {
			item.Text = queue.EncodeForward(item.Text, identity)
		}
	}
	return w.queueWorker.Settle(ctx, m)
}
