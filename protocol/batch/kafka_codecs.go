package batch

import (
	"bytes"
	"encoding/binary"
	"errors"
	"fmt"
	"io"
	"slices"
	"sync"

	"github.com/klauspost/compress/gzip"
	"github.com/klauspost/compress/snappy"
	"github.com/klauspost/compress/zstd"
	"github.com/pierrec/lz4/v4"
)

// Kafka's compression codecs.
const (
	codecNone = iota
	codecGzip
	codecSnappy
	codecLZ4
	codecZstd
)

// codecsByName has the values of Kafka's compression.type that prescribe a codec.
var codecsByName = map[string]uint16{"uncompressed": codecNone, "gzip": codecGzip, "snappy": codecSnappy, "lz4": codecLZ4, "zstd": codecZstd}

const (
	// xerialMagic begins the framing that Java puts around snappy blocks. Two 32-bit version numbers follow it.
	xerialMagic      = "\x82SNAPPY\x00"
	xerialHeaderSize = len(xerialMagic) + 8
	// maxSnappyRatio bounds how much a snappy block expands: at best, three bytes stand for 64.
	maxSnappyRatio = 22
	// maxZstdRatio does the same for zstd, where four bytes can stand for a block of 128 KiB.
	maxZstdRatio = 32 << 10
	// lz4Magic begins an LZ4 frame. Kafka's consumers cannot read the legacy format, which the library also accepts.
	lz4Magic = "\x04\x22\x4d\x18"
	// minGrowth is the least by which a buffer grows when the decompressed size is not known.
	minGrowth = 64 << 10
)

var errOverLimit = errors.New("the records exceed the size limit")

// recordBuffers holds the buffers into which batches are decompressed for a check or a conversion.
var recordBuffers = sync.Pool{New: func() any { return new([]byte) }}

// decompress returns the decompressed form of src, or errOverLimit if that has more than limit bytes. It uses buf, and
// replaces it with a larger one only as the data requires.
func decompress(buf []byte, codec uint16, src []byte, limit int) ([]byte, error) {
	switch codec {
	case codecSnappy:
		return decompressSnappy(buf[:0], src, limit)
	case codecZstd:
		return decompressZstd(buf[:0], src, limit)
	case codecGzip, codecLZ4:
		d := streamDecoders.Get().(*streamDecoder)
		defer streamDecoders.Put(d)
		d.src.Reset(src)
		defer d.src.Reset(nil)
		if codec == codecGzip {
			if err := d.gzip.Reset(&d.src); err != nil {
				return nil, err
			}
			return d.readAll(buf[:0], &d.gzip, limit)
		}
		if !bytes.HasPrefix(src, []byte(lz4Magic)) {
			return nil, errors.New("the records are not an LZ4 frame")
		}
		if !portableLZ4(src, false) {
			// Reset keeps the history of linked blocks, from which another client's batch could then copy.
			return d.readAll(buf[:0], lz4.NewReader(&d.src), limit)
		}
		d.lz4.Reset(&d.src)
		return d.readAll(buf[:0], d.lz4, limit)
	}
	return nil, fmt.Errorf("compression codec %d is not known", codec)
}

// streamDecoder holds the decoders that work on streams. They start no goroutines.
type streamDecoder struct {
	src   bytes.Reader
	gzip  gzip.Reader
	lz4   *lz4.Reader
	probe [1]byte
}

var streamDecoders = sync.Pool{New: func() any { return &streamDecoder{lz4: lz4.NewReader(nil)} }}

func (d *streamDecoder) readAll(buf []byte, r io.Reader, limit int) ([]byte, error) {
	for {
		room := buf[len(buf):min(cap(buf), limit)]
		full := len(room) == 0
		if full { // the buffer grows only if there is more
			room = d.probe[:]
		}
		n, err := r.Read(room)
		switch {
		case !full || n == 0:
			buf = buf[:len(buf)+n]
		case len(buf) == limit:
			return nil, errOverLimit
		default:
			buf = append(slices.Grow(buf, min(max(len(buf), minGrowth), limit-len(buf))), d.probe[0])
		}
		if errors.Is(err, io.EOF) {
			return buf, nil
		} else if err != nil {
			return nil, err
		}
	}
}

// decompressSnappy reads one raw block, or blocks in the xerial framing.
func decompressSnappy(buf, src []byte, limit int) (_ []byte, err error) {
	if len(src) < xerialHeaderSize || !bytes.HasPrefix(src, []byte(xerialMagic)) {
		return appendSnappyBlock(buf, src, limit)
	}
	for src = src[xerialHeaderSize:]; len(src) > 0; {
		if len(src) < 4 || int64(binary.BigEndian.Uint32(src)) > int64(len(src)-4) {
			return nil, io.ErrUnexpectedEOF
		}
		end := 4 + int(binary.BigEndian.Uint32(src))
		if buf, err = appendSnappyBlock(buf, src[4:end], limit); err != nil {
			return nil, err
		}
		src = src[end:]
	}
	return buf, nil
}

func appendSnappyBlock(buf, block []byte, limit int) ([]byte, error) {
	n, err := snappy.DecodedLen(block)
	switch {
	case err != nil:
		return nil, err
	case n/maxSnappyRatio > len(block):
		return nil, snappy.ErrCorrupt
	case n > limit-len(buf):
		return nil, errOverLimit
	}
	start := len(buf)
	buf = slices.Grow(buf, n)[:start+n]
	// Decode would accept the extensions of S2, which the consumers of other libraries cannot read.
	_, err = snappy.DecodeStrict(buf[start:start+n:start+n], block)
	return buf, err
}

// growingZstdDecoders grow their output up to the size of the largest batch, because a frame need not state its size.
var growingZstdDecoders = sync.Pool{New: func() any { return newZstdDecoder(false) }}

func decompressZstd(buf, src []byte, limit int) ([]byte, error) {
	var h zstd.Header
	if h.Decode(src) == nil && h.FrameContentSize/maxZstdRatio > uint64(len(src)) { // the decoder would allocate that size
		return nil, zstd.ErrFrameSizeMismatch
	}
	r := growingZstdDecoders.Get().(*zstd.Decoder)
	defer growingZstdDecoders.Put(r)
	out, err := r.DecodeAll(limitWindow(src), buf)
	if errors.Is(err, zstd.ErrDecoderSizeExceeded) || len(out) > limit {
		return nil, errOverLimit
	}
	return out, err
}

// streamEncoder is the writer of gzip or LZ4.
type streamEncoder interface {
	io.WriteCloser
	Reset(io.Writer)
}

var (
	gzipEncoders = sync.Pool{New: func() any { return gzip.NewWriter(nil) }}
	lz4Encoders  = sync.Pool{New: func() any {
		w := lz4.NewWriter(nil)
		_ = w.Apply(lz4.BlockSizeOption(lz4.Block64Kb), lz4.ChecksumOption(false)) // as Kafka writes it; both are valid
		return w
	}}
)

// appendCompressed appends the compressed form of src, which is portable.
func appendCompressed(dst []byte, codec uint16, src []byte) []byte {
	switch codec {
	case codecGzip:
		return appendStream(dst, &gzipEncoders, src)
	case codecLZ4:
		return appendStream(dst, &lz4Encoders, src)
	case codecSnappy:
		return append(dst, snappy.Encode(nil, src)...)
	case codecZstd:
		w := zstdEncoders.Get().(*zstd.Encoder)
		defer zstdEncoders.Put(w)
		return w.EncodeAll(src, dst)
	}
	return append(dst, src...)
}

func appendStream(dst []byte, encoders *sync.Pool, src []byte) []byte {
	w := encoders.Get().(streamEncoder)
	defer encoders.Put(w)
	out := bytes.NewBuffer(dst)
	w.Reset(out)
	_, _ = w.Write(src) // a bytes.Buffer never fails
	_ = w.Close()
	return out.Bytes()
}
