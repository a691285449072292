package queue

import (
	"cmp"
	"errors"
	"slices"
	"strconv"

	"github.com/trunkline/trunkline/internal/engine/state"
	"github.com/trunkline/trunkline/protocol"
	"github.com/trunkline/trunkline/protocol/attr"
	"github.com/trunkline/trunkline/protocol/batch"
)

// buildBatch encodes the outputs of the first n entries: as many as fit in most bytes, but at least one. An oversized
// batch must never be put in flight, because it would be refused for ever and block all other outputs.
func (q *queue) buildBatch(by producer, f *state.OutboxBatch, of []outboxEntry, most int) (raw []byte, n int, err error) {
	b := batch.NewBuilder(batch.None)
	log := batchReader{cache: &q.cache}
	if err := q.recallFailures(of); err != nil {
		return nil, 0, err
	}
	for ; n < len(of); n++ {
		r, err := q.buildRecord(&log, f.Kind, &of[n])
		if err != nil {
			return nil, 0, err
		}
		r.Headers = r.Headers[max(0, len(r.Headers)-protocol.MaxRecordHeaders):] // the publisher's are first
		r.Headers = limitPriority(r.Headers, q.mostUrgent(f.Kind, of[n].reason))
		size := b.Size() + batch.EncodedSize(&r)
		if n == 0 && size > q.m.cfg.MaxBatchBytes {
			raw, err := q.buildOversizedBatch(by, f, of[0].offset, r)
			return raw, 1, err
		}
		if n > 0 && size > most {
			break
		}
		if err := b.Add(r); err != nil {
			return nil, 0, err
		}
	}
	raw, err = b.Build(nil, by.id, by.epoch, f.Sequence)
	return raw, n, err
}

// buildOversizedBatch encodes one record that exceeds the batch limit. It compresses the record and, if that is not
// enough, truncates it.
func (q *queue) buildOversizedBatch(by producer, f *state.OutboxBatch, o protocol.Offset, whole batch.Record) ([]byte, error) {
	for n, r := range truncations(f.Kind, whole) {
		b := batch.NewBuilder(batch.Zstd)
		if b.Add(r) != nil { // no batch is that large
			continue
		}
		raw, err := b.Build(nil, by.id, by.epoch, f.Sequence)
		if err != nil {
			return nil, err
		}
		if len(raw) > q.m.cfg.MaxBatchBytes {
			continue
		}
		if n > 0 && f.Kind != state.Forward {
			q.m.cfg.Log.Warn("dead letter or receipt too large; sending it without parts of its message", "partition", q.tp, "offset", o,
				"subscription", q.s.key.name)
		}
		return raw, nil
	}
	return nil, protocol.Errorf(protocol.CodeBatchTooLarge, "the message at offset %d does not fit a batch of %d bytes: raise limits.max_batch", o,
		q.m.cfg.MaxBatchBytes)
}

// truncations returns a record followed by ever smaller substitutes. A dead letter or receipt can be truncated because
// it points to the original message. A forward does not, so it can lose only the headers that it has gained.
func truncations(kind state.Outputs, whole batch.Record) []batch.Record {
	less := whole
	if kind == state.Forward {
		less.Headers = whole.Headers[:len(whole.Headers)-1]
		least := less
		least.Headers = slices.DeleteFunc(slices.Clone(less.Headers), func(h batch.HeaderField) bool { return h.Key == attr.FirstID })
		return []batch.Record{whole, less, least}
	}
	if kind == state.DeadLetter {
		less.Headers = append(slices.Clip(whole.Headers), batch.HeaderField{Key: attr.Kind, Value: []byte(attr.KindTruncated)})
		less.Headers = less.Headers[max(0, len(less.Headers)-protocol.MaxRecordHeaders):]
	}
	less.Value = nil
	least := batch.Record{Timestamp: whole.Timestamp}
	for n, h := range slices.Backward(less.Headers) {
		if h.Key == attr.OriginTopic { // the first that buildRecord added
			least.Headers = less.Headers[n:]
			break
		}
	}
	return []batch.Record{whole, less, least}
}

// errRemoved means that an output can no longer be built.
var errRemoved = errors.New("retention has removed the message")

// buildRecord builds one output. For an unreadable message it records only the position.
func (q *queue) buildRecord(log *batchReader, kind state.Outputs, e *outboxEntry) (r batch.Record, err error) {
	if start, _ := q.p.Bounds(); e.offset < start {
		return r, errRemoved
	}
	p, err := log.get(e.offset)
	if err != nil {
		return r, err
	}
	found := p != nil && p.record(e.offset) != nil
	if found {
		r = *p.record(e.offset)
	}
	if kind == state.Forward {
		r.Headers = q.forwardHeaders(r.Headers, e)
		return r, nil
	}
	own, id := attr.WithFirstID(r.Headers, attr.Position{Topic: q.tp.Topic, Partition: q.tp.Partition, Offset: e.offset})
	endedAt := cmp.Or(e.EndedAt, q.m.cfg.Now().UnixMilli()) // the previous level does not store it
	outcome := q.outcomeHeaders(e, id, endedAt)
	switch {
	case kind == state.Receipt:
		r.Headers = slices.Concat(attr.OfPublisher(own), outcome,
			[]batch.HeaderField{header(attr.PublishedAt, r.Timestamp), {Key: attr.Kind, Value: []byte(attr.KindReceipt)}})
		r.Value, r.Timestamp = nil, endedAt
	case !found:
		r.Headers = append(outcome, batch.HeaderField{Key: attr.Kind, Value: []byte(attr.KindTruncated)})
	default:
		r.Headers = slices.Concat(attr.Strip(own), outcome, attr.Saved(own))
		// A job that was resent is for one queue, but its dead letter is for all queues of the dead-letter topic.
		r.Headers = slices.DeleteFunc(r.Headers, func(h batch.HeaderField) bool { return h.Key == attr.OnlyFor })
		if q.m.cfg.TargetsResends() {
			r.Headers = append(r.Headers, batch.HeaderField{Key: attr.FailedIn, Value: []byte(q.s.key.name)})
		}
	}
	return r, nil
}

// forwardHeaders returns the headers of a forwarded message, of which the last one counts its hops.
func (q *queue) forwardHeaders(headers []batch.HeaderField, e *outboxEntry) []batch.HeaderField {
	if e.replayed { // its publisher has had a receipt
		headers = slices.DeleteFunc(slices.Clone(headers), func(h batch.HeaderField) bool { return h.Key == attr.ReceiptTo })
	}
	topic, _ := q.destination(e.reason)
	headers = attr.ForwardedTo(topic, headers)
	hops := headers[len(headers)-1]
	headers, _ = attr.WithFirstID(headers[:len(headers)-1], attr.Position{Topic: q.tp.Topic, Partition: q.tp.Partition, Offset: e.offset})
	return append(headers, hops)
}

// outcomeHeaders returns the headers that say where and how a message has ended. They begin with attr.OriginTopic.
func (q *queue) outcomeHeaders(e *outboxEntry, id []byte, endedAt int64) []batch.HeaderField {
	headers := []batch.HeaderField{
		{Key: attr.OriginTopic, Value: []byte(q.m.cfg.TopicName(q.tp.Topic))},
		header(attr.OriginTopicID, int64(q.tp.Topic)),
		header(attr.OriginPartition, int64(q.tp.Partition)),
		header(attr.OriginOffset, int64(e.offset)),
		{Key: attr.Subscription, Value: []byte(q.s.key.name)},
		{Key: attr.Outcome, Value: []byte(e.Outcome.String())},
		header(attr.Attempts, int64(e.Attempts)),
		{Key: attr.MessageID, Value: id},
		header(attr.OutcomeAt, endedAt),
	}
	if e.reason != "" {
		headers = append(headers, batch.HeaderField{Key: attr.Reason, Value: []byte(e.reason)})
	}
	return headers
}

func header(key string, n int64) batch.HeaderField {
	return batch.HeaderField{Key: key, Value: strconv.AppendInt(nil, n, 10)}
}
