package publisher

import (
	"cmp"
	"context"
	"maps"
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

// storeFunc writes the records with some indexes to a bucket, and returns the errors by index.
type storeFunc func(ctx context.Context, bucket *wire.TopicInfo, records []batch.Record, indexes []int) map[int]error

// retain stores those of a topic's records that are retained, and returns the errors by the index of the record. A
// compacted topic is its own bucket, and needs nothing.
func (p *Publisher) retain(ctx context.Context, topic protocol.TopicID, records []batch.Record, store storeFunc) map[int]error {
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
	switch {
	case err != nil:
		return refuse(retained, err)
	case bucket.ID == topic:
		return nil
	}
	return store(ctx, bucket, records, retained)
}

func refuse(indexes []int, err error) map[int]error {
	refused := make(map[int]error, len(indexes))
	for _, i := range indexes {
		refused[i] = err
	}
	return refused
}

// store is the storeFunc of the publisher's own records. They need no space, because their originals hold as much.
func (p *Publisher) store(ctx context.Context, bucket *wire.TopicInfo, records []batch.Record, indexes []int) map[int]error {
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
	select {
	case all := <-result:
		return all
	case <-ctx.Done():
		return refuse(indexes, ctx.Err())
	}
}

// Retainer stores retained records as a producer with an epoch. Once it has written to a partition of a bucket, no
// retainer with an earlier epoch can replace its records there. It belongs to one goroutine.
type Retainer struct {
	p         *Publisher
	initial   sequence
	sequences map[protocol.TopicPartition]sequence
}

// NewRetainer returns a retainer. No other may have the same ID and epoch.
func (p *Publisher) NewRetainer(id protocol.ProducerID, epoch protocol.ProducerEpoch) *Retainer {
	return &Retainer{p: p, initial: sequence{producer: id, epoch: epoch}, sequences: map[protocol.TopicPartition]sequence{}}
}

// Retain stores those of a topic's records that are retained, and returns the errors by the index of the record. The
// records must fit one batch.
func (r *Retainer) Retain(ctx context.Context, topic protocol.TopicID, records []batch.Record) map[int]error {
	return r.p.retain(ctx, topic, records, r.store)
}

func (r *Retainer) store(ctx context.Context, bucket *wire.TopicInfo, records []batch.Record, indexes []int) map[int]error {
	placed, origins, now := map[protocol.TopicPartition][]batch.Record{}, map[protocol.TopicPartition][]int{}, r.p.cfg.Now()
	for _, i := range indexes {
		record := records[i]
		to := Place(bucket, &record, now)
		placed[to], origins[to] = append(placed[to], record), append(origins[to], i)
	}
	refused := map[int]error{}
	for to, records := range placed {
		s := cmp.Or(r.sequences[to], r.initial)
		if err := r.p.appendNext(ctx, to, &s, records); err != nil {
			maps.Copy(refused, refuse(origins[to], err))
		}
		r.sequences[to] = s
	}
	return refused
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
