package publisher

import (
	"context"
	"slices"
	"strconv"
	"sync"
	"time"

	"github.com/trunkline/trunkline/protocol"
	"github.com/trunkline/trunkline/protocol/attr"
	"github.com/trunkline/trunkline/protocol/batch"
	"github.com/trunkline/trunkline/protocol/wire"
)

// Place returns the partition of a record, and adapts the record to a compacted topic: there an empty value deletes the
// key, and so does the expiry of the message.
func Place(t *wire.TopicInfo, r *batch.Record, now time.Time) protocol.TopicPartition {
	if t.Config.Compacted {
		if len(r.Value) == 0 {
			r.Value = nil
		} else if at := attr.Parse(r.Headers).ExpiresAt; at != 0 {
			ttl := min(max(1, at-now.UnixMilli()), attr.MaxTTLMillis)
			r.Headers = append(slices.Clip(r.Headers), batch.HeaderField{Key: attr.TTL, Value: strconv.AppendInt(nil, ttl, 10)})
		}
	}
	return protocol.TopicPartition{Topic: t.ID, Partition: protocol.Partition(t.Config.Partitioner.Partition(r.Key, len(t.Partitions)))}
}

// IsRetained reports whether a record must also be stored as the retained message of its key.
func IsRetained(r *batch.Record) bool {
	return slices.ContainsFunc(r.Headers, func(h batch.HeaderField) bool { return h.Key == attr.Retain })
}

// Retain stores those of a topic's records that are retained, and returns the errors by the index of the record. A
// compacted topic is its own bucket, and needs nothing. If ctx ends first, all of those records have failed.
func (p *Publisher) Retain(ctx context.Context, topic protocol.TopicID, records []batch.Record) map[int]error {
	var retained []int
	for i := range records {
		if IsRetained(&records[i]) {
			retained = append(retained, i)
		}
	}
	if len(retained) == 0 {
		return nil
	}
	bucket, err := p.cfg.Retained(ctx, topic)
	if err == nil && bucket.ID == topic {
		return nil
	}
	if err == nil {
		select {
		case refused := <-p.store(bucket, records, retained):
			return refused
		case <-ctx.Done():
			err = ctx.Err()
		}
	}
	refused := make(map[int]error, len(retained))
	for _, i := range retained {
		refused[i] = err
	}
	return refused
}

// store queues some records for a bucket. They need no space, because their originals hold as much.
func (p *Publisher) store(bucket *wire.TopicInfo, records []batch.Record, indexes []int) <-chan map[int]error {
	var mu sync.Mutex
	result, refused, left, now := make(chan map[int]error, 1), map[int]error{}, len(indexes), p.cfg.Now()
	for _, i := range indexes {
		r := records[i]
		l := p.lane(Place(bucket, &r, now))
		p.enqueue(l, item{record: r, done: func(err error) {
			mu.Lock()
			defer mu.Unlock()
			if err != nil {
				refused[i] = err
			}
			if left--; left == 0 {
				result <- refused
			}
		}})
	}
	return result
}

// Encode returns a batch with one record, which is how a record is stored or sent before it has a producer.
func Encode(r batch.Record) ([]byte, error) {
	builder := batch.NewBuilder(batch.None)
	if err := builder.Add(r); err != nil {
		return nil, err
	}
	return builder.Build(nil, 0, 0, 0)
}

// Decode undoes Encode. The record aliases b.
func Decode(b []byte) (batch.Record, error) {
	it, err := batch.Records(b, batch.ReadOptions{})
	if err != nil {
		return batch.Record{}, err
	}
	r, _ := it.Next()
	return r, it.Err()
}
