package kafka

import (
	"context"
	"encoding/binary"
	"errors"
	"slices"
	"time"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/trunkline/trunkline/broker/internal/backend"
	"github.com/trunkline/trunkline/protocol"
	"github.com/trunkline/trunkline/protocol/batch"
)

// initProducerID gives an idempotent producer its ID. As in Kafka, a producer that has one already gets a new one.
func (c *conn) initProducerID(ctx context.Context, req *kmsg.InitProducerIDRequest) *kmsg.InitProducerIDResponse {
	resp := req.ResponseKind().(*kmsg.InitProducerIDResponse)
	resp.ProducerEpoch = -1
	if req.TransactionalID != nil {
		c.initTransactions(ctx, req, resp)
		return resp
	}
	id, err := c.principal.NewProducerID()
	if err != nil {
		resp.ErrorCode = kerr.ClusterAuthorizationFailed.Code
		return resp
	}
	resp.ProducerID, resp.ProducerEpoch = int64(id), 0
	return resp
}

// loggedRefusals are the codes whose reason the broker logs, because librdkafka discards the message.
var loggedRefusals = []int16{kerr.MessageTooLarge.Code, kerr.RecordListTooLarge.Code, kerr.InvalidRecord.Code, kerr.InvalidTimestamp.Code}

// pendingBatch is one partition of a Produce request.
type pendingBatch struct {
	topic   backend.TopicRef
	to      backend.Destination
	records []byte // part of the request's body, until they are queued
	result  *kmsg.ProduceResponseTopicPartition
	err     error // why it was not queued
	queued  backend.Queued
	ack     chan backend.Ack
}

// produce queues the batches of a request. Every value of acks waits for a majority of the replicas, and acks=all for
// the topic's min.insync.replicas too.
func (c *conn) produce(ctx context.Context, req *kmsg.ProduceRequest) (await func() *kmsg.ProduceResponse) {
	resp, acks, version := req.ResponseKind().(*kmsg.ProduceResponse), req.Acks, req.Version
	timeout := recordsTimeout(req.TimeoutMillis)
	if acks == 0 { // the client would not learn of a timeout
		timeout = max(timeout, defaultRecordsTimeout)
	}
	begun := time.Now()
	ctx, cancel := context.WithTimeout(ctx, timeout)
	if acks != 0 { // with acks=0, a client may hang up and still expect its records to be appended
		defer c.watchHangUp(cancel)()
	}
	batches := c.queueBatches(ctx, req, resp)
	return func() *kmsg.ProduceResponse {
		defer cancel()
		// The wait counts from the request's arrival, or those of pipelined requests would add up.
		redirect := redirector{c: c, deadline: begun.Add(min(timeout, backend.MaxLeaderHold))}
		for i := range batches {
			b := &batches[i]
			err := b.await(ctx)
			if err == nil {
				continue
			}
			r := b.result
			r.ErrorCode, r.ErrorMessage = produceErrorCode(err, version), errorMessage(err)
			r.ErrorRecords = errorRecords(err)
			r.CurrentLeader.LeaderID, r.CurrentLeader.LeaderEpoch = redirect.leader(b.topic, r.Partition, r.ErrorCode)
			if slices.Contains(loggedRefusals, r.ErrorCode) {
				c.server.warn("refused a batch of a Kafka client", "remote", c.remote, "client", c.clientID, "topic", b.topic.Name, "error", err)
			}
			if acks == 0 { // only this makes the client ask for metadata
				c.stop(failf(reasonRefused, "a batch with acks=0 failed: %w", err))
			}
		}
		if acks == 0 {
			return nil
		}
		for _, e := range redirect.endpoints {
			resp.Brokers = append(resp.Brokers, kmsg.ProduceResponseBroker(e))
		}
		return resp
	}
}

// queueBatches gives resp an entry for each partition of req, and queues the batches that may be appended.
func (c *conn) queueBatches(ctx context.Context, req *kmsg.ProduceRequest, resp *kmsg.ProduceResponse) []pendingBatch {
	var publication *backend.Publication
	refusal := checkProduce(req)
	if refusal == nil {
		publication, refusal = c.principal.Publish(ctx)
	}
	batches := c.openBatches(publication, refusal, req, resp)
	if refusal != nil {
		if publication != nil {
			resp.ThrottleMillis = throttleMillis(publication.Pause)
		}
		return batches
	}
	publication.AllInSync = req.Acks == -1
	if id := nullToEmpty(req.TransactionID); id != "" {
		joinTransaction(ctx, publication, id, req.Version >= produceAddsVersion, batches)
	}
	for i := range batches {
		b := &batches[i]
		if b.err == nil { // decompressing all batches of a request can take minutes, for which Server.Close would wait
			b.err = c.ctx.Err()
		}
		if b.err == nil {
			ack := make(chan backend.Ack, 1)
			b.ack = ack
			b.queued, b.err = b.to.Topic.AppendKafka(ctx, b.to.Partition, b.records, func(a backend.Ack) { ack <- a })
		}
		b.records = nil
	}
	resp.ThrottleMillis = throttleMillis(publication.Pause)
	return batches
}

// openBatches gives resp an entry for each partition of req, and checks the client's rights unless there is a refusal.
func (c *conn) openBatches(publication *backend.Publication, refusal error, req *kmsg.ProduceRequest, resp *kmsg.ProduceResponse) (batches []pendingBatch) {
	var wakeup backend.Wakeup
	defer wakeup.Wait()
	for _, t := range req.Topics {
		var ref backend.TopicRef
		var writer *backend.TopicWriter
		err := refusal
		if err == nil {
			ref, writer, err = openTopic(c.server, t.Topic, t.TopicID, req.Version >= 13, publication.Topic)
		}
		if err == nil { // for the log, because a request may give only the UUID
			ref.Name = writer.Name()
		}
		results := make([]kmsg.ProduceResponseTopicPartition, len(t.Partitions))
		resp.Topics = append(resp.Topics, kmsg.ProduceResponseTopic{Topic: t.Topic, TopicID: t.TopicID, Partitions: results})
		for i, p := range t.Partitions {
			results[i].Default()
			results[i].Partition, results[i].BaseOffset = p.Partition, -1
			b := pendingBatch{topic: ref, result: &results[i], err: err}
			if b.err == nil && req.Version < 7 && isZstd(p.Records) {
				b.err = kerr.UnsupportedCompressionType
			}
			if b.err == nil {
				b.to, b.records = backend.Destination{Topic: writer, Partition: protocol.Partition(p.Partition)}, p.Records
				wakeup.Write(b.to)
			}
			batches = append(batches, b)
		}
	}
	return batches
}

// joinTransaction looks up the transaction of the batches that claim to be transactional. The reader waits for that,
// because later requests must not overtake them.
func joinTransaction(ctx context.Context, publication *backend.Publication, id string, add bool, batches []pendingBatch) {
	const posLength, posProducer, posEpoch, transactional = 8, 43, 51, 1 << 4
	var producer backend.TransactionalProducer
	var to []backend.Destination
	for i := range batches {
		if k := batches[i].records; len(k) >= minBatchBytes && k[posMagic] == 2 && k[posAttributes]&transactional != 0 &&
			int(binary.BigEndian.Uint32(k[posLength:])) == len(k)-posLength-4 { // Kafka refuses several batches before it adds the partition
			producer = transactionalProducer(id, int64(binary.BigEndian.Uint64(k[posProducer:])), int16(binary.BigEndian.Uint16(k[posEpoch:])))
			to = append(to, batches[i].to)
		}
	}
	publication.Join(ctx, producer, add, to)
}

// checkProduce returns why none of a request's batches may be appended.
func checkProduce(req *kmsg.ProduceRequest) error {
	switch {
	case req.Version < 3: // these versions are advertised only because older releases of librdkafka compress nothing otherwise
		return kerr.UnsupportedForMessageFormat
	case req.Acks < -1 || req.Acks > 1:
		return kerr.InvalidRequiredAcks
	}
	return nil
}

// The positions in a record batch of its format and of the low byte of its attributes.
const posMagic, posAttributes = 16, 22

// isZstd reports whether a record batch claims to be compressed with zstd.
func isZstd(k []byte) bool {
	const codecMask, zstd = 7, 4
	return len(k) > posAttributes && k[posMagic] == 2 && k[posAttributes]&codecMask == zstd
}

// await waits for the partition's answer, and fills in the result if the batch is in the log.
func (b *pendingBatch) await(ctx context.Context) error {
	if b.err != nil {
		return b.err
	}
	var ack backend.Ack
	select {
	case ack = <-b.ack:
	case <-ctx.Done():
		select { // the time may have run out while earlier batches were awaited
		case ack = <-b.ack:
		default:
			return protocol.Errorf(protocol.CodeTimeout, "the batch was not committed within the request's timeout, but may still be")
		}
	}
	if err := b.queued.Finish(ack); err != nil {
		return err
	}
	if err := b.queued.AwaitCopies(ctx); errors.Is(err, backend.ErrNotEnoughReplicas) {
		return refusef(kerr.NotEnoughReplicasAfterAppend, "%v", err)
	} else if err != nil {
		return err
	}
	b.result.BaseOffset, b.result.LogStartOffset = int64(ack.Offset), int64(b.queued.Start)
	if ms := b.queued.LogAppendTime; ms != 0 {
		b.result.LogAppendTime = ms
	}
	return nil
}

func produceErrorCode(err error, version int16) int16 {
	if fromCoordinator(err) { // as in Kafka, because every client retries that code, and knows that nothing was appended
		return joinErrorCode(err, version >= 11, kerr.NotEnoughReplicas)
	}
	switch {
	case errors.Is(err, backend.ErrResend), errors.Is(err, backend.ErrNotEnoughReplicas): // the former for the same reason
		return kerr.NotEnoughReplicas.Code
	case errors.Is(err, batch.ErrTimestampOutOfRange):
		return kerr.InvalidTimestamp.Code
	case errors.Is(err, backend.ErrExceedsSegment):
		return kerr.RecordListTooLarge.Code
	}
	switch backend.AsError(err).Code {
	case protocol.CodeInvalidRequest, protocol.CodeUnsupported:
		return kerr.InvalidRecord.Code
	case protocol.CodeProducerUnknown: // clients answer UNKNOWN_PRODUCER_ID by starting over, even if an earlier batch only needs a retry
		return kerr.OutOfOrderSequenceNumber.Code
	}
	return errorCode(err)
}

// errorRecords lists the records that have caused a refusal, as far as they are known.
func errorRecords(err error) (all []kmsg.ProduceResponseTopicPartitionErrorRecord) {
	if blamed, ok := errors.AsType[*backend.RecordsError](err); ok {
		for i := range blamed.Records {
			r := &blamed.Records[i]
			all = append(all, kmsg.ProduceResponseTopicPartitionErrorRecord{RelativeOffset: r.Index, ErrorMessage: &r.Message})
		}
	}
	return all
}
