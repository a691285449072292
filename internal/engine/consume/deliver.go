package consume

import (
	"fmt"

	"github.com/trunkline/trunkline/protocol"
	"github.com/trunkline/trunkline/protocol/batch"
	"github.com/trunkline/trunkline/protocol/wire"
)

// delivery is what Fill is about to read, decided under the consumer's lock and read without it.
type delivery struct {
	due        bool
	activation protocol.Activation
	from       protocol.Offset
	until      protocol.Offset // no batch that begins here or later
	credit     int64
}

// deliver passes one run of batches to sink, preceded by a gap if retention has removed records meanwhile.
func (c *Consumer) deliver(sink Sink, d delivery) error {
	start, next := c.p.Bounds()
	from := d.from
	if from < start {
		if from = min(start, d.until); !c.reportGap(sink, d, start) {
			return nil
		}
	}
	if from >= min(next, d.until) {
		return nil
	}
	buf := sink.BatchBuffer()
	first := len(buf)
	limit := int(min(d.credit, int64(c.m.cfg.ChunkBytes)))
	buf, err := c.p.Read(from, limit, buf)
	if err != nil {
		return c.readFailed(from, err)
	}
	if c.keys == nil && !c.sparse && from < c.p.TailStart() && c.p.Compacted() {
		return errClientTooOld // it would take the sparse batches for aborted ones
	}
	if c.keys != nil && from < c.p.TailStart() {
		return nil // compaction overtook the read, and the selection must check for expired tombstones
	}
	buf = c.withoutResent(buf, first)
	if !c.sparse {
		if buf, err = beginDense(buf, first, from); err != nil {
			return protocol.Errorf(protocol.CodeCorruptLog, "the batch at offset %d of the log: %v", from, err)
		}
	}
	upTo, size, kafka, err := checkBatches(buf[first:], from, d.until)
	if err != nil {
		return err
	}
	if !c.sparse {
		if size, upTo = leadingRun(buf[first : first+size]); size == 0 {
			c.skipAborted(sink, d, from, upTo)
			return nil
		}
	}
	if kafka {
		if buf, upTo, err = convertToNative(buf[:first+size], first, limit); err != nil {
			return protocol.Errorf(protocol.CodeCorruptLog, "a batch from offset %d of the log on: %v", from, err)
		}
		size = len(buf) - first
	}
	if !c.advance(d, upTo, size) {
		return nil // the activation ended during the read, so these records belong to another consumer
	}
	sink.Deliver(wire.DeliverHeader{Activation: d.activation, Next: upTo}, buf[:first+size])
	c.countDelivery(size, c.p.Gaps().Count(from, upTo))
	return nil
}

func (c *Consumer) countDelivery(bytes int, records uint64) {
	c.m.metrics.delivered(bytes, records)
	if records > 0 {
		c.delivered.Store(true)
	}
}

// HasDelivered reports whether the stream has carried a record.
func (c *Consumer) HasDelivered() bool { return c.delivered.Load() }

// convertToNative replaces the batches in buf[first:] by their native forms, and returns the offset after the last one.
// Conversion can make a batch much larger, so it leaves out those after the one that reaches limit, and any that would
// not fit in the frame. The first batch always fits.
func convertToNative(buf []byte, first, limit int) (_ []byte, next protocol.Offset, _ error) {
	stored := readBuffers.Get().(*[]byte)
	defer readBuffers.Put(stored)
	rest := append((*stored)[:0], buf[first:]...)
	if cap(rest) <= maxPooledBytes {
		*stored = rest
	}
	for buf = buf[:first]; len(rest) > 0 && len(buf)-first < limit; {
		h, err := batch.ParseHeader(rest)
		if err != nil {
			return nil, 0, err
		}
		end := len(buf)
		if buf, err = batch.AppendNative(buf, rest[:h.Length]); err != nil {
			return nil, 0, err
		}
		if len(buf)-first > protocol.MaxDeliverBytes {
			return buf[:end], next, nil
		}
		next, rest = h.Next(), rest[h.Length:]
	}
	return buf, next, nil
}

// reportGap moves the position to the start of the log if the activation still holds, and reports whether it does.
func (c *Consumer) reportGap(sink Sink, d delivery, start protocol.Offset) bool {
	to := min(start, d.until)
	if !c.advance(d, to, 0) {
		return false
	}
	sink.Gap(&wire.Gap{From: d.from, To: to})
	c.m.metrics.gaps.Inc()
	return true
}

// advance moves the position if the activation still holds, and reports that.
func (c *Consumer) advance(d delivery, to protocol.Offset, size int) bool {
	c.mu.Lock()
	defer c.mu.Unlock()
	if !c.active || c.activation != d.activation {
		return false
	}
	c.pos = to
	c.credit -= int64(size)
	return true
}

// readFailed turns an error of the log into the end of the stream, unless retention has passed the position meanwhile: then the next Fill
// tells the gap, whatever was wrong with the records.
func (c *Consumer) readFailed(from protocol.Offset, err error) error {
	if start, _ := c.p.Bounds(); from < start || c.keys != nil && from < c.p.TailStart() {
		return nil
	}
	return readError(from, err)
}

func readError(from protocol.Offset, err error) *protocol.Error {
	e := wire.ErrorFrom(fmt.Errorf("read at offset %d: %w", from, err))
	return e.Err()
}

// checkBatches walks the headers of whole batches up to the first that begins at until, and returns the offset
// after the last one, the bytes they take, and whether any is in the Kafka format. The first must hold from, and each
// must begin where the one before ended: what is delivered has no holes.
func checkBatches(b []byte, from, until protocol.Offset) (at protocol.Offset, size int, kafka bool, _ error) {
	at = from
	for size < len(b) {
		h, err := batch.ParseHeader(b[size:])
		if err != nil || int64(h.Length) > int64(len(b)-size) {
			return 0, 0, false, protocol.Errorf(protocol.CodeCorruptLog, "batch at offset %d of the log: %v", at, err)
		}
		if h.BaseOffset > at || h.Next() <= at || size > 0 && h.BaseOffset != at {
			return 0, 0, false, protocol.Errorf(protocol.CodeCorruptLog, "the log returned records [%d, %d) for offset %d",
				h.BaseOffset, h.Next(), at)
		}
		if h.BaseOffset >= until {
			break
		}
		at, size, kafka = h.Next(), size+int(h.Length), kafka || h.Kafka
	}
	if size == 0 {
		return 0, 0, false, protocol.Errorf(protocol.CodeInternal, "the log returned nothing at offset %d", from)
	}
	return at, size, kafka, nil
}
