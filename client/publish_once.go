package client

import (
	"context"
	"encoding/binary"
	"errors"
	"fmt"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/cespare/xxhash/v2"

	"github.com/trunkline/trunkline/client/internal/outbox"
	"github.com/trunkline/trunkline/protocol"
	"github.com/trunkline/trunkline/protocol/batch"
	"github.com/trunkline/trunkline/protocol/wire"
)

const (
	// maxOnceStreams bounds the partitions to which one call of PublishOnce sends at a time.
	maxOnceStreams = 16
	// maxDivisions bounds how often a call divides its records. Two suffice unless a key's entries expire meanwhile.
	maxDivisions = 4
)

// PublishOnce is [Client.PublishAll] with an idempotency key of 1 to 255 bytes. If any client of the same account
// repeats the call within [protocol.IdempotencyWindow], only the records that are still missing are appended. The
// others get their first receipts, with Duplicate set.
//
// A repeat must have the same records in the same order, although their times may differ. Other records are
// refused with [protocol.CodeInvalidRequest]. A repeat uses the partitions of the first call, even if
// the topic has gained others. Records without a key go to a partition that follows from the idempotency key. If a
// record is invalid, none is published.
//
// Each call opens its own streams, which suits gateways whose callers retry. Other programs should use a [Producer],
// which is much faster.
func (c *Client) PublishOnce(ctx context.Context, topic, key string, records ...Record) PublishResults {
	results, records := make(PublishResults, len(records)), slices.Clone(records)
	digest := digestOf(records)      // before the hooks add their headers
	t := newTransaction(ctx, c, nil) // it is never committed, but finds the topic and serves the hooks
	for i := range records {
		records[i] = t.observe(topic, records[i], &results[i].Receipt)
	}
	p, err := t.producerOf(topic)
	if err == nil {
		err = (&onceRequest{p: p, key: key, digest: digest, records: records, results: results}).publish(ctx)
	}
	for i, observe := range t.observers {
		if err != nil {
			results[i].Err = &PublishError{Outcome: NotAppended, Topic: topic, Err: err}
		}
		observe(results[i].Err, true)
	}
	return results
}

// digestOf leaves out the times of the records, which a caller may compute again for a repeat.
func digestOf(records []Record) uint64 {
	d := xxhash.New()
	add := func(field []byte) {
		_, _ = d.Write(binary.AppendUvarint(nil, uint64(len(field)))) // a Digest never fails
		_, _ = d.Write(field)
	}
	for _, r := range records {
		add(fmt.Append(nil, len(r.Headers), r.Key == nil, r.Value == nil, r.Priority.Level(), " ", r.ReceiptTo))
		if r.Partition != nil {
			add(fmt.Append(nil, "partition ", *r.Partition))
		}
		add(r.Key)
		add(r.Value)
		// A JSON object does not keep the order of its headers.
		for _, h := range slices.SortedStableFunc(slices.Values(r.Headers), func(a, b Header) int { return strings.Compare(a.Key, b.Key) }) {
			add([]byte(h.Key))
			add(h.Value)
		}
	}
	return d.Sum64()
}

var errOtherRecords = protocol.Errorf(protocol.CodeInvalidRequest, "the idempotency key has been used for other records")

// onceRequest is a call of PublishOnce.
//
// All calls with one key must divide their records among the same number of partitions. The first sequence encodes that
// number and the digest of the records. The key's own partition decides it, so that other records are refused wherever
// they would go: the first claim or batch that arrives there wins. After a topic has grown, the partition which the key had
// before decides first.
type onceRequest struct {
	p       *Producer
	key     string
	digest  uint64 // of all records
	records []Record
	results PublishResults
}

// publish sets the results, or returns an error that applies to all records.
func (r *onceRequest) publish(ctx context.Context) error {
	if r.key == "" || len(r.key) > protocol.MaxIdempotencyKeyBytes {
		return protocol.Errorf(protocol.CodeInvalidRequest, "an idempotency key must have 1 to %d bytes", protocol.MaxIdempotencyKeyBytes)
	}
	count, before := r.partitionCounts()
	for range maxDivisions {
		parts, err := r.divide(ctx, count)
		if err != nil || len(parts) == 0 {
			return err
		}
		decided := count
		if before != 0 {
			decided, err = r.claim(ctx, before, count)
			before = 0
		}
		if err == nil && decided == count {
			decided, err = r.send(ctx, parts, count)
		}
		if err != nil || decided == count {
			return err
		}
		if decided < count { // Repeats can keep the key alive for longer than the growth lasts, and must then find it here.
			if _, err := r.claim(ctx, count, decided); err != nil {
				return err
			}
		} else { // Another client has learned of a growth first.
			_ = r.p.c.cluster.RefreshAll(ctx, r.p.topic) // The streams also wait for partitions that are not known.
		}
		count = decided
	}
	return errOtherRecords
}

// partitionCounts returns how many partitions the topic has and, if it has just grown, how many it had before.
func (r *onceRequest) partitionCounts() (count, before int) {
	image, _ := r.p.c.cluster.Image()
	t, ok := image.TopicByID(r.p.topicID)
	if !ok {
		return r.p.Partitions(), 0
	}
	if t.Growth.Lasts(r.p.c.cluster.Clock().At(time.Now()).UnixMilli()) {
		before = int(t.Growth.From)
	}
	return len(t.Partitions), before
}

// send publishes records that are divided among count partitions, unless it returns another number that was decided.
func (r *onceRequest) send(ctx context.Context, parts map[int]*oncePartition, count int) (decided int, err error) {
	if only := parts[r.home(count)]; only != nil && len(parts) == 1 { // The first batch serves as the claim.
		only.publish(ctx)
		if !only.conflicts {
			return count, nil
		}
		return r.claim(ctx, count, count)
	}
	decided, err = r.claim(ctx, count, count)
	if err == nil && decided == count {
		publishParts(ctx, parts)
	}
	return decided, err
}

func publishParts(ctx context.Context, parts map[int]*oncePartition) {
	// Only the broker can tell an invalid record from the repeat of one that was valid. Nothing else is sent before it has.
	for _, part := range parts {
		if !part.tooLate {
			continue
		}
		part.publish(ctx)
		if refusal, ok := errors.AsType[*PublishError](part.firstErr()); ok {
			for _, other := range parts {
				other.failAll(refusal.Err)
			}
		}
	}
	var wg sync.WaitGroup
	slots := make(chan struct{}, maxOnceStreams)
	for _, part := range parts {
		if len(part.batches) == 0 {
			continue
		}
		slots <- struct{}{}
		wg.Go(func() {
			part.publish(ctx)
			<-slots
		})
	}
	wg.Wait()
}

// home returns the key's own partition among so many. Records without a key go there too.
func (r *onceRequest) home(among int) int { return r.p.byKey([]byte(r.key), among) }

// claim proposes a number of partitions where the key belongs among so many, and returns the number that holds for it.
func (r *onceRequest) claim(ctx context.Context, among, proposed int) (int, error) {
	opened, err := r.newPartition(r.home(among), proposed).claim(ctx)
	switch {
	case err != nil:
		return 0, err
	case !opened.Digests && opened.NextSequence > 0: // The key was first used before level 10, and so before the growth.
		return among, nil
	case !opened.Digests:
		return proposed, nil
	}
	decided, sameRecords := protocol.DivisionOf(r.digest, opened.NextSequence)
	if !sameRecords {
		return 0, errOtherRecords
	}
	return decided, nil
}

func (r *onceRequest) partitionOf(record Record, count int) (int, error) {
	if r.p.isUnkeyed(&record) {
		record.Key = []byte(r.key)
	}
	return r.p.choose(record, count)
}

func (r *onceRequest) newPartition(n, count int) *oncePartition {
	return &oncePartition{p: r.p, first: protocol.DividedSequence(r.digest, count), open: wire.ProduceOpen{
		Topic: r.p.topicID, Partition: protocol.Partition(n), Producer: randomID(), Conditional: r.p.compacted, IdempotencyKey: r.key,
	}}
}

// divide puts the records into batches, in the same way whenever it is given the same ones.
func (r *onceRequest) divide(ctx context.Context, count int) (map[int]*oncePartition, error) {
	p, parts := r.p, make(map[int]*oncePartition)
	for i, record := range r.records {
		encoded, err := p.c.encode(&record)
		it := outbox.Item{Record: encoded, Size: batch.EncodedSize(&encoded)}
		if err != nil {
			return nil, err
		}
		n, err := r.partitionOf(record, count)
		if err := errors.Join(err, p.admit(ctx, &it, p.cfg.headroom)); err != nil {
			return nil, err
		}
		if parts[n] == nil {
			parts[n] = r.newPartition(n, count)
		}
		parts[n].tooLate = parts[n].tooLate || p.checkDelay(ctx, &record) != nil
		if err := parts[n].add(&it, &r.results[i]); err != nil {
			return nil, err
		}
	}
	return parts, nil
}
