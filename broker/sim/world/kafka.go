package world

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kversion"
	"github.com/twmb/franz-go/pkg/sasl/plain"

	"github.com/trunkline/trunkline/broker/sim/model"
	"github.com/trunkline/trunkline/client"
	"github.com/trunkline/trunkline/internal/sockets"
	"github.com/trunkline/trunkline/internal/wait"
	"github.com/trunkline/trunkline/protocol"
	"github.com/trunkline/trunkline/protocol/attr"
)

const transactionTimeout = 8 * time.Second

// codecs lacks zstd, whose decoders franz-go closes in a finaliser, which runs outside the synctest bubble.
var codecs = map[string]kgo.CompressionCodec{
	"": kgo.NoCompression(), "gzip": kgo.GzipCompression(), "lz4": kgo.Lz4Compression(), "snappy": kgo.SnappyCompression(),
}

// kafkaOptions returns the options of a new client. That of a step without an application is the operator's.
func (c *call) kafkaOptions(identity string, opts ...kgo.Opt) []kgo.Opt {
	var network sockets.Network = c.network.Process(operatorAddr)
	if c.app != nil {
		network = c.networkOf(c.app)
	}
	batchBytes := 60 << 10
	if c.Int("size") > 0 { // As with Kafka, a producer must not join records beyond the default of max.message.bytes.
		batchBytes = smallRecord
	}
	codec := c.Text("codec")
	if c.Has("compressible") {
		codec = cmp.Or(codec, "gzip")
	}
	opts = append(opts, kgo.SeedBrokers(c.kafkaSeeds()...), c.kafkaDialer(network), kgo.ClientID(c.record.App),
		kgo.MetadataMinAge(250*time.Millisecond), kgo.FetchMaxWait(time.Second), kgo.FetchIsolationLevel(kgo.ReadCommitted()),
		kgo.ProducerBatchCompression(codecs[codec]), kgo.ProducerLinger(0), kgo.DisableClientMetrics(),
		kgo.ProducerBatchMaxBytes(int32(max(batchBytes, c.Int("compressible")+4<<10))),
		kgo.SessionTimeout(6*time.Second), kgo.HeartbeatInterval(time.Second), kgo.RebalanceTimeout(6*time.Second),
		kgo.ConsumeResetOffset(kgo.NewOffset().AtStart()), kgo.TransactionTimeout(transactionTimeout))
	opts = append(opts, kgo.RecordPartitioner(kgo.BasicConsistentPartitioner(c.partitioner)))
	if c.config.Has("access") {
		opts = append(opts, kgo.SASL(plain.Auth{User: identity, Pass: string(token(identity))}.AsMechanism()))
	}
	if c.Has("rack") { // The model expects the same of a follower as of a leader.
		opts = append(opts, kgo.Rack(zone(c.Int("rack"))))
	}
	if c.Has("by-name") { // Without topic IDs, a producer keeps its sequences when its topic is re-created.
		opts = append(opts, kgo.MaxVersions(kversion.V2_7_0()), kgo.StopProducerOnDataLossDetected())
	}
	if c.Has("impatient") { // It reaches another broker or site before its transaction has timed out.
		opts = append(opts, kgo.RequestTimeoutOverhead(2*time.Second))
	}
	if c.Has("classic") { // The transaction protocol before KIP-890
		opts = append(opts, kgo.MaxVersions(kversion.V3_7_0()))
	}
	return opts
}

// partitioner is that of Kafka's Java client, unless the topic has another. With the argument misplaced, it chooses
// the next partition instead.
func (c *call) partitioner(topic string) func(*kgo.Record, int) int {
	place := client.Murmur2Partition
	if t := c.world.topic(topic); t != nil {
		place = t.place
	}
	if c.Has("misplaced") {
		return func(r *kgo.Record, partitions int) int { return (place(r.Key, partitions) + 1) % partitions }
	}
	return func(r *kgo.Record, partitions int) int { return place(r.Key, partitions) }
}

func (c *call) withKafka(f func(*kgo.Client) error, opts ...kgo.Opt) error {
	kc, err := kgo.NewClient(c.kafkaOptions(cmp.Or(c.record.Tenant, "operator"), opts...)...)
	if err != nil {
		return err
	}
	defer kc.Close()
	return f(kc)
}

// produce sends a record, and returns a function that waits for its answer. An idempotent producer ignores the context
// once a record has left.
func produce(ctx context.Context, kc *kgo.Client, r *kgo.Record) func() error {
	result := make(chan error, 1)
	kc.Produce(ctx, r, func(_ *kgo.Record, err error) { result <- err })
	return func() error {
		select {
		case err := <-result:
			return err
		case <-ctx.Done():
			return ctx.Err()
		}
	}
}

func (c *call) kafkaProduce() error {
	err := c.withKafka(func(kc *kgo.Client) error {
		return c.sendAll(func(ctx context.Context, i, sequence int) func() error {
			m, value := c.newMessage(c.topic, i, sequence)
			r := &kgo.Record{Topic: m.Topic, Key: []byte(m.Key), Value: value}
			r.Headers = append(c.scheduleHeaders(m, i), slices.Repeat([]kgo.RecordHeader{{Key: "retry"}}, c.Int("headers"))...)
			await := produce(ctx, kc, r)
			return func() error {
				err := await()
				switch {
				case err == nil:
					c.answer(model.Accepted, m)
					c.update(func() { m.Place = &model.Place{Partition: int(r.Partition), Offset: r.Offset} })
				case (c.Has("misplaced") || m.BadSchedule) && errors.Is(err, kerr.InvalidRecord):
					c.answer(model.Refused, m)
					return nil
				case c.Has("format") && errors.Is(err, kerr.InvalidRecord): // It has shared a batch with such a record, or followed one.
					c.answer(model.Unknown, m)
					return nil
				// In a fault, the answer may be that to a repetition. franz-go also fails all later records with the error.
				case i == 0 && isAny(err, kerr.MessageTooLarge, kerr.PolicyViolation, kerr.TopicAuthorizationFailed) && c.calmSince(m.From):
					c.answer(model.Refused, m)
				default:
					c.answer(model.Unknown, m)
				}
				return err
			}
		})
	})
	if err != nil && c.Has("headers") {
		return fmt.Errorf("with %d headers: %w", c.Int("headers"), err)
	}
	if errors.Is(err, kerr.OutOfOrderSequenceNumber) && c.Has("by-name") && c.calmSince(c.record.From) && c.recreatedSince(c.record.From) {
		return fmt.Errorf("%w: the producer cannot continue: %w", errWrong, err)
	}
	return err
}

func (c *call) kafkaTransact() error {
	err := c.withKafka(func(kc *kgo.Client) (err error) {
		for left := max(1, c.Int("times")); left > 0 && err == nil; left-- {
			err = c.kafkaTransactOnce(kc, c.Has("abort") && left%2 == 1) // a batch that enters a neighbour then has the wrong outcome
		}
		return err
	}, kgo.TransactionalID(fmt.Sprint(c.record.App, "-", c.unique())))
	if c.losesTransaction(err) {
		return nil
	}
	return err
}

// losesTransaction reports whether an error says that the step's transaction has been aborted, as its arguments intend.
func (c *call) losesTransaction(err error) bool {
	return (c.Has("fenced") || c.Duration("hold") > transactionTimeout) && classify(err) == model.Aborted
}

// fence starts a successor with the transactional ID of a producer.
func (c *call) fence(ctx context.Context, kc *kgo.Client) error {
	return c.withKafka(func(successor *kgo.Client) error {
		defer closeWhenDone(ctx, successor.Close)()
		_, _, err := successor.ProducerID(ctx)
		return err
	}, kgo.TransactionalID(kc.OptValues(kgo.TransactionalID)[0].(string)))
}

// closeWhenDone closes a client if ctx ends before stop is called. In that case stop waits for it, because the owner
// closes the client again, and concurrent calls are a data race in franz-go.
func closeWhenDone(ctx context.Context, closeClient func()) (stop func()) {
	closed := make(chan struct{})
	cancel := context.AfterFunc(ctx, func() {
		closeClient()
		close(closed)
	})
	return func() {
		if !cancel() {
			<-closed
		}
	}
}

func (c *call) kafkaTransactOnce(kc *kgo.Client, abort bool) error {
	var messages []*model.Message
	var records []*kgo.Record
	sequence := c.unique()
	for i, t := range c.transactionTopics() {
		m, value := c.newMessage(t, i, sequence)
		messages, records = append(messages, m), append(records, &kgo.Record{Topic: t.Name, Key: []byte(m.Key), Value: value})
	}
	finish, outcome := c.beginTransaction(messages), model.Refused
	defer func() { finish(outcome) }()
	ctx, cancel := context.WithTimeout(c.ctx, patience+c.Duration("hold"))
	defer cancel()
	// BeginTransaction has no context, but returns when the client is closed.
	defer closeWhenDone(ctx, kc.Close)()
	if err := kc.BeginTransaction(); err != nil {
		return cmp.Or(ctx.Err(), err)
	}
	for i, r := range records {
		if err := produce(ctx, kc, r)(); err != nil {
			_ = kc.EndTransaction(ctx, kgo.TryAbort) // Otherwise the timeout aborts it.
			return cmp.Or(ctx.Err(), err)
		}
		c.update(func() { messages[i].Appended = c.now() })
		if i == 0 && c.Has("midway") { // The rest may follow after the timeout.
			c.pause("hold")
		}
		if i == 0 && c.Has("fenced") {
			if err := c.fence(ctx, kc); err != nil {
				return cmp.Or(ctx.Err(), err)
			}
		}
	}
	if !c.Has("midway") {
		c.pause("hold")
	}
	if c.ctx.Err() != nil || abort {
		err := kc.EndTransaction(ctx, kgo.TryAbort)
		return cmp.Or(ctx.Err(), err)
	}
	outcome = model.Unknown
	c.update(func() {
		for _, m := range messages {
			m.Committing = c.now()
		}
	})
	if err := kc.EndTransaction(ctx, kgo.TryCommit); err != nil {
		if c.losesTransaction(err) && c.calmSince(c.record.From) {
			outcome = model.Refused
		}
		return cmp.Or(ctx.Err(), err)
	}
	outcome = model.Accepted
	if c.Has("fenced") && !c.inDoubtSince(c.record.From) {
		return fmt.Errorf("%w: a fenced producer has committed", errWrong)
	}
	return nil
}

func (w *world) identifyKafka(r *kgo.Record) int {
	return w.identify(r.Value, slices.ContainsFunc(r.Headers, func(h kgo.RecordHeader) bool { return h.Key == attr.Forwarded }))
}

func (w *world) receiveKafka(r *model.Consumer, record *kgo.Record) *model.Delivery {
	if internalKey(record.Key) {
		return new(model.Delivery)
	}
	return w.deliver(r, model.Delivery{
		Message: w.identifyKafka(record), Key: string(record.Key), Place: &model.Place{Partition: int(record.Partition), Offset: record.Offset},
	})
}

// rebalanced lists the errors after which a member of a group joins it again.
var rebalanced = []error{kerr.RebalanceInProgress, kerr.IllegalGeneration, kerr.UnknownMemberID, kerr.StaleMemberEpoch}

// outlives reports whether a consumer carries on after an error that a promotion or the move of its group may have
// caused. It must miss nothing new.
func (c *call) outlives(ctx context.Context, err error) bool {
	if errors.Is(err, kerr.NotCoordinator) && c.groupsMovedSince(c.record.From) {
		c.excuse(model.MovedGroup)
		return true
	}
	expected := classify(err) == model.BeyondEnd && c.inDoubtSince(c.record.From) ||
		errors.Is(err, errNoBroker) && locked(c.world, func() bool { return c.promotedSince(c.record.From) })
	if expected {
		c.excuse(model.LostTail)
	}
	return expected && wait.For(ctx, 100*time.Millisecond)
}

func (w *world) groupsMovedSince(t time.Duration) bool {
	return locked(w, func() bool { return w.history.LeaderLeftDuring(protocol.GroupsTopic, model.Span{From: t, To: w.now()}) })
}

// group returns the name of a consumer group that only one tenant uses, and only for one topic.
func (c *call) group(purpose string) string {
	return c.record.Tenant + "-" + c.topic.Name + "-" + purpose
}

// kafkaConsume runs a member of a group. With the argument second, another member joins 1 s later, with that assignor
// of KIP-848 or with the classic protocol.
func (c *call) kafkaConsume() error {
	if c.Text("second") == "" {
		return c.kafkaMember(c.Text("assignor"))
	}
	second := make(chan error, 1)
	go func() {
		wait.For(c.ctx, time.Second)
		second <- c.kafkaMember(c.Text("second"))
	}()
	return cmp.Or(c.kafkaMember(c.Text("assignor")), <-second)
}

// groupOptions adds the options that select KIP-848, if the assignor is one of its own.
func groupOptions(assignor string, opts ...kgo.Opt) []kgo.Opt {
	switch assignor {
	case "uniform":
		return append(opts, kgo.ServerSideBalancer())
	case "range":
		return append(opts, kgo.ServerSideBalancer(), kgo.Balancers(kgo.RangeBalancer()))
	}
	return opts
}

func (c *call) kafkaMember(assignor string) error {
	group := c.group("consume")
	r := c.newConsumer(model.Subscriber, group)
	defer c.stop(r, false)
	owned := &ownerships{c.world, r, map[int32]*model.Ownership{}}
	return c.withKafka(func(kc *kgo.Client) error {
		ctx, cancel := c.lifetime()
		defer cancel()
		for {
			fetched := kc.PollFetches(ctx)
			var deliveries []*model.Delivery
			fetched.EachRecord(func(record *kgo.Record) { deliveries = append(deliveries, c.receiveKafka(r, record)) })
			err := fetched.Err()
			if len(deliveries) > 0 {
				if c.Has("slow") { // If that outlasts a rebalance, the group removes the member.
					wait.For(ctx, c.Duration("slow"))
				}
				err = cmp.Or(owned.commit(ctx, kc, fetched.Records()), err)
			}
			kc.AllowRebalance()
			for _, d := range deliveries {
				c.committed(d, err)
				c.followUp(d)
			}
			if unless(err, rebalanced...) != nil && !c.outlives(ctx, err) {
				return untilEnd(ctx, err)
			}
			// Just after its removal, franz-go can return further records of a lost partition, and commit them as a new member.
			if c.Has("slow") && len(deliveries) > 0 {
				return nil
			}
		}
	}, groupOptions(assignor, kgo.ConsumerGroup(group), kgo.ConsumeTopics(c.topic.Name), kgo.DisableAutoCommit(), kgo.BlockRebalanceOnPoll(),
		kgo.OnPartitionsAssigned(owned.assigned), kgo.OnPartitionsRevoked(owned.revoked), kgo.OnPartitionsLost(owned.revoked))...)
}

// kafkaCopy publishes a result for each record, in a transaction with the group's offsets.
func (c *call) kafkaCopy() error {
	if c.topic.Tenant != c.record.Tenant {
		return errNothingToDo
	}
	group := c.group("copy")
	defer c.stop(c.newConsumer(model.Processor, group), false)
	assignor := c.Text("assignor")
	if c.Has("classic") {
		assignor = "" // Such a client cannot use KIP-848, and classic members must agree on their assignor.
	}
	opts := groupOptions(assignor, kgo.ConsumerGroup(group), kgo.ConsumeTopics(c.topic.Name),
		kgo.TransactionalID(fmt.Sprint(c.record.App, "-", c.unique())))
	s, err := kgo.NewGroupTransactSession(c.kafkaOptions(c.record.Tenant, opts...)...)
	if err != nil {
		return err
	}
	defer s.Close()
	ctx, cancel := c.lifetime()
	defer cancel()
	for {
		fetched := s.PollRecords(ctx, 5)
		if err := unless(fetched.Err(), rebalanced...); err != nil && !c.outlives(ctx, err) {
			return untilEnd(ctx, err)
		}
		if err := c.copyRecords(s, group, fetched.Records()); err != nil {
			return err
		}
	}
}

func (c *call) copyRecords(s *kgo.GroupTransactSession, group string, records []*kgo.Record) error {
	ctx, cancel := context.WithTimeout(c.app.ctx, patience)
	defer cancel()
	defer closeWhenDone(ctx, s.Close)()
	open, lingers := c.begin(model.Event{Kind: model.Open, Target: c.topic.output()}), 2*transactionTimeout
	defer func() { c.end(open, lingers) }()
	if err := s.Begin(); err != nil {
		return cmp.Or(ctx.Err(), err)
	}
	for _, input := range records {
		r := newResult(model.Result{Topic: c.topic.Name, Group: group, Message: c.identifyKafka(input)})
		if err := produce(ctx, s.Client(), &kgo.Record{Topic: c.topic.output(), Key: r.Key, Value: r.Value})(); err != nil {
			return cmp.Or(ctx.Err(), err)
		}
	}
	if _, err := s.End(ctx, kgo.TryCommit); err != nil {
		return cmp.Or(ctx.Err(), err)
	}
	lingers = 0
	return nil
}

// kafkaRead asks for the end offsets, and then reads up to them.
func (c *call) kafkaRead() error {
	r := c.newConsumer(model.Scan, "")
	err := c.withKafka(func(kc *kgo.Client) error {
		ctx, cancel := c.request()
		defer cancel()
		ends, err := kadm.NewClient(kc).ListCommittedOffsets(ctx, c.topic.Name)
		if err = cmp.Or(err, ends.Error()); err != nil {
			return err
		}
		c.pause("pause")
		open := map[int32]kgo.Offset{}
		ends.Each(func(end kadm.ListedOffset) { open[end.Partition] = kgo.NewOffset().AtStart() })
		kc.AddConsumePartitions(map[string]map[int32]kgo.Offset{c.topic.Name: open})
		return c.readToEnd(ctx, kc, ends, r)
	})
	c.stop(r, err == nil)
	return err
}

// readToEnd cannot see the consumer's position in franz-go. If a partition ends in offsets without records, it therefore
// reads until the brokers have been silent for a while, which proves the end only if nothing holds them up.
func (c *call) readToEnd(ctx context.Context, kc *kgo.Client, ends kadm.ListedOffsets, r *model.Consumer) error {
	remaining := map[int32]int64{}
	ends.Each(func(end kadm.ListedOffset) {
		if end.Offset > 0 {
			remaining[end.Partition] = end.Offset
		}
	})
	for len(remaining) > 0 {
		poll, cancel := context.WithTimeout(ctx, 3*time.Second)
		fetched := kc.PollFetches(poll)
		cancel()
		fetched.EachRecord(func(record *kgo.Record) {
			if record.Offset < remaining[record.Partition] {
				c.receiveKafka(r, record)
			}
			if record.Offset+1 >= remaining[record.Partition] {
				delete(remaining, record.Partition)
			}
		})
		if err := fetched.Err(); errors.Is(err, context.DeadlineExceeded) && ctx.Err() == nil && c.undisturbedSince(r.From) {
			return nil
		} else if err != nil {
			return err
		}
	}
	return nil
}

func (c *call) undisturbedSince(t time.Duration) bool {
	return locked(c.world, func() bool {
		return c.history.Unhindered(c.record, model.Span{From: t, To: c.now()})
	})
}

// kafkaForget deletes a consumer group, or its offsets.
func (c *call) kafkaForget() error {
	return c.withKafka(func(kc *kgo.Client) (err error) {
		ctx, cancel := c.request()
		defer cancel()
		group := c.group("consume")
		e := c.begin(model.Event{Kind: model.Unsubscribed, Target: c.topic.Name, Group: group})
		if c.Has("offsets") {
			var answers kadm.DeleteOffsetsResponses
			answers, err = kadm.NewClient(kc).DeleteOffsets(ctx, group, kadm.TopicsSet{c.topic.Name: {0: {}}})
			err = cmp.Or(err, answers.Error())
		} else {
			_, err = kadm.NewClient(kc).DeleteGroup(ctx, group)
		}
		answers := []error{kerr.GroupIDNotFound, kerr.NonEmptyGroup, kerr.GroupSubscribedToTopic}
		if err == nil {
			c.end(e, 0)
		} else if isAny(err, answers...) && c.calmSince(e.From) {
			c.retract(e)
		}
		return unless(err, answers...)
	})
}
