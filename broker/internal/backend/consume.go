package backend

import (
	"context"
	"errors"
	"slices"
	"strings"
	"time"

	"github.com/trunkline/trunkline/broker/internal/admission/fairshare"
	"github.com/trunkline/trunkline/internal/engine/access"
	"github.com/trunkline/trunkline/internal/engine/consume"
	"github.com/trunkline/trunkline/internal/engine/queue"
	"github.com/trunkline/trunkline/internal/engine/topicrules"
	"github.com/trunkline/trunkline/internal/injected"
	"github.com/trunkline/trunkline/internal/kafkaaccess"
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
	p     *Principal
	tp    protocol.TopicPartition
	name  string        // of the subscription, if there is one
	debt  *access.Meter // what must be paid before the next records; nil if nothing
	share fairshare.Reader

	throttled bool // the last wait has ended during a pause
	held      bool // see HoldRecords
}

// HoldRecords sets whether Wait and Fill are limited to control messages, because the listener has no memory for more.
func (d *delivery) HoldRecords(held bool) { d.held = held }

func (d *delivery) onlyControl() bool { return d.throttled || d.held }

// pausable is a stream that can hold back its records while its control messages continue.
type pausable interface {
	Wait(context.Context) error
	Pause(bool)
}

// wait blocks until a stream has something to deliver. Records wait for the client's quota and for the limit on readers
// that are behind, but confirmations and the end of the stream do not.
func (d *delivery) wait(ctx context.Context, s pausable) error {
	for {
		pause := d.pause()
		d.throttled = pause > 0
		s.Pause(d.onlyControl())
		if pause == 0 {
			return s.Wait(ctx)
		}
		begun := time.Now()
		paused, cancel := context.WithTimeout(ctx, pause)
		err := s.Wait(paused)
		cancel()
		if d.debt != nil {
			d.p.meter.Paused(time.Since(begun))
		}
		if err == nil || ctx.Err() != nil {
			return err
		}
	}
}

func (d *delivery) pause() time.Duration {
	if d.debt != nil {
		if left := d.debt.Consumed(d.p.who.Load().Quota, 0, 0, time.Now()); left > 0 {
			return min(left, quotaPoll)
		}
		d.debt = nil
	}
	return d.p.b.cfg.Shares.ReadDelay(&d.share)
}

// filled charges the outcome of a Fill, and adds the current leader to its error. Control messages do not prolong a
// pause.
func (d *delivery) filled(bytes int, err error) error {
	d.p.Traffic.Delivered.Add(uint64(bytes))
	if d.p.meter.Consumed(d.p.who.Load().Quota, bytes, 0, time.Now()) > 0 && d.debt == nil {
		d.debt = d.p.meter.Snapshot()
	}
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
	position protocol.Offset // after the last Fill
}

// Wait blocks until Fill has something to deliver.
func (c *Consumer) Wait(ctx context.Context) error { return c.wait(ctx, c.uncheckedConsumer) }

// Ack is [consume.Consumer.Ack].
func (c *Consumer) Ack(a wire.Ack) error {
	// A client that only creates the subscription also acknowledges the offsets that a recovery has skipped.
	if c.HasDelivered() {
		c.p.noteConsumption(c.tp.Topic, c.name)
	}
	return c.uncheckedConsumer.Ack(a)
}

// Fill is [consume.Consumer.Fill].
func (c *Consumer) Fill(sink ConsumerSink) error {
	if why := c.p.revoked.Load(); why != nil {
		c.End(why)
	}
	before := sink.Len()
	c.Pause(c.onlyControl())
	err := c.uncheckedConsumer.Fill(sink)
	bytes := sink.Len() - before + c.TakeScanned()/scanDiscount
	if position := c.Position(); position != c.position && bytes > 0 {
		c.position = position
		c.p.b.cfg.Shares.Delivered(&c.share, c.p.account, c.tp, position, bytes)
	}
	return c.filled(bytes, err)
}

// Consume authorises the client to consume a partition in a subscription, or to read it without one.
func (p *Principal) Consume(o wire.ConsumeOpen) (*Grant[*Consumer], error) {
	b, tp := p.b, protocol.TopicPartition{Topic: o.Topic, Partition: o.Partition}
	g := &Grant[*Consumer]{p: p, role: protocol.RoleConsume, topic: o.Topic, subscription: o.Subscription, consumer: o.Consumer, checksKeys: true}
	g.reads = tp
	g.open = func(ctx context.Context) (*Consumer, error) {
		part, err := b.cfg.Find(tp)
		if err != nil {
			return nil, err
		}
		if lacksKeyIndex(part, b.topic(o.Topic).Config) {
			return nil, protocol.Errorf(protocol.CodeUnavailable, "partition %s has not created its key index yet", tp)
		}
		readsLatest := o.Keys != nil && o.Keys.Latest
		needsEnd := !o.AnyReplica && (o.StopAtEnd || readsLatest)
		endIsKnown := b.resolver.AwaitCommits(ctx, part)
		if needsEnd && !endIsKnown {
			return nil, protocol.Errorf(protocol.CodeUnavailable, "the end of partition %s depends on the outcome of a transaction", tp)
		}
		open := o
		if _, known := part.Cursor(o.Subscription); !known && o.Subscription != "" {
			// The partition is younger than the subscription.
			added, _ := b.registry.Inherited(ctx, tp, o.Subscription)
			if added && (o.From.Kind == wire.FromEarliest || !injected.Bug("bug.added-partition-from-end")) {
				open.From = wire.From{Kind: wire.FromEarliest}
			}
		}
		s := &selection{scope: g.scope, unchecked: !b.registry.StoresFilters()}
		if o.Subscription != "" {
			s.filter = topicrules.FilterOf(o.Keys)
		}
		if o.Subscription != "" && !s.unchecked {
			if err := p.admitFilter(ctx, part, &open, s.filter); err != nil {
				return nil, b.cfg.Hinted(tp, err)
			}
		}
		// A new stream first pays for the earlier ones.
		c := &Consumer{delivery: delivery{p: p, tp: tp, name: o.Subscription, debt: p.meter.Snapshot()}}
		if c.uncheckedConsumer, c.Opened, err = b.consumers.Open(ctx, part, &open); err != nil {
			return nil, b.cfg.Hinted(tp, err)
		}
		c.Account, c.Opened.View, s.c = p.account, b.viewOf(o.Topic, g.scope), c
		if o.Subscription != "" || g.scope != nil {
			g.follow(s)
		}
		return c, nil
	}
	g.replies = awaitsReplies(o.Keys)
	err := g.authorize()
	if err == nil && g.scope != nil {
		o.Keys, err = g.scope.Select(o.Keys)
	}
	if err != nil {
		return g.unless(err)
	}
	return g.unless(g.reserveFilters(o.Keys))
}

// lacksKeyIndex reports whether a replica has yet to create or resume the key index that its topic needs.
func lacksKeyIndex(part Partition, c wire.TopicConfig) bool {
	if c.LogCompaction {
		return !compacts(part)
	}
	return c.Compacted && !part.Compacted()
}

// Join authorises the client to join a subscription. The resulting consumer delivers no records, only the partitions
// that are assigned to it.
func (p *Principal) Join(j wire.Join) (*Grant[*Consumer], error) {
	g := &Grant[*Consumer]{p: p, role: protocol.RoleConsume, topic: j.Topic, subscription: j.Subscription, consumer: j.Consumer, checksKeys: true}
	g.reads = protocol.TopicPartition{Topic: j.Topic, Partition: allPartitions}
	g.open = func(context.Context) (*Consumer, error) {
		if _, err := p.b.cfg.Topic(j.Topic); err != nil {
			return nil, err
		}
		if err := p.b.cfg.WakeTopic(j.Topic); err != nil {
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
	g, err := p.work(o)
	if err != nil || o.Policy == nil {
		return g, err
	}
	return g.unless(p.checkSubscriptionChange(kafkaaccess.AlterConfigs, o.Topic, o.Subscription, access.Unclaimed))
}

// work is Work for a policy that the client has not chosen itself.
func (p *Principal) work(o wire.WorkOpen) (*Grant[*Worker], error) {
	g := &Grant[*Worker]{p: p, role: protocol.RoleConsume, topic: o.Topic, subscription: o.Subscription, consumer: o.Worker}
	g.reads = protocol.TopicPartition{Topic: o.Topic, Partition: allPartitions}
	g.open = func(ctx context.Context) (_ *Worker, err error) {
		if _, err := p.b.cfg.Topic(o.Topic); err != nil {
			return nil, err
		}
		policy := o.Policy
		if o.Again { // a worker that reconnects keeps running; its dead letters wait, and the health check says why
			policy = nil
		}
		if err := p.b.checkShared(o.Topic, o.Subscription, policy); err != nil {
			return nil, err
		}
		if err := p.admitWorker(ctx, &o); err != nil {
			return nil, err
		}
		// A worker that returns can do without sleeping partitions, because they have no unfinished job.
		if err := p.b.cfg.WakeTopic(o.Topic); err != nil && !o.Again && !p.IsBroker() {
			return nil, err
		}
		if !o.Again {
			p.b.awaitTopicCommits(ctx, o.Topic)
		}
		if err := p.admitWorkersOrder(ctx, &o); err != nil {
			return nil, err
		}
		w := &Worker{delivery: delivery{p: p, tp: protocol.TopicPartition{Topic: o.Topic}, name: o.Subscription}}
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
	if to := o.Policy.DeadLetterTo; protocol.NamesDeadLetterTopic(to) {
		u := use{role: protocol.RolePublish, topic: to, deadLetters: true}
		err = g.track(u, func() error { return p.checkTopic(protocol.RolePublish, to, "") })
	}
	p.setAuthor(o.Policy, o.Topic, o.Subscription, false)
	return g.unless(err)
}

// Wait blocks until Fill has something to deliver.
func (w *Worker) Wait(ctx context.Context) error { return w.wait(ctx, w.queueWorker) }

// Fill is [queue.Worker.Fill].
func (w *Worker) Fill(sink WorkerSink) error {
	if why := w.p.revoked.Load(); why != nil {
		w.End(why)
	}
	before := sink.Len()
	w.Pause(w.onlyControl())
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
	if slices.ContainsFunc(m.Items, func(s wire.Settlement) bool { return s.Verdict == wire.VerdictAck }) {
		w.p.noteConsumption(w.tp.Topic, w.name)
	}
	return w.queueWorker.Settle(ctx, m)
}
