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
	asked    *fetchEntry
	result   kmsg.FetchResponseTopicPartition
	reader   backend.PartitionReader
	err      error
	offset   protocol.Offset
	maxBytes int

	follower  bool            // this broker is in the client's rack, and does not lead the partition
	referred  bool            // the client is sent to a follower, and gets no records
	idleUntil <-chan struct{} // if the client is at the end, finish sets it to a channel that the next append closes

	gapEnd       protocol.Offset // the offsets from offset to here are known to have no records
	awaited      protocol.Offset // the gapEnd at the last wait
	counted      protocol.Offset // the batches from gapEnd to here have countedBytes
	countedBytes int
	records      uint64 // in the response
	from, to     int    // where its batches are in the buffer of the response
	needs        int    // the size of the batch at to, if too little memory was reserved to convert it
	aborted      abortedList
}

// fetchCall is one Fetch request.
type fetchCall struct {
	c          *conn
	req        *kmsg.FetchRequest
	request    *backend.Fetch
	begun      time.Time
	session    *fetchSession    // nil without one
	partitions []fetchPartition // without those that the session has parked

	nearby []protocol.BrokerID // the brokers in the client's rack
	inRack bool                // this broker is one of them
}

func (c *conn) fetch(ctx context.Context, req *kmsg.FetchRequest) *kmsg.FetchResponse {
	resp := req.ResponseKind().(*kmsg.FetchResponse)
	session, refused := c.sessionFor(req)
	if refused != nil {
		resp.ErrorCode = refused.Code
		return resp
	}
	deadline := time.Now().Add(min(time.Duration(req.MaxWaitMillis)*time.Millisecond, maxFetchWait))
	waiting, cancel := context.WithDeadline(ctx, deadline)
	defer cancel()
	request := c.principal.Fetch(waiting)
	request.Uncommitted = req.IsolationLevel != readCommitted
	f := &fetchCall{c: c, req: req, request: request, begun: time.Now(), session: session}
	f.locateRack()
	if session == nil {
		f.openPartitions(requestedEntries(req))
	} else {
		resp.SessionID = session.id
		session.revalidate(fetchView{request.Revision(), req.IsolationLevel, f.inRack})
		f.openPartitions(session.due())
	}
	var records []byte
	if request.MaxBytes > 0 {
		minBytes := min(int(req.MinBytes), request.MaxBytes, maxFetchBytes)
		f.awaitRecords(waiting, minBytes)
		records = c.readRecords(ctx, f.partitions, int(req.MaxBytes), request.MaxBytes)
		for len(records) > 0 && foundOnlyGaps(f.partitions) {
			c.releaseFetched()
			f.awaitPastGaps(ctx, deadline, minBytes)
			if records = c.readRecords(ctx, f.partitions, int(req.MaxBytes), request.MaxBytes); waiting.Err() != nil {
				break
			}
		}
	}
	f.respond(resp, records)
	return resp
}

// respond adds the results to resp. Within a session, it leaves out those that the client knows.
func (f *fetchCall) respond(resp *kmsg.FetchResponse, records []byte) {
	c, req := f.c, f.req
	redirect := redirector{c: c}
	if len(records) == 0 { // records do not wait for the election of another partition
		redirect.deadline = time.Now().Add(backend.MaxLeaderHold)
	}
	var count uint64
	positions := map[fetchTopic]int{}
	for i := range f.partitions {
		p := &f.partitions[i]
		count += p.records
		if p.records == 0 && req.Version < minEmptyBatchVersion {
			p.to = p.from
		}
		if p.finish(records, req.IsolationLevel == readCommitted); p.follower {
			f.sendBack(p)
		}
		r := &p.result
		if r.ErrorCode == kerr.CorruptMessage.Code { // the response has no room for the reason
			c.server.metrics.undecodable.Inc()
			c.server.warn("a Kafka consumer is stuck at a batch that cannot be decoded, and must seek past it", "remote", c.remote,
				"client", c.clientID, "topic", p.reader.TopicName(), "partition", r.Partition, "error", p.err)
		}
		// Versions 12 to 15 have room for the leader, but not for its address. kafka-python crashes if it is given a
		// leader that its metadata lacks, such as a broker that has just restarted. Older clients still gain from the wait.
		id, epoch := redirect.leader(p.topic, r.Partition, r.ErrorCode)
		if req.Version >= 16 {
			r.CurrentLeader.LeaderID, r.CurrentLeader.LeaderEpoch = id, epoch
		}
		if id >= 0 && id != r.PreferredReadReplica { // a successor was elected during the wait
			r.PreferredReadReplica = -1
		}
		if f.session != nil && !f.session.settle(p) {
			continue
		}
		at, listed := positions[p.asked.topic]
		if t := p.asked.topic; !listed {
			at, positions[t] = len(resp.Topics), len(resp.Topics)
			resp.Topics = append(resp.Topics, kmsg.FetchResponseTopic{Topic: t.name, TopicID: t.uuid})
		}
		resp.Topics[at].Partitions = append(resp.Topics[at].Partitions, *r)
	}
	resp.ThrottleMillis = throttleMillis(f.request.Finish(len(records), count))
	for _, e := range redirect.endpoints {
		resp.Brokers = append(resp.Brokers, kmsg.FetchResponseBroker(e))
	}
}

// minTopicIDVersion is the first version of Fetch that identifies topics by their UUIDs.
const minTopicIDVersion = 13

const readCommitted = 1

// foundOnlyGaps reports whether a read has found no records, but further offsets that have none.
func foundOnlyGaps(partitions []fetchPartition) bool {
	return !slices.ContainsFunc(partitions, func(p fetchPartition) bool { return p.records > 0 || p.err != nil || p.referred }) &&
		slices.ContainsFunc(partitions, func(p fetchPartition) bool { return p.gapEnd > p.awaited })
}

// minEmptyBatchVersion is the first version of Fetch that gets a batch without records by itself. Release 2.0.2 of
// kafka-python uses version 4, and raises an exception at such a batch.
const minEmptyBatchVersion = 5

// openPartitions adds partitions to the request, and checks the client's rights, epochs and offsets.
func (f *fetchCall) openPartitions(entries []*fetchEntry) {
	var ref backend.TopicRef
	var topic *backend.TopicReader
	var err error
	var wakeup backend.Wakeup
	first, topics := len(f.partitions), make([]*backend.TopicReader, len(entries))
	f.partitions = slices.Grow(f.partitions, len(entries))
	for i, e := range entries {
		if i == 0 || e.topic != entries[i-1].topic {
			ref, topic, err = openTopic(f.c.server, e.topic.name, e.topic.uuid, f.req.Version >= minTopicIDVersion, f.request.Topic)
		}
		p := fetchPartition{topic: ref, asked: e, err: err, maxBytes: int(e.maxBytes)}
		p.result.Default()
		if p.result.Partition = e.partition; err == nil {
			topics[i] = topic
			wakeup.Read(topic, protocol.Partition(e.partition))
		}
		f.partitions = append(f.partitions, p)
	}
	wakeup.Wait()
	for i, topic := range topics {
		if p := &f.partitions[first+i]; topic != nil {
			p.err = f.open(f.c.ctx, p, topic)
			p.referred = p.err == nil && f.refer(p)
		}
	}
}

func (f *fetchCall) open(ctx context.Context, p *fetchPartition, topic *backend.TopicReader) (err error) {
	p.reader, err = topic.Partition(protocol.Partition(p.asked.partition))
	if p.follower = f.inRack && errorCode(err) == kerr.NotLeaderForPartition.Code; p.follower {
		p.reader, err = topic.Follower(protocol.Partition(p.asked.partition))
	}
	if err != nil {
		return err
	}
	if err := checkLeaderEpoch(p.asked.epoch, p.reader.Epoch); err != nil {
		return err
	}
	start, next, err := p.reader.Bounds()
	switch {
	case err != nil || p.asked.offset <= int64(next):
	case p.follower:
		start, next, err = f.awaitOffset(ctx, p)
	default: // A newer leader may have the offset. A false refusal would make the client skip or repeat records.
		ctx, cancel := context.WithTimeout(ctx, defaultRecordsTimeout)
		defer cancel()
		start, next, err = p.reader.ConfirmedBounds(ctx)
	}
	offset := p.reader.Gaps().Skip(protocol.Offset(p.asked.offset))
	p.offset, p.gapEnd, p.awaited, p.counted = offset, offset, offset, offset
	if err == nil && (p.offset < start || p.offset > next) {
		return kerr.OffsetOutOfRange
	}
	return err
}

// awaitRecords blocks until the partitions have minBytes together, one of them fails, or ctx ends. It holds no records
// while it waits.
func (f *fetchCall) awaitRecords(ctx context.Context, minBytes int) {
	if minBytes <= 0 || len(f.partitions) == 0 && f.session == nil {
		return
	}
	var cases []reflect.SelectCase
	for ctx.Err() == nil && !f.c.hasRecords(ctx, f.partitions, minBytes) {
		watched := f.partitions[:min(len(f.partitions), maxWatchedPartitions)]
		cases = append(slices.Grow(cases[:0], 2*len(watched)+2), receiveFrom(ctx.Done()))
		for i := range watched {
			cases = append(cases, receiveFrom(watched[i].reader.Appended()), receiveFrom(watched[i].reader.Lost))
		}
		if f.session != nil {
			cases = append(cases, receiveFrom(f.session.watch()))
		}
		if f.c.hasRecords(ctx, f.partitions, minBytes) { // after taking the channels, so no append is missed
			return
		}
		if chosen, _, _ := reflect.Select(cases); chosen > 0 && f.session != nil {
			f.openPartitions(f.session.due())
		}
	}
}

// awaitPastGaps is awaitRecords after a read that found only batches without records. Some clients never move past such
// a batch, and would fetch it again without a pause. kafka-go even returns to offset 1 if the response arrives before
// its own deadline, which it rounds down to a millisecond in the request.
func (f *fetchCall) awaitPastGaps(ctx context.Context, deadline time.Time, minBytes int) {
	ctx, cancel := context.WithDeadline(ctx, deadline.Add(time.Millisecond))
	defer cancel()
	for i := range f.partitions {
		p := &f.partitions[i]
		p.awaited, p.counted, p.countedBytes, p.from, p.to = p.gapEnd, p.gapEnd, 0, 0, 0
	}
	f.awaitRecords(ctx, minBytes)
}

// hasRecords reports whether the partitions have minBytes together, or one of them has failed.
func (c *conn) hasRecords(ctx context.Context, partitions []fetchPartition, minBytes int) bool {
	for i := range partitions {
		p := &partitions[i]
		var next protocol.Offset
		if p.err == nil {
			next, p.err = p.reader.Readable()
		}
		if p.err != nil || p.referred || next > p.gapEnd && minBytes <= minBatchBytes {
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
	r := &p.result
	r.HighWatermark, r.RecordBatches = -1, []byte{} // some clients cannot read null here
	var start, stable, next protocol.Offset
	var appended <-chan struct{}
	if p.err == nil {
		appended, stable = p.reader.Appended(), p.reader.Stable()
		start, next, p.err = p.reader.Bounds()
	}
	r.ErrorCode = errorCode(p.err)
	if r.ErrorCode == kerr.RequestTimedOut.Code { // Java's consumer throws at this code.
		r.ErrorCode = kerr.NotLeaderForPartition.Code
	}
	if p.err != nil {
		return
	}
	if p.offset == next && !p.referred {
		p.idleUntil = appended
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
