package keyscan

import (
	"bytes"
	"fmt"
	"slices"
	"sort"
	"sync"

	"github.com/trunkline/trunkline/protocol"
	"github.com/trunkline/trunkline/protocol/batch"
)

const (
	// RecordOverhead estimates the memory of a decoded record without its contents. The next two do so for one of its
	// headers, and for a batch or run.
	RecordOverhead = 128
	headerOverhead = 48
	batchOverhead  = 128
	// A run ends with the batch that takes it past runBytes. It ends within a batch only if the records' overhead exceeds
	// maxRunOverhead, because a batch of tiny records takes dozens of times its size when it is decoded.
	runBytes       = 1 << 20
	maxRunOverhead = 8 << 20
)

// Record is a decoded record of the log.
type Record struct {
	batch.Record
	Batch  *batch.Header
	Offset protocol.Offset
}

// Run holds the records of a range of offsets. Brokers store what a producer has compressed without reading it, so a batch
// may be malformed. The run then covers its offsets, but has none of its records.
type Run struct {
	First, Next protocol.Offset
	Size        int     // estimated memory
	Batches     int     // how many were decoded
	Malformed   []error // one for each such batch

	records  []Record
	unpacked int  // the size of the batches without compression
	borrows  bool // the records may point into the input
}

// From returns the records from an offset on.
func (r *Run) From(o protocol.Offset) []Record {
	return r.records[sort.Search(len(r.records), func(i int) bool { return r.records[i].Offset >= o }):]
}

// Decode fills the run from consecutive batches, of which the first must contain the offset from. The run may end before
// they do, and does not point into them.
func (r *Run) Decode(batches []byte, from protocol.Offset) error {
	clear(r.records)
	*r = Run{First: from, Next: from, Size: batchOverhead, records: r.records[:0], borrows: r.borrows}
	for r.Batches == 0 || len(batches) > 0 && r.Size < runBytes {
		var h batch.Header
		b, rest, err := batch.Split(batches)
		if err == nil {
			// The broker verified the checksum when the batch arrived, so a mismatch is damage, which must not be skipped.
			h, err = batch.Check(b, protocol.MaxBatchBytesLimit)
		}
		if err == nil && (h.BaseOffset > r.Next || h.Next() <= r.Next) {
			err = fmt.Errorf("it has the offsets from %d up to %d", h.BaseOffset, h.Next())
		}
		if err != nil {
			return protocol.Errorf(protocol.CodeCorruptLog, "batch at offset %d of the log: %v", r.Next, err)
		}
		if err := r.add(b, &h); err != nil {
			r.Malformed = append(r.Malformed, fmt.Errorf("the batch of producer %s at offset %d: %w", h.Producer, h.BaseOffset, err))
		}
		if r.Batches++; r.Next < h.Next() {
			break
		}
		batches = rest
	}
	return nil
}

// add extends the run by a batch, and returns an error if that is malformed.
func (r *Run) add(b []byte, h *batch.Header) error {
	from, kept := r.Next, len(r.records)
	if h.Compression == batch.None && !r.borrows {
		b = bytes.Clone(b)
	}
	size := batchOverhead + int(min(h.Unpacked(b), protocol.MaxBatchBytesLimit))
	r.Next, r.Size, r.unpacked = h.Next(), r.Size+size, r.unpacked+size
	it, err := batch.Records(b, batch.ReadOptions{Checked: true})
	if err != nil {
		return err
	}
	r.First = min(r.First, h.BaseOffset) // other readers may need the records before the requested one
	overhead := 0
	for rec, ok := it.Next(); ok; rec, ok = it.Next() { // always to the end, so that all runs agree on what is malformed
		switch o := it.Offset(); {
		case overhead <= maxRunOverhead:
		case o <= from: // the requested record is in a later part of the batch
			r.records, r.First, overhead = nil, o, 0
		default:
			r.Next = min(r.Next, o)
			continue
		}
		r.records = append(r.records, Record{rec, h, it.Offset()})
		overhead += RecordOverhead + headerOverhead*len(rec.Headers)
	}
	if it.Err() != nil {
		r.records, r.Next = slices.Clone(r.records[:kept]), h.Next()
		return it.Err()
	}
	r.Size += overhead
	return nil
}

// Each visits the records of batches from an offset on, and reports each malformed batch to skipped. The batches need not
// be consecutive. A record is valid only during the call.
func Each(batches []byte, from protocol.Offset, visit func(*Record), skipped func(error)) error {
	l := newLogReader(nil)
	defer l.close()
	for len(batches) > 0 {
		b, rest, err := batch.Split(batches)
		if err != nil {
			return err
		}
		h, _ := batch.ParseHeader(b) // Split has done it too
		for at := max(from, h.BaseOffset); at < h.Next(); at = l.run.Next {
			if err := l.run.Decode(b, at); err != nil {
				return err
			}
			for _, err := range l.run.Malformed {
				skipped(err)
			}
			records := l.run.From(at)
			for i := range records {
				visit(&records[i])
			}
		}
		batches = rest
	}
	return nil
}

// logReader decodes one run after another into the same memory.
type logReader struct {
	partition      Partition
	buf            []byte
	run            Run
	read, unpacked int // bytes so far
}

var logReaders = sync.Pool{New: func() any { return &logReader{run: Run{borrows: true}} }}

func newLogReader(p Partition) *logReader {
	l := logReaders.Get().(*logReader)
	l.partition, l.read, l.unpacked = p, 0, 0
	return l
}

func (l *logReader) close() {
	clear(l.run.records)
	if l.partition, l.run.records = nil, l.run.records[:0]; cap(l.buf) <= 2*runBytes {
		logReaders.Put(l)
	}
}

// load is a [Loader] whose result is valid until the next call.
func (l *logReader) load(o protocol.Offset, maxBytes int) (_ *Run, err error) {
	if l.buf, err = l.partition.Read(o, maxBytes, l.buf[:0]); err != nil {
		return nil, err
	}
	err = l.run.Decode(l.buf, o)
	l.read, l.unpacked = l.read+len(l.buf), l.unpacked+l.run.unpacked
	return &l.run, err
}
