package kafka

import (
	"context"
	"reflect"
	"slices"
	"time"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/trunkline/trunkline/broker/internal/backend"
	"github.com/trunkline/trunkline/protocol"
)

// maxWatchedPartitions bounds the partitions that can end the wait of a fetch, because a select has at most 65536 cases.
// The records of further ones are returned when the wait is over.
const maxWatchedPartitions = 30_000

// fetchPartition is one partition of a Fetch request.
type fetchPartition struct {
	topic    backend.TopicRef
	result   *kmsg.FetchResponseTopicPartition
	reader   backend.PartitionReader
	err      error
	offset   protocol.Offset
	maxBytes int

	gapEnd       protocol.Offset // the offsets from offset to here are known to have no records
	awaited      protocol.Offset // the gapEnd at the last wait
	counted      protocol.Offset // the batches from gapEnd to here have countedBytes
	countedBytes int
	records      uint64 // in the response
	from, to     int    // where its batches are in the buffer of the response
	needs        int    // the size of the batch at to, if too little memory was reserved to convert it
	aborted      abortedList
}

// fetch keeps no sessions: the session ID 0 tells a client to name all its partitions in every request.
func (c *conn) fetch(ctx context.Context, req *kmsg.FetchRequest) *kmsg.FetchResponse {
	resp := req.ResponseKind().(*kmsg.FetchResponse)
	if req.SessionEpoch > 0 {
		resp.ErrorCode = kerr.FetchSessionIDNotFound.Code
		return resp
	}
	deadline := time.Now().Add(min(time.Duration(req.MaxWaitMillis)*time.Millisecond, maxFetchWait))
	waiting, cancel := context.WithDeadline(ctx, deadline)
	defer cancel()
	request := c.principal.Fetch(waiting)
	request.Uncommitted = req.IsolationLevel != readCommitted
	partitions := c.openPartitions(ctx, request, req, resp)
	var records []byte
	if request.MaxBytes > 0 {
		minBytes := min(int(req.MinBytes), request.MaxBytes, maxFetchBytes)
		c.awaitRecords(waiting, partitions, minBytes)
		records = c.readRecords(ctx, partitions, int(req.MaxBytes), request.MaxBytes)
		for len(records) > 0 && foundOnlyGaps(partitions) {
			c.releaseFetched()
			c.awaitPastGaps(ctx, deadline, partitions, minBytes)
			if records = c.readRecords(ctx, partitions, int(req.MaxBytes), request.MaxBytes); waiting.Err() != nil {
				break
			}
		}
	}

	redirect := redirector{c: c}
	if len(records) == 0 { // records do not wait for the election of another partition
		redirect.deadline = time.Now().Add(backend.MaxLeaderHold)
	}
	var count uint64
	for i := range partitions {
		p := &partitions[i]
		count += p.records
		if p.records == 0 && req.Version < minEmptyBatchVersion {
			p.to = p.from
		}
		p.finish(records, req.IsolationLevel == readCommitted)
		r := p.result
		if r.ErrorCode == kerr.CorruptMessage.Code { // the response has no room for the reason
			c.server.metrics.undecodable.Inc()
			c.server.warn("a Kafka consumer is stuck at a batch that cannot be decoded, and must seek past it", "remote", c.remote,
				"client", c.clientID, "topic", p.reader.TopicName(), "partition", r.Partition, "error", p.err)
		}
		// Versions 12 to 15 have room for the leader, but not for its address. kafka-python crashes if it is given a
		// leader that its metadata lacks, such as a broker that has just restarted. Older clients still gain from the wait.
		if id, epoch := redirect.leader(p.topic, r.Partition, r.ErrorCode); req.Version >= 16 {
			r.CurrentLeader.LeaderID, r.CurrentLeader.LeaderEpoch = id, epoch
		}
	}
	resp.ThrottleMillis = throttleMillis(request.Finish(len(records), count))
	for _, e := range redirect.endpoints {
		resp.Brokers = append(resp.Brokers, kmsg.FetchResponseBroker(e))
	}
	return resp
}

const readCommitted = 1

// foundOnlyGaps reports whether a read has found no records, but further offsets that have none.
func foundOnlyGaps(partitions []fetchPartition) bool {
	return !slices.ContainsFunc(partitions, func(p fetchPartition) bool { return p.records > 0 || p.err != nil }) &&
		slices.ContainsFunc(partitions, func(p fetchPartition) bool { return p.gapEnd > p.awaited })
}

// minEmptyBatchVersion is the first version of Fetch that gets a batch without records by itself. Release 2.0.2 of
// kafka-python uses version 4, and raises an exception at such a batch.
const minEmptyBatchVersion = 5

// openPartitions gives resp an entry for each partition of req, and checks the client's rights, epochs and offsets.
func (c *conn) openPartitions(ctx context.Context, request *backend.Fetch, req *kmsg.FetchRequest, resp *kmsg.FetchResponse) (all []fetchPartition) {
	for _, t := range req.Topics {
		ref, topic, err := openTopic(c.server, t.Topic, t.TopicID, req.Version >= 13, request.Topic)
		results := make([]kmsg.FetchResponseTopicPartition, len(t.Partitions))
		resp.Topics = append(resp.Topics, kmsg.FetchResponseTopic{Topic: t.Topic, TopicID: t.TopicID, Partitions: results})
		for i := range t.Partitions {
			asked := &t.Partitions[i]
			results[i].Default()
			results[i].Partition = asked.Partition
			p := fetchPartition{topic: ref, result: &results[i], err: err, maxBytes: int(asked.PartitionMaxBytes)}
			if err == nil {
				p.err = p.open(ctx, topic, asked)
			}
			all = append(all, p)
		}
	}
	return all
}

func (p *fetchPartition) open(ctx context.Context, topic *backend.TopicReader, asked *kmsg.FetchRequestTopicPartition) (err error) {
	if p.reader, err = topic.Partition(protocol.Partition(asked.Partition)); err != nil {
		return err
	}
	if err := checkLeaderEpoch(asked.CurrentLeaderEpoch, p.reader.Epoch); err != nil {
		return err
	}
	start, next, err := p.reader.Bounds()
	if err == nil && asked.FetchOffset > int64(next) {
		// A newer leader may have the offset. A false refusal would make the client skip or repeat records.
		ctx, cancel := context.WithTimeout(ctx, defaultRecordsTimeout)
		defer cancel()
		start, next, err = p.reader.ConfirmedBounds(ctx)
	}
	offset := p.reader.Gaps().Skip(protocol.Offset(asked.FetchOffset))
	p.offset, p.gapEnd, p.awaited, p.counted = offset, offset, offset, offset
	if err == nil && (p.offset < start || p.offset > next) {
		return kerr.OffsetOutOfRange
	}
	return err
}

// awaitRecords blocks until the partitions have minBytes together, one of them fails, or ctx ends. It holds no records
// while it waits.
func (c *conn) awaitRecords(ctx context.Context, partitions []fetchPartition, minBytes int) {
	if minBytes <= 0 || len(partitions) == 0 || c.hasRecords(ctx, partitions, minBytes) {
		return
	}
	watched := partitions[:min(len(partitions), maxWatchedPartitions)]
	receive := func(ch <-chan struct{}) reflect.SelectCase {
		return reflect.SelectCase{Dir: reflect.SelectRecv, Chan: reflect.ValueOf(ch)}
	}
	cases := make([]reflect.SelectCase, 0, 2*len(watched)+1)
	for {
		cases = append(cases[:0], receive(ctx.Done()))
		for i := range watched {
			cases = append(cases, receive(watched[i].reader.Appended()), receive(watched[i].reader.Lost))
		}
		if ctx.Err() != nil || c.hasRecords(ctx, partitions, minBytes) { // after taking the channels, so no append is missed
			return
		}
		reflect.Select(cases)
		if c.hasRecords(ctx, partitions, minBytes) {
			return
		}
	}
}

// awaitPastGaps is awaitRecords after a read that found only batches without records. Some clients never move past such
// a batch, and would fetch it again without a pause. kafka-go even returns to offset 1 if the response arrives before
// its own deadline, which it rounds down to a millisecond in the request.
func (c *conn) awaitPastGaps(ctx context.Context, deadline time.Time, partitions []fetchPartition, minBytes int) {
	ctx, cancel := context.WithDeadline(ctx, deadline.Add(time.Millisecond))
	defer cancel()
	for i := range partitions {
		p := &partitions[i]
		p.awaited, p.counted, p.countedBytes, p.from, p.to = p.gapEnd, p.gapEnd, 0, 0, 0
	}
	c.awaitRecords(ctx, partitions, minBytes)
}

// hasRecords reports whether the partitions have minBytes together, or one of them has failed.
func (c *conn) hasRecords(ctx context.Context, partitions []fetchPartition, minBytes int) bool {
	for i := range partitions {
		p := &partitions[i]
		var next protocol.Offset
		if p.err == nil {
			next, p.err = p.reader.Readable()
		}
		if p.err != nil || next > p.gapEnd && minBytes <= minBatchBytes {
			return true
		}
		if wanted := min(minBytes, p.maxBytes); next > p.counted && p.countedBytes < wanted && !c.countBytes(ctx, p, next, wanted) {
			return true
		}
		if minBytes -= p.countedBytes; minBytes <= 0 {
			return true
		}
	}
	return false
}

// finish completes the result. The bounds are taken after the records, so they cover them.
func (p *fetchPartition) finish(records []byte, committed bool) {
	r := p.result
	r.HighWatermark, r.RecordBatches = -1, []byte{} // some clients cannot read null here
	var start, stable, next protocol.Offset
	if p.err == nil {
		stable = p.reader.Stable()
		start, next, p.err = p.reader.Bounds()
	}
	if r.ErrorCode = errorCode(p.err); p.err != nil {
		return
	}
	gaps := p.reader.Gaps()
	stable, next = beforeGaps(gaps, max(start, stable)), beforeGaps(gaps, next)
	r.LogStartOffset, r.HighWatermark, r.LastStableOffset = int64(min(start, stable)), int64(next), int64(stable)
	if p.to > p.from {
		r.RecordBatches = records[p.from:p.to]
	}
	if committed {
		r.AbortedTransactions = append([]kmsg.FetchResponseTopicPartitionAbortedTransaction{}, p.aborted.transactions...)
	}
}
