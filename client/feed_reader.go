package client

import (
	"errors"
	"fmt"
	"io"
	"time"

	"github.com/trunkline/trunkline/client/internal/cluster"
	"github.com/trunkline/trunkline/client/internal/conn"
	"github.com/trunkline/trunkline/protocol"
	"github.com/trunkline/trunkline/protocol/batch"
	"github.com/trunkline/trunkline/protocol/wire"
)

// readerPartition is the feed of a reader, which remembers its position itself. Guarded by consumer.mu.
type readerPartition struct {
	*partitionConsumer
	epoch      protocol.Epoch // of the newest batch that was received
	beyond     bool           // the leader's log was found to end below pos
	truncation truncation
}

// truncation tells what a reader had of a log that lost its end: batches of no newer epoch that end no higher. The zero value is nothing.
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
	f.s.signal()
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
