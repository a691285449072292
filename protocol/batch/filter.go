package batch

import (
	"encoding/binary"
	"slices"
	"sync"

	"github.com/klauspost/compress/zstd"

	"github.com/trunkline/trunkline/protocol"
)

// AppendFiltered appends a sparse batch that covers the offsets of the batch b, but holds only the records that keep
// selects. They retain their stamp, producer and sequence numbers. The result is compressed if b is and that saves space.
// It fails if b cannot be decoded, or if the records do not fit in one batch together with their offset deltas.
func AppendFiltered(dst, b []byte, keep func(protocol.Offset) bool) ([]byte, error) {
	it, err := Records(b, ReadOptions{})
	if err != nil {
		return dst, err
	}
	source := it.Header()
	if source.Imported() {
		source.ProducerEpoch = 0 // the result is no longer what the other replicas have
	}
	var w SparseWriter
	w.Reset(nil, source.BaseOffset)
	for r, ok := it.Next(); ok; r, ok = it.Next() {
		if !keep(it.Offset()) {
			continue
		}
		if err := w.Add(&source, it.Offset(), &r); err != nil {
			return dst, err
		}
	}
	if err := it.Err(); err != nil {
		return dst, err
	}
	sparse := w.Finish(source.Next())
	h, _ := ParseHeader(sparse) // it was just built
	switch {
	case len(sparse) == HeaderSize:
		return AppendEmpty(dst, &source), nil
	case int(h.Length) < len(sparse):
		return dst, tooLarge("the records at offsets %d to %d do not fit in one sparse batch", source.BaseOffset, source.Next()-1)
	}
	if source.Compression != None || source.Kafka && kafkaAttributes(b[kafkaStart:])&kafkaCodecMask != codecNone {
		sparse = compressSparse(sparse, h)
	}
	return append(dst, sparse...), nil
}

// filterEncoders also compress data without repetitions, as gzip does. Otherwise, what is left of a Kafka batch could
// take much more than its share of the original.
var filterEncoders = sync.Pool{New: func() any { return newZstdEncoder(true) }}

// compressSparse returns the batch b compressed with zstd if that is smaller, and otherwise b.
func compressSparse(b []byte, h Header) []byte {
	w := filterEncoders.Get().(*zstd.Encoder)
	defer filterEncoders.Put(w)
	records := b[HeaderSize:]
	out := w.EncodeAll(records, binary.BigEndian.AppendUint32(make([]byte, HeaderSize, len(b)), uint32(len(records))))
	if len(out) >= len(b) {
		return b
	}
	h.Compression = Zstd
	writeHeader(out, &h)
	return out
}

// AppendDense converts the sparse batch b, from one of its offsets on, for code that expects a batch to have either all
// of its records or none. Each run of adjacent records becomes a version 1 batch, and each hole an empty batch. It stops
// after the batch with which it has appended maxBytes. The batch b may lie in the spare capacity of dst.
func AppendDense(dst, b []byte, from protocol.Offset, maxBytes int) ([]byte, error) {
	it, err := Records(slices.Clone(b), ReadOptions{})
	if err != nil {
		return dst, err
	}
	h, out, run := it.Header(), dst, NewBuilder(None)
	r, ok := it.Next()
	for ok && it.Offset() < from {
		r, ok = it.Next()
	}
	for from < h.Next() && len(out)-len(dst) < maxBytes {
		base, start := from, len(out)
		if !ok || it.Offset() > from {
			if from = h.Next(); ok {
				from = it.Offset()
			}
			out = AppendEmpty(out, &Header{BaseOffset: base, Count: uint32(from - base), Epoch: h.Epoch, AppendTime: h.AppendTime})
			continue
		}
		for run.Reset(); ok && it.Offset() == from; r, ok = it.Next() {
			if err := run.Add(r); err != nil {
				return dst, err
			}
			from++
		}
		if out, err = run.Build(out, h.Producer, h.ProducerEpoch, sequenceAt(&h, base)); err != nil {
			return dst, err
		}
		Stamp(out[start:], base, h.Epoch, h.AppendTime)
	}
	if err := it.Err(); err != nil {
		return dst, err
	}
	return out, nil
}

// Empty reports whether the batch only covers offsets, and has no records.
func (h *Header) Empty() bool { return h.Length == HeaderSize }
