package client

import (
	"context"
	"io"
	"time"

	"github.com/trunkline/trunkline/client/internal/cluster"
	"github.com/trunkline/trunkline/client/internal/conn"
	"github.com/trunkline/trunkline/client/internal/outbox"
	"github.com/trunkline/trunkline/protocol"
	"github.com/trunkline/trunkline/protocol/batch"
	"github.com/trunkline/trunkline/protocol/wire"
)

// oncePartition is what a call of PublishOnce sends to one partition.
type oncePartition struct {
	p         *Producer
	open      wire.ProduceOpen
	opened    *wire.ProduceOpenOK // the latest answer
	batches   []*onceBatch        // that are not acknowledged yet
	first     protocol.Sequence   // if the partition takes digests
	sent      protocol.Sequence
	unknown   bool // the first of the batches may have been appended
	conflicts bool // the key has begun at another sequence
	tooLate   bool // the delay of a record outlasts the retention

	all      []*onceBatch
	ackedEnd protocol.Offset // after the last acknowledged record
}

type onceBatch struct {
	builder *batch.Builder
	size    int  // unlike the builder's, it does not depend on the moment of the call
	alone   bool // its only record has a condition
	results []*PublishResult
}

func (o *oncePartition) add(it *outbox.Item, result *PublishResult) error {
	limit := o.p.c.cluster.Limits().MaxBatchBytes / 2 // which leaves room for the headers that a broker adds
	n := len(o.batches)
	lastHasRoom := n > 0 && !o.batches[n-1].alone && o.batches[n-1].size+it.Size <= limit
	if it.Alone || !lastHasRoom {
		if n == protocol.MaxInFlightBatches { // a partition remembers no more offsets of one producer
			return protocol.Errorf(protocol.CodeLimitExceeded, "the records need more than %d batches in one partition: use several idempotency keys", n)
		}
		o.batches = append(o.batches, &onceBatch{builder: batch.NewBuilder(batch.None), alone: it.Alone})
	}
	b := o.batches[len(o.batches)-1]
	b.size, b.results = b.size+it.Size, append(b.results, result)
	return b.builder.Add(it.Record)
}

// publish sets the results of the partition's records.
func (o *oncePartition) publish(ctx context.Context) {
	o.all = o.batches
	o.failAll(o.run(ctx))
}

func (o *oncePartition) failAll(cause error) {
	for len(o.batches) > 0 {
		o.fail(cause)
	}
}

func (o *oncePartition) firstErr() error {
	for _, b := range o.all {
		if err := b.results[0].Err; err != nil {
			return err
		}
	}
	return nil
}

// claim opens the key with its first sequence, and sends no batch.
func (o *oncePartition) claim(ctx context.Context) (*wire.ProduceOpenOK, error) {
	o.open.Claim = o.first
	err := o.run(ctx)
	if o.opened == nil {
		return nil, err
	}
	return o.opened, nil
}

// run follows the partition's leader until all batches are answered.
func (o *oncePartition) run(ctx context.Context) error {
	c := o.p.c
	err := c.cluster.Run(ctx, cluster.Follow{
		Partition: protocol.TopicPartition{Topic: o.open.Topic, Partition: o.open.Partition},
		May:       &wire.ExplainAccess{Role: protocol.RolePublish, Topic: o.p.topic},
	}, o.session)
	if ctx.Err() != nil {
		err = contextErr(ctx)
	}
	return c.closedOr(err)
}

// fail gives up the first batch.
func (o *oncePartition) fail(cause error) {
	err := &PublishError{Outcome: NotAppended, Topic: o.p.topic, Partition: o.open.Partition, Err: cause}
	if o.unknown {
		err.Outcome = Unknown
	}
	for _, r := range o.batches[0].results {
		r.Err, r.Receipt = err, Receipt{}
	}
	o.batches, o.unknown = o.batches[1:], false
}

func (o *oncePartition) session(ctx context.Context, cn *conn.Conn, _ cluster.Leader) (progress bool, _ error) {
	st, err := cn.OpenStream(ctx)
	if err != nil {
		return false, err
	}
	defer st.Abort()
	defer cn.Watch()()
	defer context.AfterFunc(ctx, st.Abort)()
	var ok wire.ProduceOpenOK
	if err := exchangeFrames(st, wire.AppendFrame(nil, protocol.KindProduceOpen, &o.open), protocol.KindProduceOpenOK, ok.Decode); err != nil {
		return false, err
	}
	o.opened = &ok
	if _, lost := ok.Skipped.Gaps().Lost(o.ackedEnd); lost { // the batches that have survived are recognised as repeats
		o.batches, o.sent, o.ackedEnd = o.all, 0, 0
	}
	for ; len(o.batches) > 0; progress = true {
		if err := o.send(st, &ok); err != nil {
			return progress, err
		}
	}
	return true, cluster.Stop(io.EOF)
}

// send appends the first batch, or learns where an earlier call has appended it.
func (o *oncePartition) send(st *conn.Stream, opened *wire.ProduceOpenOK) error {
	b, sequence := o.batches[0], o.sent
	if opened.Digests {
		sequence += o.first
	}
	b.builder.Pack((&compressor{kind: AutoCompression}).choose(b.size))
	data, err := b.builder.Build(nil, opened.Producer, protocol.IdempotencyEpoch, sequence)
	if err != nil {
		return cluster.Stop(err)
	}
	var ack wire.ProduceAck
	if err := exchangeFrames(st, wire.AppendFrame(nil, protocol.KindProduce, rawBody(data)), protocol.KindProduceAck, ack.Decode); err != nil {
		o.unknown = true
		return err
	}
	switch {
	case ack.Code == protocol.CodeOutOfSequence || ack.Code == protocol.CodeProducerUnknown:
		o.conflicts = o.sent == 0
		return errOtherRecords
	case ack.Code != 0:
		o.unknown = o.unknown || ack.Code.Outcome() == Unknown
		return &protocol.Error{Code: ack.Code, Message: ack.Message, Leader: ack.Leader, Epoch: ack.Epoch}
	}
	o.sent, o.unknown = o.sent+protocol.Sequence(len(b.results)), false
	if ack.Rejected != 0 {
		o.fail(&protocol.Error{Code: ack.Rejected, Message: ack.Message})
		return nil
	}
	for i, r := range b.results {
		r.Err, r.Receipt = nil, Receipt{
			TopicID: o.open.Topic, Partition: o.open.Partition, Offset: ack.BaseOffset + protocol.Offset(i), Epoch: ack.Epoch, Duplicate: ack.Duplicate,
		}
	}
	o.batches, o.ackedEnd = o.batches[1:], ack.BaseOffset+protocol.Offset(len(b.results))
	return nil
}

// rawBody is the body of a frame that is already encoded.
type rawBody []byte

func (b rawBody) Append(dst []byte) []byte { return append(dst, b...) }

// exchangeFrames sends a frame and decodes the answer.
func exchangeFrames(st *conn.Stream, frame []byte, answer protocol.Kind, decode func([]byte) error) error {
	_ = st.Write(frame) // if the broker has stopped reading, its answer says why
	defer time.AfterFunc(openTimeout, st.Abort).Stop()
	body, err := st.Expect(answer)
	if err != nil {
		return err
	}
	return decode(body)
}
