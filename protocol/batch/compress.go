package batch

import (
	"fmt"
	"slices"
	"sync"

	"github.com/klauspost/compress/s2"
	"github.com/klauspost/compress/zstd"

	"github.com/trunkline/trunkline/protocol"
)

// zstdWindow bounds what an encoder and a decoder remember, and with it their memory.
const zstdWindow = 1 << 20

// Coders are dear to make (about a MiB each) and are reused. With concurrency 1 and whole buffers they
// run on the caller's goroutine and own none, so the pools may drop them without closing.
var (
	zstdEncoders = sync.Pool{New: func() any { return newZstdEncoder(false) }}
	zstdDecoders = sync.Pool{New: func() any { return newZstdDecoder(true) }}
)

// scratches are memory to pack into, which takes more room than is used in the end.
var scratches = sync.Pool{New: func() any { return new([]byte) }}

func newZstdEncoder(allLiterals bool) *zstd.Encoder {
	w, err := zstd.NewWriter(nil,
		zstd.WithEncoderConcurrency(1),
		zstd.WithEncoderLevel(zstd.SpeedFastest),
		zstd.WithAllLitEntropyCompression(allLiterals),
		zstd.WithWindowSize(zstdWindow),
		zstd.WithLowerEncoderMem(true),
		zstd.WithEncoderCRC(false)) // the batch has its own
	if err != nil {
		panic(fmt.Sprintf("batch: zstd refuses constant options: %v", err))
	}
	return w
}

// newZstdDecoder returns a decoder. With withinCap it never writes beyond the capacity of the buffer that it is given.
func newZstdDecoder(withinCap bool) *zstd.Decoder {
	r, err := zstd.NewReader(nil,
		zstd.WithDecoderConcurrency(1),
		zstd.WithDecoderMaxMemory(protocol.MaxBatchBytesLimit),
		zstd.WithDecoderMaxWindow(protocol.MaxBatchBytesLimit),
		zstd.WithDecodeAllCapLimit(withinCap))
	if err != nil {
		panic(fmt.Sprintf("batch: zstd refuses constant options: %v", err))
	}
	return r
}

// pack returns the packed form of src, in room if that is large enough.
func pack(room []byte, c Compression, src []byte) []byte {
	switch c {
	case Zstd:
		w := zstdEncoders.Get().(*zstd.Encoder)
		defer zstdEncoders.Put(w)
		return w.EncodeAll(src, room[:0])
	case S2:
		return s2.Encode(room[:cap(room)], src)
	}
	return append(room[:0], src...)
}

// limitWindow lowers the window that a zstd frame declares to the size of the largest batch, in a copy. A streaming encoder
// declares its whole window even for one small record, and no match in a batch can reach further back than that size.
func limitWindow(frame []byte) []byte {
	const (
		descriptorAt = 5              // follows the magic number and the header's flags (RFC 8878, 3.1.1.1)
		largest      = (24 - 10) << 3 // encodes protocol.MaxBatchBytesLimit
	)
	var h zstd.Header
	if h.Decode(frame) != nil || h.SingleSegment || h.WindowSize <= protocol.MaxBatchBytesLimit {
		return frame
	}
	frame = slices.Clone(frame)
	frame[descriptorAt] = largest
	return frame
}

// unpack unpacks src, which must yield exactly size bytes, into buf if it has room.
func unpack(buf []byte, c Compression, src []byte, size int) ([]byte, error) {
	if cap(buf) < size {
		buf = make([]byte, 0, size)
	}
	var out []byte
	var err error
	switch c {
	case Zstd:
		r := zstdDecoders.Get().(*zstd.Decoder)
		defer zstdDecoders.Put(r)
		out, err = r.DecodeAll(limitWindow(src), buf[:0:size])
	case S2:
		n, lenErr := s2.DecodedLen(src)
		if lenErr == nil && n != size {
			return nil, corrupt("payload unpacks to %d bytes, its size says %d", n, size)
		}
		out, err = s2.Decode(buf[:size:size], src)
	}
	if err != nil {
		return nil, corrupt("unpack %s: %v", c, err)
	}
	if len(out) != size {
		return nil, corrupt("payload unpacks to %d bytes, its size says %d", len(out), size)
	}
	return out, nil
}
