package client

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/trunkline/trunkline/client/internal/cluster"
	"github.com/trunkline/trunkline/client/internal/outbox"
	"github.com/trunkline/trunkline/protocol"
	"github.com/trunkline/trunkline/protocol/attr"
	"github.com/trunkline/trunkline/protocol/batch"
	"github.com/trunkline/trunkline/protocol/wire"
)

// Producer publishes to one topic. It is safe for concurrent use by multiple goroutines. Records that one goroutine
// publishes to one partition keep their order, whatever their priorities. Among callers that are blocked, the most
// urgent record goes first.
type Producer struct {
	// A Producer only validates a record and chooses its partition. Queues, sequences and streams belong to the
	// partitionProducers, so that a partition without a leader holds up no other. The path of a record reads atomics
	// instead of taking mu, which is locked before any partitionProducer.mu.

	c          *Client
	topic      string
	topicID    protocol.TopicID
	compacted  bool
	longKeys   bool // the topic has log compaction, which does not limit their length
	cfg        producerConfig
	id         protocol.ProducerID
	epoch      protocol.ProducerEpoch
	byKey      keyPartitioner
	sticky     stickyPartitioner
	unreported unreportedErrors
	traffic    cluster.Traffic
	buffer     producerBuffer

	receiptTopics sync.Map    // has the names of those that were found
	dropped       atomic.Bool // see Client.dropProducer; set under Client.mu

	ctx    context.Context // ends when the producer is closed or fenced
	cancel context.CancelCauseFunc
	wg     sync.WaitGroup

	closing    atomic.Bool
	classes    atomic.Uint32                        // a bit for each class that has been published
	denial     atomic.Pointer[publishDenial]        // nil unless an anonymous producer may not publish
	partitions atomic.Pointer[[]*partitionProducer] // index is the partition; replaced as a whole under mu
	// count is how many partitions the topic has. It is below len(partitions) if a recovery has removed some.
	count atomic.Int32

	mu     sync.Mutex    // guards the following, and the start of partitionProducers
	closed chan struct{} // not nil once Close has begun; closed when it is done
}

// Producer opens a producer. With [WithProducerName], it takes over the name: the previous producer's next publish
// fails with [ErrFenced], and each partition's sequence continues where it left off. In that case the call waits for
// the leader of every partition.
//
// The producer is bound to the topic that exists now. If the topic is deleted, the producer fails with
// [ErrTopicNotFound], even if the name is reused.
//
// On a compacted topic, every record needs a key of at most [protocol.MaxKeyBytes], and a nil value deletes the key. If
// the broker refuses a record there, because the partition is full or the key is forbidden, the other records of an
// anonymous producer are not affected, unless they were in flight during a failover. An anonymous producer also
// withdraws a record there whose outcome it reports as [Unknown], as [Bucket.Put] describes, instead of retrying it.
// Meanwhile, the client's other producers wait with that key as they do for a full buffer.
func (c *Client) Producer(ctx context.Context, topic string, opts ...ProducerOption) (*Producer, error) {
	cfg := producerConfig{
		linger: defaultLinger, batchBytes: 256 << 10, maxInFlight: 16, maxAlone: protocol.MaxInFlightBatches, bufferBytes: 32 << 20,
		compression: AutoCompression, paced: true,
	}
	for _, o := range opts {
		o(&cfg)
	}
	limits := c.cluster.Limits()
	if err := cfg.validate(limits.MaxBatchBytes, limits.MaxInFlightBatches); err != nil {
		return nil, fmt.Errorf("trunkline: producer: %w", err)
	}
	find := c.cluster.CurrentTopic
	if cfg.confirmed {
		find = c.cluster.Topic
	}
	t, err := find(ctx, topic)
	if err != nil {
		return nil, fmt.Errorf("trunkline: producer: %w", c.explainNotFound(ctx, err, protocol.RolePublish, topic, ""))
	}
	defer c.cluster.Release(topic)
	p := &Producer{c: c, topic: topic, topicID: t.ID, compacted: t.Config.Compacted, longKeys: t.Config.LogCompaction, cfg: cfg, id: randomID()}
	p.byKey, err = keyPartitionerOf(t)
	if err != nil && cfg.partitioner == nil {
		return nil, fmt.Errorf("trunkline: producer: %w", err)
	}
	p.sticky.at = rand.IntN(max(1, len(t.Partitions))) // this spreads producers that publish one record each
	if cfg.name != "" {
		req := &wire.Request{InitProducer: &wire.InitProducer{Name: cfg.name}}
		resp, _, err := c.cluster.Do(ctx, req)
		if err != nil {
			return nil, fmt.Errorf("trunkline: producer %q: %w", cfg.name, c.closedOr(err))
		}
		if resp.InitProducer == nil {
			return nil, fmt.Errorf("trunkline: producer %q: broker sent no identity", cfg.name)
		}
		p.id, p.epoch = resp.InitProducer.Producer, resp.InitProducer.Epoch
	}
	p.ctx, p.cancel = context.WithCancelCause(context.Background())
	p.mu.Lock()
	p.resize(len(t.Partitions))
	p.mu.Unlock()
	registered := make(chan struct{})
	defer close(registered)
	p.wg.Go(func() { p.watchTopic(registered) })
	if !c.register(p, topic) { // From here on, the client may close the producer.
		p.cancel(ErrClosed)
		p.wg.Wait()
		return nil, ErrClosed
	}
	if cfg.name != "" {
		if err := p.openAll(ctx); err != nil {
			expired, stop := context.WithCancel(context.Background())
			stop()
			_ = p.Close(expired)
			return nil, fmt.Errorf("trunkline: producer %q: %w", cfg.name, err)
		}
	}
	return p, nil
}

// randomID draws the identity of an anonymous producer.
func randomID() protocol.ProducerID {
	return protocol.ProducerID(rand.Uint64()) &^ protocol.NamedProducerBit
}

// resize makes the producer choose among n partitions. A named producer opens new ones immediately, so that its
// predecessor is fenced everywhere; an anonymous one opens them on first use. Called with mu held.
func (p *Producer) resize(n int) {
	count := p.Partitions()
	if n == count {
		return
	}
	if n < count && p.cfg.name != "" { // Its application must resume from the sequences that are left.
		p.cancel(protocol.Errorf(protocol.CodeTopicNotFound, "a recovery has removed partition %d; reopen the producer", n))
		return
	}
	var parts []*partitionProducer
	if old := p.partitions.Load(); old != nil {
		parts = slices.Clone(*old)
	}
	for i := count; i < n; i++ {
		switch {
		case i == len(parts):
			parts = append(parts, newPartitionProducer(p, protocol.Partition(i)))
		case errors.Is(parts[i].reason(), ErrTopicNotFound): // A recovery had removed the partition.
			parts[i] = newPartitionProducer(p, protocol.Partition(i))
		}
		if p.cfg.name != "" {
			p.start(parts[i])
		}
	}
	p.partitions.Store(&parts)
	p.count.Store(int32(n))
}

// start runs a partition producer unless it is already running. Called with mu held.
func (p *Producer) start(pp *partitionProducer) bool {
	if pp.running.Load() {
		return true
	}
	if p.closed != nil {
		return false
	}
	pp.running.Store(true)
	p.wg.Go(func() { pp.run(p.ctx) })
	return true
}

// openAll waits until every partition's leader has accepted the producer.
func (p *Producer) openAll(ctx context.Context) error {
	for _, pp := range *p.partitions.Load() {
		select {
		case <-pp.opened:
		case <-pp.ended:
			return pp.reason()
		case <-ctx.Done():
			pp.mu.Lock()
			defer pp.mu.Unlock()
			return fmt.Errorf("open partition %d: %w", pp.partition, pp.withCause(contextErr(ctx)))
		}
	}
	return nil
}

// watchTopic follows the number of partitions, and closes a producer that the client keeps once its topic is gone. Each
// partition producer detects a deleted topic itself, once it has started.
func (p *Producer) watchTopic(registered <-chan struct{}) {
	defer p.c.cluster.KeepStandby()() // a producer is protected before its first record opens a stream
	for {
		_, changed := p.c.cluster.Image()
		if !p.refreshPartitions() && p.cfg.keptByClient {
			go func() { // Close waits for watchTopic.
				<-registered
				p.c.dropProducer(p.ctx, p.topic, p)
			}()
			return
		}
		select {
		case <-changed:
		case <-p.ctx.Done():
			return
		}
	}
}

// refreshPartitions adopts the partition count of the current metadata, and reports whether that still has the topic.
func (p *Producer) refreshPartitions() (exists bool) {
	p.mu.Lock() // An older image must not overtake a newer one.
	defer p.mu.Unlock()
	image, _ := p.c.cluster.Image()
	t, ok := image.TopicByID(p.topicID)
	if ok {
		p.resize(len(t.Partitions))
	}
	return ok
}

// fenced stops all partition producers.
func (p *Producer) fenced(err error) { p.cancel(err) }

// failure returns the error for the records of a partition producer that has stopped. If an anonymous producer lacked
// permission, checkDenied restarts that partition later.
func (p *Producer) failure(pp *partitionProducer, err error) error {
	if cause := context.Cause(p.ctx); cause != nil {
		return cause
	}
	err = p.c.closedOr(err)
	switch {
	case !errors.Is(err, ErrForbidden):
	case p.cfg.name == "":
		p.denial.Store(&publishDenial{err, time.Now().Add(denialTTL)})
	case pp.isOpened():
		return fmt.Errorf("%w: %w", ErrPoisoned, err)
	}
	return err
}

// Publish publishes one record and waits for the result. It retries transient failures with the same sequence number
// until ctx is done. Any error is a [*PublishError]. If its outcome is [NotAppended], the record is not in the log and
// never will be. If it is [Unknown], the record may be in the log or may be appended later, because it has a sequence
// number and the producer keeps retrying (see [WithDeliveryTimeout]).
func (p *Producer) Publish(ctx context.Context, r Record) (Receipt, error) {
	told := p.c.hooks.publishing(ctx, p.topic, &r, false)
	receipt, err := p.publish(ctx, r)
	if err != nil {
		p.c.hooks.failed(p.topic, err)
	}
	if told != nil {
		told(receipt, err)
	}
	return receipt, err
}

func (p *Producer) publish(ctx context.Context, r Record) (Receipt, error) {
	rec := &pendingRecord{ready: make(chan struct{})}
	pp, err := p.enqueue(ctx, r, rec)
	if err != nil {
		return Receipt{}, err
	}
	select {
	case <-rec.ready:
	case <-ctx.Done():
		pp.cancel(&rec.item, contextErr(ctx))
		<-rec.ready // closed by cancel, or by a result that came first
	}
	return pp.receipt(&rec.item)
}

// Send queues a record and returns without waiting for the result. It blocks, until ctx is done, while the buffer is
// full or the record's class is held back (see [WithOverloadPolicy]). If it fails, the error is a [*PublishError],
// nothing was queued, and done is not called.
//
// Once Send has returned nil, ctx no longer matters: the producer retries the record until it is closed, or until the
// limit of [WithDeliveryTimeout]. It then calls done exactly once with the result. If done is nil, a failure is logged,
// and the next Flush or Close returns it.
//
// A partition's results are reported one at a time, in the order of the calls to Send. The callback runs on the
// producer's goroutines and must not block. In particular, it must not call Publish, Flush or Close. It may call Send,
// which may exceed a full buffer by half, and blocks beyond that.
func (p *Producer) Send(ctx context.Context, r Record, done func(Receipt, error)) error {
	return p.send(ctx, r, nil, done)
}

// Check returns the error with which Send would refuse a record because of its size, key, partition or attributes. It
// sends nothing and calls no hooks, so a program can validate all its records before it publishes the first.
func (p *Producer) Check(ctx context.Context, r Record) error {
	encoded, err := encodeRecord(&r, p.c.wall)
	if err == nil && r.Partition != nil {
		_, err = p.choose(r, p.Partitions())
	}
	if err != nil {
		return err
	}
	it := outbox.Item{Record: encoded, Size: batch.EncodedSize(&encoded)}
	return cmp.Or(p.checkDelay(ctx, &r), p.admit(ctx, &it, p.cfg.headroom))
}

// sendWithin is Send for a caller that waits for the result. The record fails as soon as ctx is done, as with Publish.
func (p *Producer) sendWithin(ctx context.Context, r Record, done func(Receipt, error)) error {
	return p.send(ctx, r, ctx.Done(), done)
}

// send queues a record. cancel is nil or the Done channel of ctx.
func (p *Producer) send(ctx context.Context, r Record, cancel <-chan struct{}, done func(Receipt, error)) error {
	c := pendingRecordPool.Get().(*pendingRecord)
	c.item.Cancel = cancel
	c.done, c.hookDone = done, p.c.hooks.publishing(ctx, p.topic, &r, true)
	_, err := p.enqueue(ctx, r, c)
	if err != nil {
		p.c.hooks.failed(p.topic, err)
		if c.hookDone != nil {
			c.hookDone(Receipt{}, err)
		}
		c.recycle()
	}
	return err
}

// enqueue passes a record to its partition producer. Only hooks and custom partitioners see the record by address, and
// they get copies, so it otherwise stays off the heap. On success, the partition producer owns rec for Send.
func (p *Producer) enqueue(ctx context.Context, r Record, rec *pendingRecord) (*partitionProducer, error) {
	r.ownBytes()
	if p.c.hooks.record != nil {
		rec.record = new(r)
		p.c.hooks.recordSend(ctx, p.topic, rec.record)
		r = *rec.record
	}
	if err := p.checkDenied(); err != nil {
		return nil, p.reject(rec, 0, err)
	}
	count := p.Partitions() // The list is stored before the count, so it is long enough.
	parts := (*p.partitions.Load())[:count]
	if r.Partition != nil && int64(*r.Partition) >= int64(count) {
		p.refreshPartitions() // the partition may just have been added
		parts = *p.partitions.Load()
	}
	rec.class = p.classify(&r)
	sheds := p.cfg.overloadPolicy == OverloadFail
	n, err := p.choose(r, len(parts))
	if err == nil && sheds {
		n, err = p.shed(ctx, parts, n, &r, rec.class)
	}
	if err != nil {
		return nil, p.reject(rec, n, err)
	}
	encoded, err := p.c.encode(&r)
	if err == nil {
		err = p.checkDelay(ctx, &r)
	}
	if err != nil {
		return nil, p.reject(rec, n, err)
	}
	it := &rec.item
	rec.setRecord(encoded)
	err = p.admit(ctx, it, p.cfg.headroom)
	if err == nil && p.compacted {
		err = p.awaitAbandoned(ctx, encoded.Key)
	}
	if err != nil {
		return nil, p.reject(rec, n, err)
	}
	c := rec.claim()
	c.admitted = sheds || it.Size <= p.cfg.controlBytes
	pp, err := p.reserve(ctx, parts, n, c, p.isUnkeyed(&r))
	if err != nil {
		return nil, p.reportRejected(rec, err)
	}
	if !pp.running.Load() {
		p.mu.Lock()
		ok := p.start(pp)
		p.mu.Unlock()
		if !ok {
			return nil, p.reject(rec, n, p.closedErr())
		}
	}
	if err := pp.add(ctx, it); err != nil {
		return nil, p.reportRejected(rec, err)
	}
	return pp, nil
}

// reject reports a record that was not queued, and returns its *PublishError.
func (p *Producer) reject(rec *pendingRecord, n int, err error) error {
	return p.reportRejected(rec, &PublishError{
		Outcome: NotAppended, Topic: p.topic, Partition: protocol.Partition(max(n, 0)), Err: err,
	})
}

// reportRejected tells the hooks of a record that was not queued.
func (p *Producer) reportRejected(rec *pendingRecord, err error) error {
	p.c.hooks.recordDone(p.topic, rec.record, Receipt{}, err)
	return err
}

// admit refuses what cannot be published. The record may exceed the cluster's limit by headroom bytes.
func (p *Producer) admit(ctx context.Context, it *outbox.Item, headroom int) error {
	if p.closing.Load() {
		return p.closedErr()
	}
	if ctx.Err() != nil {
		return contextErr(ctx)
	}
	limits := p.c.cluster.Limits()
	if p.cfg.imports {
		limits.MaxRecordBytes, limits.MaxBatchBytes = protocol.MaxBatchBytesLimit, protocol.MaxBatchBytesLimit
	}
	size, limit := it.Size, min(limits.MaxRecordBytes+headroom, limits.MaxBatchBytes-batch.HeaderSize)
	if p.cfg.freeKeyOptions {
		size, limit = sizeAgainstLimit(it.Record, limits)
	}
	if size > limit {
		return protocol.Errorf(protocol.CodeRecordTooLarge,
			"record of %d bytes exceeds the cluster's limit of %d", size, limit)
	}
	if n := len(it.Record.Headers); n > protocol.MaxRecordHeaders {
		return protocol.Errorf(protocol.CodeInvalidRequest, "record with %d headers, at most %d are allowed",
			n, protocol.MaxRecordHeaders)
	}
	switch {
	case p.compacted:
		return admitKeyed(it, p.longKeys)
	case p.cfg.imports: // Brokers hide only whole batches from exclusive subscriptions.
		it.Alone = attr.IsResent(it.Record.Headers)
		return nil
	case len(it.Record.Headers) == 0:
		return nil
	}
	// The broker checks the same, but would refuse the other records of the batch too.
	if err := attr.Validate(it.Record.Headers); err != nil {
		return err
	}
	return p.checkReceiptTopic(ctx, attr.Parse(it.Record.Headers).ReceiptTo)
}

// checkReceiptTopic looks up a receipt topic when the producer first uses it. It leaves all other doubts to the broker.
func (p *Producer) checkReceiptTopic(ctx context.Context, name string) error {
	if _, known := p.receiptTopics.Load(name); known || name == "" {
		return nil
	}
	_, err := p.c.cluster.Topic(ctx, name)
	if errors.Is(err, ErrTopicNotFound) {
		return protocol.Errorf(protocol.CodeInvalidRequest, "the topic %q for the record's receipt does not exist, "+
			"or the client needs the role publish on it", name)
	}
	if err == nil {
		p.c.cluster.Release(name)
		p.receiptTopics.Store(name, nil)
	}
	return nil
}

// admitKeyed refuses a record that a compacted topic cannot take, and marks one that may be rejected, because a
// rejection applies to its whole batch.
func admitKeyed(it *outbox.Item, longKeys bool) error {
	switch key := it.Record.Key; {
	case key == nil:
		return protocol.Errorf(protocol.CodeInvalidRequest, "the topic is compacted, so every record needs a key")
	case len(key) > protocol.MaxKeyBytes && !longKeys:
		return protocol.Errorf(protocol.CodeInvalidRequest,
			"the key has %d bytes, but a compacted topic allows at most %d", len(key), protocol.MaxKeyBytes)
	case it.Size > batch.MaxSparseRecordBytes:
		return protocol.Errorf(protocol.CodeRecordTooLarge,
			"the record has %d bytes, but a compacted topic allows at most %d", it.Size, batch.MaxSparseRecordBytes)
	}
	o, err := attr.ParseKeyOptions(it.Record.Headers)
	it.Alone = o.MayBeRejected()
	return err
}

// checkDelay applies [checkDelay] to a record.
func (p *Producer) checkDelay(ctx context.Context, r *Record) error {
	delay := r.DeliverAfter
	if delay == 0 && !r.DeliverAt.IsZero() {
		delay = r.DeliverAt.Sub(p.c.wall())
	}
	if delay <= 0 {
		return nil
	}
	image, _ := p.c.cluster.Image()
	t, ok := image.TopicByID(p.topicID)
	if !ok {
		return nil
	}
	return checkDelay(t, delay)
}

// checkDelay refuses a record that retention may remove before it is due.
func checkDelay(t *wire.TopicInfo, delay time.Duration) error {
	return attr.CheckDelay(delay.Milliseconds(), t.Config.RetentionMillis)
}

// isUnkeyed reports whether a record may go to any partition.
func (p *Producer) isUnkeyed(r *Record) bool {
	return r.Partition == nil && r.Key == nil && p.cfg.partitioner == nil
}

// choose returns the partition of a record.
func (p *Producer) choose(r Record, n int) (int, error) {
	switch {
	case n == 0:
		return -1, errors.New("the topic has no partitions")
	case r.Partition != nil:
		if int64(*r.Partition) >= int64(n) {
			return -1, protocol.Errorf(protocol.CodePartitionUnknown,
				"partition %d does not exist: the topic has %d", *r.Partition, n)
		}
		return int(*r.Partition), nil
	case p.cfg.partitioner != nil:
		i := p.cfg.partitioner(new(r), n)
		if i < 0 || i >= n {
			return -1, protocol.Errorf(protocol.CodePartitionUnknown,
				"partitioner chose %d of %d partitions", i, n)
		}
		return i, nil
	case r.Key != nil:
		return p.byKey(r.Key, n), nil
	}
	return p.sticky.next(len(r.Value), n), nil
}

// Flush sends lingering records immediately and waits until every record passed to Send or Publish before the call has
// its result reported and is no longer in flight. Results go to their own callers. Flush returns an error for failed
// records that were sent without a callback, and reports each such failure once.
func (p *Producer) Flush(ctx context.Context) error {
	parts := *p.partitions.Load()
	waits := make([]<-chan struct{}, 0, len(parts))
	for _, pp := range parts {
		waits = append(waits, pp.flush())
	}
	for i, w := range waits {
		select {
		case <-w:
		case <-ctx.Done():
			pp := parts[i]
			pp.mu.Lock()
			defer pp.mu.Unlock()
			return fmt.Errorf("trunkline: flush %s/%d: %w", p.topic, pp.partition, pp.withCause(contextErr(ctx)))
		}
	}
	return p.unreported.take()
}

// Close rejects new records, flushes, and closes the producer. It waits for the flush until ctx is done, but allows at
// least one second, and returns the flush's error. Any remaining records fail with [ErrClosed], with the outcome
// [NotAppended] if they were never sent and [Unknown] otherwise. All results have been reported when Close returns.
//
// Close must not be called from a Send callback. A concurrent call waits for the first one, and aborts its flush when
// its own ctx is done.
func (p *Producer) Close(ctx context.Context) error {
	ctx, cancel := closeContext(ctx)
	defer cancel()
	p.mu.Lock()
	first := p.closed == nil
	if first {
		p.closed = make(chan struct{})
		p.closing.Store(true)
	}
	closed := p.closed
	p.mu.Unlock()
	if !first {
		return awaitClosed(ctx, closed, p.cancel)
	}
	defer close(closed)
	err := p.Flush(ctx)
	if err == nil && errors.Is(context.Cause(p.ctx), ErrClosed) { // another Close aborted the flush
		err = fmt.Errorf("trunkline: flush: %w", ErrClosed)
	}
	if ctx.Err() != nil { // the remaining records say why Close did not wait for them
		p.cancel(fmt.Errorf("%w: %w", ErrClosed, context.Cause(ctx)))
	}
	p.cancel(ErrClosed)
	p.wg.Wait()
	for _, pp := range *p.partitions.Load() {
		pp.kill(ErrClosed) // those that never ran
	}
	p.c.unregister(p)
	return errors.Join(err, p.unreported.take())
}

// NextSequence returns the sequence number of the next record on a partition. This is the number of records that the
// producer and any predecessors with the same name have published there. An anonymous producer counts from when it was
// opened.
func (p *Producer) NextSequence(partition protocol.Partition) protocol.Sequence {
	parts := *p.partitions.Load()
	if int64(partition) >= int64(len(parts)) {
		return 0
	}
	return parts[partition].nextSequence()
}

// ID returns the identity that the producer's records carry. An anonymous producer may use a different one on a
// partition that has expired its state.
func (p *Producer) ID() (protocol.ProducerID, protocol.ProducerEpoch) { return p.id, p.epoch }

// Partitions returns the topic's partition count as currently known to the producer.
func (p *Producer) Partitions() int { return int(p.count.Load()) }

// unreportedErrors counts the failures of records sent without a callback, until Flush or Close reports them.
type unreportedErrors struct {
	mu       sync.Mutex
	n        int
	first    error // a *PublishError
	loggedAt time.Time
}

// failureWarningInterval is how often a producer logs such failures at most. A program may never call Flush.
const failureWarningInterval = time.Minute

// add counts a failure, and returns the count and whether to log it.
func (u *unreportedErrors) add(err error) (n int, log bool) {
	u.mu.Lock()
	defer u.mu.Unlock()
	u.n++
	if u.n == 1 {
		u.first = err
	}
	log = u.n == 1 || time.Since(u.loggedAt) >= failureWarningInterval
	if log {
		u.loggedAt = time.Now()
	}
	return u.n, log
}

// take returns an error for the failures that have not been reported yet, or nil.
func (u *unreportedErrors) take() error {
	u.mu.Lock()
	defer u.mu.Unlock()
	if u.n == 0 {
		return nil
	}
	err := fmt.Errorf("trunkline: %d records sent without a callback have failed; first error: %w", u.n, u.first)
	u.n, u.first = 0, nil
	return err
}

// failed notes the failure of a record whose sender did not ask for its result.
func (p *Producer) failed(partition protocol.Partition, err error) {
	if n, log := p.unreported.add(err); log {
		p.c.log.Warn("records sent without a callback are failing", "topic", p.topic, "partition", partition, "failed", n, "error", err)
	}
}

// PublishResult is the result for one record: either a receipt or a [*PublishError].
type PublishResult struct {
	Receipt
	Err error
}

// PublishResults holds the results for several records, in the same order as the records.
type PublishResults []PublishResult

// FirstErr returns the error of the first record that failed, or nil if all succeeded.
func (r PublishResults) FirstErr() error {
	for i := range r {
		if r[i].Err != nil {
			return r[i].Err
		}
	}
	return nil
}

// PublishAll publishes records, as many at a time as fit in the buffer, and waits for all results until ctx is
// done. Some records may fail while others are committed.
func (p *Producer) PublishAll(ctx context.Context, records ...Record) PublishResults {
	results := make(PublishResults, len(records))
	var wg sync.WaitGroup
	wg.Add(len(records))
	for i := range records {
		done := func(r Receipt, err error) {
			results[i] = PublishResult{r, err}
			wg.Done()
		}
		if err := p.sendWithin(ctx, records[i], done); err != nil {
			done(Receipt{}, err)
		}
	}
	for _, pp := range *p.partitions.Load() {
		pp.skipLinger()
	}
	wg.Wait()
	return results
}
