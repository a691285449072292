package client

import (
	"context"
	"errors"
	"fmt"
	"io"
	"iter"
	"time"

	"github.com/trunkline/trunkline/client/internal/cluster"
	"github.com/trunkline/trunkline/client/internal/conn"
	"github.com/trunkline/trunkline/internal/wait"
	"github.com/trunkline/trunkline/protocol"
	"github.com/trunkline/trunkline/protocol/batch"
	"github.com/trunkline/trunkline/protocol/wire"
)

// Reader reads a topic without a subscription. Nothing is acknowledged or stored, and every reader receives every
// record. Each partition's records arrive in offset order and without duplicates, even across reconnects and leader
// changes.
type Reader struct{ s *consumer }

// Reader opens a reader. With StartAt(Latest()) or [AtOffsets], it waits until every partition's start position has
// been determined.
func (c *Client) Reader(ctx context.Context, topic string, opts ...ReaderOption) (*Reader, error) {
	cfg := defaultConsume()
	for _, o := range opts {
		o.applyReader(&cfg)
	}
	if err := cfg.validateBounds(); err != nil {
		return nil, fmt.Errorf("trunkline: reader: %w", err)
	}
	t, err := c.topicIn(ctx, cfg.view, topic)
	if err != nil {
		return nil, fmt.Errorf("trunkline: reader: %w", c.explainNotFound(ctx, err, protocol.RoleConsume, topic, ""))
	}
	defer c.cluster.Release(topic)
	if len(cfg.partitions) == 0 {
		for i := range t.Partitions {
			cfg.partitions = append(cfg.partitions, protocol.Partition(i))
		}
	}
	for _, p := range cfg.partitions {
		if int64(p) >= int64(len(t.Partitions)) {
			return nil, fmt.Errorf("trunkline: reader: %w", protocol.Errorf(protocol.CodePartitionUnknown,
				"partition %d does not exist: the topic has %d", p, len(t.Partitions)))
		}
	}
	if cfg.replica != 0 && !c.hasBroker(cfg.replica) {
		return nil, fmt.Errorf("trunkline: reader: %w", protocol.Errorf(protocol.CodeNotFound,
			"no broker %d in the cluster", cfg.replica))
	}
	r := &Reader{newConsumer(c, topic, t.ID, "", cfg)}
	if !c.register(r, topic) {
		return nil, ErrClosed
	}
	parts := r.s.read(cfg.partitions)
	if cfg.start.fixed() {
		if err := r.s.awaitOpened(ctx, parts); err != nil {
			expired, stop := context.WithCancel(context.Background())
			stop()
			_ = r.Close(expired)
			return nil, fmt.Errorf("trunkline: reader: %w", err)
		}
	}
	return r, nil
}

// Receive returns the next message. With [StopAtEnd], it returns [io.EOF] after the last one. An [*UnreadableError]
// reports records that were skipped.
func (r *Reader) Receive(ctx context.Context) (*Message, error) { return r.s.receive(ctx) }

// Messages returns an iterator that calls Receive. It stops after yielding any error other than an [*UnreadableError].
// At [io.EOF] or when the reader is closed, it stops without an error.
func (r *Reader) Messages(ctx context.Context) iter.Seq2[*Message, error] {
	return messages(ctx, r.s.receive)
}

// Close closes the reader.
func (r *Reader) Close(ctx context.Context) error {
	defer r.s.c.unregister(r)
	return r.s.close(ctx, nil)
}

// Fetch waits for one message, like Receive, and returns it with any others that are already buffered, up to a total of
// most.
func (r *Reader) Fetch(ctx context.Context, most int) ([]*Message, error) {
	return r.s.fetch(ctx, most)
}

// Batch holds the records of one append to a partition, in the encoding of package [batch]. These are the bytes that
// the producer sealed and that every replica stores. The checksums have been verified, but the records have not been
// decoded.
type Batch struct {
	Topic     protocol.TopicID
	Partition protocol.Partition
	Header    batch.Header
	Bytes     []byte // owned by the caller
}

// BatchReader reads a topic like a [Reader], but a whole batch at a time, for making exact copies. Each batch is
// delivered once. The first batch of a partition may begin before the requested offset.
type BatchReader struct{ r *Reader }

// BatchReader opens a batch reader; see [Client.Reader].
func (c *Client) BatchReader(ctx context.Context, topic string, opts ...ReaderOption) (*BatchReader, error) {
	r, err := c.Reader(ctx, topic, opts...)
	if err != nil {
		return nil, err
	}
	return &BatchReader{r}, nil
}

// Receive returns the next batch. With [StopAtEnd], it returns [io.EOF] after the last one. Hooks are not called for
// batches.
func (r *BatchReader) Receive(ctx context.Context) (*Batch, error) {
	return await(ctx, r.r.s, func() (*Batch, error) { return takeBy(r.r.s, (*partitionConsumer).popBatch) })
}

// Close closes the reader.
func (r *BatchReader) Close(ctx context.Context) error { return r.r.Close(ctx) }

// popBatch returns the next batch without decoding it. Called with mu held, and never mixed with pop.
func (f *partitionConsumer) popBatch() (*Batch, popResult) {
	if !f.hasRecords() {
		return nil, gotNothing
	}
	next := f.buf[0]
	if next.gap != nil {
		return nil, f.nextBatch()
	}
	f.buf[0] = fetched{}
	f.buf = f.buf[1:]
	f.freed += len(next.bytes)
	f.returnCredit()
	if next.header.BaseOffset >= f.end {
		return nil, gotBatchEnd
	}
	f.pos = next.header.Next()
	return &Batch{Topic: f.s.topicID, Partition: f.partition, Header: next.header, Bytes: next.bytes}, gotBatch
}

// readerPartition is the consumeMode of a reader, which tracks its own position. Guarded by consumer.mu.
type readerPartition struct {
	*partitionConsumer
	epoch      protocol.Epoch // of the newest batch that was received
	beyond     bool           // the leader's log was found to end below pos
	truncation truncation
}

// truncation describes what a reader had already read from a log that lost its end: the batches up to this epoch and
// end offset. The zero value means nothing.
type truncation struct {
	epoch protocol.Epoch
	end   protocol.Offset
}

func (f *readerPartition) request(o *wire.ConsumeOpen, _ bool) {
	switch {
	case f.beyond:
		o.From = wire.From{Kind: wire.FromEarliest}
	case f.wasOpened:
		o.From = wire.From{Kind: wire.FromOffset, Value: uint64(f.pos)}
	}
}

// attach sets where the stream begins. A leader whose log ends below the reader's position has lost committed records, unless it was
// deposed and does not know it yet. Others take their offsets: the reader goes through the log again for what is new to it.
func (f *readerPartition) attach(ok *wire.ConsumeOpenOK) error {
	switch {
	case !f.wasOpened:
		f.pos = ok.From
		if f.s.cfg.stopAtEnd {
			f.end = ok.Next
		}
	case f.beyond && (ok.Next >= f.pos || ok.Epoch < f.epoch):
		f.beyond = false
		return cluster.Retry(fmt.Errorf("the log ends at offset %d in epoch %d", ok.Next, ok.Epoch))
	case f.beyond:
		f.beyond = false
		f.truncation = truncation{epoch: f.epoch, end: ok.Next}
		f.pos = ok.From
		if f.s.cfg.stopAtEnd {
			f.end = min(f.end, ok.Next)
		}
	case ok.From > f.pos:
		f.buf = append(f.buf, fetched{gap: &Gap{Partition: f.partition, From: f.pos, To: ok.From}})
	}
	f.received, f.live = ok.From, true
	f.s.offer(f.partitionConsumer)
	return nil
}

// alreadyRead reports whether a reader had a batch before the log lost its end. The first one that it did not have ends that.
func (f *readerPartition) alreadyRead(h *batch.Header) bool {
	if h.Epoch > f.truncation.epoch || h.Next() > f.truncation.end {
		f.truncation = truncation{}
		return false
	}
	return true
}

func (f *readerPartition) detach() { f.live = f.live && f.complete }

// refused notes whether the position that the reader comes back with is refused. Only a leader has all there is: another replica gets there.
func (f *readerPartition) refused(err error, opening bool) error {
	if opening {
		f.beyond = errors.Is(err, ErrOffsetOutOfRange) && f.wasOpened && f.s.cfg.replica == 0
	}
	if f.received < f.end {
		return err
	}
	f.complete = true
	f.s.offer(f.partitionConsumer)
	wait.Signal(f.s.wake)
	return cluster.Stop(io.EOF)
}

func (f *readerPartition) open() bool { return f.live || f.complete }

func (f *readerPartition) handle(kind protocol.Kind, body []byte) error {
	return conn.Unexpected(kind, body, protocol.KindDeliver)
}

func (f *readerPartition) delivered(_ wire.DeliverHeader, list []fetched) error {
	for i := range list {
		h := &list[i].header
		if err := f.checkNext(h); err != nil {
			return err
		}
		f.epoch = h.Epoch
		// A broker resolves a start time in the future to the end of the log, so earlier batches can still arrive.
		if early := f.start.kind == startTime && h.AppendTime < int64(f.start.value); f.alreadyRead(h) || early {
			f.pos = h.Next()
		}
		f.keep(list[i])
	}
	return nil
}

func (f *readerPartition) compose(out []byte, _ time.Time) ([]byte, time.Duration, bool) {
	return f.credit(out), time.Hour, false
}
