package backend

import (
	"bytes"
	"cmp"
	"errors"
	"slices"
	"sync"

	"github.com/trunkline/trunkline/internal/clocks"
	"github.com/trunkline/trunkline/internal/engine/access"
	"github.com/trunkline/trunkline/internal/engine/keyindex"
	"github.com/trunkline/trunkline/internal/engine/keyscope"
	"github.com/trunkline/trunkline/internal/engine/topicrules"
	"github.com/trunkline/trunkline/protocol"
	"github.com/trunkline/trunkline/protocol/attr"
	"github.com/trunkline/trunkline/protocol/batch"
	"github.com/trunkline/trunkline/protocol/wire"
)

// inspectBuffers holds the buffers into which batches are decompressed for inspection.
var inspectBuffers = sync.Pool{New: func() any { return new([]byte) }}

// inspect makes every check that needs the records of a batch, and returns the batch to append. If the records have
// lost their publisher's timestamps, sentAt is the first of those.
func (pr *Producer) inspect(h *batch.Header, b []byte, sentAt int64) ([]byte, error) {
	out, err := pr.inspectOnce(h, b, sentAt)
	// The client may just have created the receipt topic or raised the retention, through another broker.
	if _, refused := errors.AsType[*jobError](err); refused {
		pr.p.b.registry.Refresh(pr.p.b.ctx)
		out, err = pr.inspectOnce(h, b, sentAt)
	}
	if _, refused := errors.AsType[*jobError](err); refused && isRefusal(err) && !pr.inTransaction() {
		pr.p.audit("publish", attr.ReceiptTo, err)
	}
	return out, err
}

// inspectOnce decompresses the batch once, and not at all if no check applies.
func (pr *Producer) inspectOnce(h *batch.Header, b []byte, sentAt int64) ([]byte, error) {
	who, topic := pr.p.who.Load(), pr.p.b.topic(pr.tp.Topic) // both can change while a stream is open
	config := &topic.Config
	v := headerVetter{who: who, priorities: who.Priorities, sentAt: sentAt}
	if config.Compacted { // it has no workers, and admission needs no header to know the default
		v.priorities.Default = attr.DefaultPriority
	}
	vetsHeaders := !who.Rights.All() || v.priorities != access.Unrestricted
	// batch.FromKafka has set the time of a Kafka batch. Records that brokers pass on, such as dead letters, keep
	// theirs.
	setsTime := config.LogAppendTime && !h.Kafka && !pr.ofBroker()
	checksRecords := config.Compacted || pr.limit != nil || pr.isConditionalStream()
	v.clocks = clocks.Read(pr.p.b.cfg.Now, pr.p.b.cfg.Steady)
	if passedOn := pr.ofBroker() || pr.p.IsBroker() || pr.imports; !passedOn {
		v.jobs = &jobRules{p: pr.p, retentionMillis: config.RetentionMillis, compacted: config.Compacted}
	}
	mayHaveJobs := v.jobs != nil && (h.Compression != batch.None || h.Kafka || bytes.Contains(b, []byte(attr.Prefix)))
	vetsHeaders = vetsHeaders || mayHaveJobs || v.clocks.Offset() != 0
	if !checksRecords && !vetsHeaders && !setsTime {
		return b, nil
	}
	pr.p.b.inspectSlots <- struct{}{}
	defer func() { <-pr.p.b.inspectSlots }()
	buf := inspectBuffers.Get().(*[]byte)
	defer inspectBuffers.Put(buf)
	if h.Compression != batch.None || h.Kafka {
		*buf = slices.Grow(*buf, int(min(h.Unpacked(b), protocol.MaxBatchBytesLimit)))
	}
	it, err := batch.Records(b, batch.ReadOptions{Checked: true, Buffer: *buf})
	if err != nil {
		return nil, err
	}
	if checksRecords {
		if err := pr.checkRecords(it, &topic); err != nil {
			// If the topic was deleted under the stream, its rules are unknown.
			if topic.ID == 0 && !pr.inTransaction() {
				return nil, errNoSuchTopic
			}
			if isRefusal(err) && !pr.inTransaction() { // it travels in an ack, so the grant does not see it
				pr.p.audit("publish", pr.p.describeTopicID(pr.tp.Topic, ""), err)
			}
			return nil, err
		}
	}
	it.Rewind()
	var now int64
	if setsTime {
		now = v.clocks.Wall
	}
	switch {
	case vetsHeaders:
		return pr.vetHeaders(v, it, b, now)
	case setsTime:
		return rewriteRecords(it, b, pr.MaxBatchBytes(), now, nil)
	}
	return b, nil
}

// isConditionalStream reports whether the client relies on the conditions of its records. A transaction is
// conditional whatever its topic is, so it does not count.
func (pr *Producer) isConditionalStream() bool { return pr.conditional && !pr.inTransaction() }

// inTransaction reports whether the producer only validates a part of a native transaction, and so has no replica.
func (pr *Producer) inTransaction() bool { return pr.part == nil }

// rewriteRecords builds the batch b again from its iterator, which is at the first record. A timestamp other than 0
// replaces those of all records, and vetter, unless it is nil, changes their headers. If nothing changes, it returns b.
func rewriteRecords(it *batch.Iterator, b []byte, maxBytes int, timestamp int64, vetter *headerVetter) ([]byte, error) {
	h := it.Header()
	out := batch.NewBuilder(h.Compression)
	for r, ok := it.Next(); ok; r, ok = it.Next() {
		if vetter != nil {
			if err := vetter.record(&r, int32(it.Offset()-h.BaseOffset)); err != nil {
				return nil, err
			}
		}
		r.Timestamp = cmp.Or(timestamp, r.Timestamp)
		if err := out.Add(r); err != nil {
			return nil, err
		}
	}
	if it.Err() != nil || timestamp == 0 && !vetter.changed {
		return b, it.Err()
	}
	if out.Size() > maxBytes && !h.Kafka { // what was added compresses well
		out.Pack(batch.Zstd)
	}
	rewritten, err := out.Build(nil, h.Producer, h.ProducerEpoch, h.BaseSequence)
	if err == nil && h.Kafka { // the format decides by which rules the partition judges the sequence
		return batch.ReplaceKafkaRecords(b, rewritten) // its size has been checked as it was sent
	}
	if err == nil {
		_, err = batch.Check(rewritten, maxBytes)
	}
	return rewritten, err
}

// compacts reports whether a replica has a key index that takes its batches.
func compacts(part Partition) (active bool) {
	return part.Compacted() && part.ViewKeys(func(v *keyindex.View) error {
		active = v.Mode != keyindex.Paused
		return nil
	}) == nil && active
}

// checkRecords refuses a batch if the client may not publish one of its records, or a compacted topic cannot take one.
// The state machine would refuse a malformed one too, but only after replicating it, and without naming the rule.
func (pr *Producer) checkRecords(it *batch.Iterator, topic *wire.TopicInfo) (err error) {
	config := &topic.Config
	var scope *keyscope.Scope
	if pr.limit != nil {
		if scope, err = pr.limit.check(); err != nil {
			return err
		}
	}
	checksPlacement := checksPlacement(topic, it.Header().Kafka)
	ownLeases := map[protocol.LeaseID]bool{}
	for r, ok := it.Next(); ok; r, ok = it.Next() {
		if scope != nil {
			if err := scope.CheckRecord(&r); err != nil {
				return err
			}
		}
		if !config.Compacted {
			if o, _ := attr.ParseKeyOptions(r.Headers); pr.isConditionalStream() && o.MayBeRejected() {
				return protocol.Errorf(protocol.CodeInvalidRequest, "the topic is not compacted, so it cannot check conditions or leases")
			}
			continue
		}
		if config.LogCompaction { // as in Kafka, a key may have any length
			r.Key = r.Key[:min(len(r.Key), protocol.MaxKeyBytes)]
		}
		w, err := keyindex.NewWrite(r)
		usesLease := w.Lease != 0 || w.ReleaseLease != 0
		if err == nil && usesLease && pr.inTransaction() {
			err = protocol.Errorf(protocol.CodeInvalidRequest, "the record with the key %.64q has a lease, which a transaction cannot use", r.Key)
		}
		if err == nil && w.MayBeRejected() {
			err = topicrules.CheckConditions(topic.Name, config)
		}
		if err == nil && checksPlacement {
			err = pr.checkPlacement(topic, &r)
		}
		if err == nil && scope != nil {
			err = pr.checkLeases(&w, ownLeases)
		}
		if err != nil {
			return err
		}
		if w.MayBeRejected() && !pr.conditional {
			return protocol.Errorf(protocol.CodeInvalidRequest, "the record with the key %.64q has a condition or a lease, "+
				"but its stream was not opened as conditional, so the client would not notice a rejection", r.Key)
		}
	}
	return it.Err()
}
