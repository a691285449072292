package backend

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"math"
	"time"

	"github.com/trunkline/trunkline/internal/kafkasettings"
	"github.com/trunkline/trunkline/internal/wait"
	"github.com/trunkline/trunkline/protocol"
	"github.com/trunkline/trunkline/protocol/batch"
)

// These refusals of Kafka batches have no native code.
var (
	// ErrNotEnoughReplicas means that fewer replicas are in sync than the topic's min.insync.replicas.
	ErrNotEnoughReplicas = errors.New("too few replicas are in sync")
	// ErrExceedsSegment means that a batch is larger than the topic's segment.bytes.
	ErrExceedsSegment = errors.New("the batch does not fit in a segment")
)

// defaultKafkaBatchBytes makes limits.max_record the counterpart of Kafka's message.max.bytes, whose default is 12
// bytes more.
func (b *Backend) defaultKafkaBatchBytes() int {
	const offsetAndLength = 12
	return b.cfg.MaxRecordBytes + offsetAndLength
}

// check validates a Kafka batch as [Producer.check] does a native one, and returns its stored form. As in Kafka, the
// limit on its size applies to what is sent and to what the topic's codec makes of that. The protocol's limit on a
// batch bounds what it may decompress to.
func (w *TopicWriter) check(pr *Producer, raw []byte, rules *kafkasettings.ProduceRules, logAppendTime int64) (batch.Header, []byte, error) {
	b := pr.p.b
	limit := cmp.Or(int(w.topic.Config.MaxKafkaBatchBytes), b.defaultKafkaBatchBytes())
	now := b.cfg.Now().UnixMilli()
	opts := batch.KafkaOptions{
		LogAppendTime: logAppendTime, Compression: rules.Compression, MaxCompressedRecordBytes: rules.MaxRecordBytes,
		Timestamps: &batch.TimeRange{Earliest: now - rules.BeforeMillis, Latest: now + min(rules.AfterMillis, math.MaxInt64-now)},
	}
	if len(raw) > limit {
		return batch.Header{}, nil, protocol.Errorf(protocol.CodeBatchTooLarge, "the batch has %d bytes, and the topic's max.message.bytes allows %d", len(raw), limit)
	}
	h, data, err := b.wrapKafka(raw, opts)
	if errors.Is(err, batch.ErrTimestampOutOfRange) {
		err = w.blameRecords(raw, opts, err)
	}
	if err != nil {
		return h, nil, err
	}
	size := len(raw)
	if rules.Compression != "" {
		size = h.KafkaSize(data)
	}
	var margin int
	// Kafka's compressor may need fewer bytes, and what it accepts must be accepted.
	if rules.Compression != "uncompressed" {
		margin = limit/4 + 64
	}
	if size > limit+margin {
		return h, nil, protocol.Errorf(protocol.CodeBatchTooLarge,
			"the batch has %d bytes with compression.type=%s, and the topic's max.message.bytes allows %d", size, rules.Compression, limit)
	}
	var sentAt int64
	if logAppendTime != 0 {
		sentAt = batch.KafkaBaseTimestamp(raw)
	}
	data, err = pr.inspect(&h, data, sentAt)
	mayLackKeys := err != nil && w.topic.Config.Compacted && AsError(err).Code == protocol.CodeInvalidRequest
	job, isJob := errors.AsType[*jobError](err)
	switch {
	case isJob:
		err = &RecordsError{Err: job.error, Records: []RecordError{{job.index, AsError(job.error).Message}}}
	case mayLackKeys:
		err = w.blameRecords(raw, opts, err)
	case err == nil && rules.SegmentBytes > 0 && size > rules.SegmentBytes:
		err = fmt.Errorf("%w: it has %d bytes, and the topic's segment.bytes is %d", ErrExceedsSegment, size, rules.SegmentBytes)
	}
	return h, data, err
}

// wrapKafka is [batch.FromKafka] within the bound on batches that are being decompressed.
func (b *Backend) wrapKafka(raw []byte, opts batch.KafkaOptions) (batch.Header, []byte, error) {
	b.inspectSlots <- struct{}{}
	defer func() { <-b.inspectSlots }()
	data, err := batch.FromKafka(nil, raw, opts)
	if err != nil {
		return batch.Header{}, nil, err
	}
	h, err := batch.ParseHeader(data)
	return h, data, err
}

// requireInSync refuses a batch while too few replicas are in sync. As in Kafka, a minimum above the number of replicas
// asks for all of them. Raft itself ensures a minimum of up to a majority.
func (q *Queued) requireInSync(minimum int) error {
	if minimum <= 1 {
		return nil
	}
	inSync, voters, leads := q.replication.InSync(q.tp)
	minimum = min(minimum, voters)
	if !leads || minimum <= voters/2+1 {
		return nil
	}
	q.copies = minimum
	if inSync < minimum {
		return fmt.Errorf("%w: %d of %d, and the topic's min.insync.replicas needs %d", ErrNotEnoughReplicas, inSync, voters, minimum)
	}
	return nil
}

// AwaitCopies waits until as many replicas have stored an acknowledged batch as the topic's min.insync.replicas needs.
// The batch stays in the log if that fails.
func (q *Queued) AwaitCopies(ctx context.Context) error {
	if q.copies == 0 {
		return nil
	}
	// Raft reports only the majority's progress, so this polls. The other followers are usually a moment behind it.
	const firstPause, longestPause = 200 * time.Microsecond, 50 * time.Millisecond
	// A producer without an ID would write the batch twice after a refusal, so a follower gets as long as Kafka's
	// replica.lag.time.max.ms gives it.
	const patience = 30 * time.Second
	begun := time.Now()
	count, leads := q.replication.Copies(q.tp)
	for pause := firstPause; leads; pause = min(2*pause, longestPause) {
		if count() >= q.copies {
			return nil
		}
		var inSync int
		inSync, _, leads = q.replication.InSync(q.tp)
		if leads && inSync < q.copies && time.Since(begun) >= patience {
			return fmt.Errorf("%w: the batch was appended, but fewer than %d replicas have it", ErrNotEnoughReplicas, q.copies)
		}
		if !wait.For(ctx, pause) {
			return protocol.Errorf(protocol.CodeTimeout, "the batch was appended, but fewer than %d replicas have it yet", q.copies)
		}
	}
	return protocol.Errorf(protocol.CodeNotLeader, "the batch was appended, but the leader changed before %d replicas had it", q.copies)
}
