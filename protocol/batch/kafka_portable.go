package batch

import (
	"bytes"
	"encoding/binary"

	"github.com/klauspost/compress/zstd"
)

// Our decoders accept more than those of Kafka's clients, and a consumer that cannot decode a batch never gets past it.
// Compressed records are portable if they have the plain form that all clients read. FromKafka compresses any others
// again, and AppendKafka decompresses those that an earlier release has stored. The decoders themselves must stay
// lenient, because the state machine of a compacted partition uses them.

const (
	// xerialHeader has the only version numbers that all clients accept.
	xerialHeader = xerialMagic + "\x00\x00\x00\x01\x00\x00\x00\x01"
	// maxPortableWindow is the largest window that libzstd decodes by default.
	maxPortableWindow = 1 << 27
	// checksumSize is the size of a checksum in LZ4 and zstd frames.
	checksumSize = 4
)

// portable reports whether the records of the Kafka batch k, which decompress to size bytes, are portable.
func portable(k []byte, size int) bool {
	if kafkaAttributes(k)&kafkaCodecMask == codecLZ4 {
		return portableLZ4(k[kafkaHeaderSize:], true)
	}
	return portableFraming(k, size)
}

// portableFraming is the part of portable that reads only headers, which is cheap enough for every fetch.
func portableFraming(k []byte, size int) bool {
	switch src := k[kafkaHeaderSize:]; kafkaAttributes(k) & kafkaCodecMask {
	case codecGzip:
		return portableGzip(src, size)
	case codecSnappy:
		return !bytes.HasPrefix(src, []byte(xerialMagic)) || bytes.HasPrefix(src, []byte(xerialHeader))
	case codecLZ4:
		return portableLZ4(src, false)
	case codecZstd:
		return portableZstd(src)
	}
	return true
}

// portableGzip requires one member to hold all records, because some clients read only one. It ends with its size.
func portableGzip(src []byte, size int) bool {
	return len(src) >= 4 && binary.LittleEndian.Uint32(src[len(src)-4:]) == uint32(size)
}

// portableZstd requires exactly one frame (RFC 8878, 3.1.1).
func portableZstd(src []byte) bool {
	const blockHeaderSize, typeRLE = 3, 1
	var h zstd.Header
	if h.Decode(src) != nil || h.Skippable || h.WindowSize > maxPortableWindow {
		return false
	}
	end := len(src)
	if h.HasCheckSum {
		end -= checksumSize
	}
	for at := h.HeaderSize; at+blockHeaderSize <= end; {
		header := int(src[at]) | int(src[at+1])<<8 | int(src[at+2])<<16
		last, size := header&1 != 0, header>>3
		if header>>1&3 == typeRLE {
			size = 1
		}
		at += blockHeaderSize + size
		if last {
			return at == end
		}
	}
	return false
}

// portableLZ4 requires exactly one frame of independent blocks. None may be empty, because Java takes that for the end.
func portableLZ4(src []byte, scanBlocks bool) bool {
	const (
		posFlags, minHeaderSize = 4, 7
		hasContentChecksum      = 1 << 2
		hasContentSize          = 1 << 3
		hasBlockChecksums       = 1 << 4
		independentBlocks       = 1 << 5
		uncompressed            = 1 << 31 // in the size of a block
	)
	if len(src) < minHeaderSize || src[posFlags]&independentBlocks == 0 {
		return false
	}
	optional := func(flag byte, size int) int { return size * int(min(src[posFlags]&flag, 1)) }
	for at := minHeaderSize + optional(hasContentSize, 8); at+4 <= len(src); {
		header := binary.LittleEndian.Uint32(src[at:])
		size, rest := int(header&^uncompressed), src[at+4:]
		switch {
		case header == 0:
			return len(rest) == optional(hasContentChecksum, checksumSize)
		case size == 0 || size > len(rest):
			return false
		case header&uncompressed == 0 && (size == 1 || scanBlocks && !portableLZ4Block(rest[:size])):
			return false
		}
		at += 4 + size + optional(hasBlockChecksums, checksumSize)
	}
	return false
}

// portableLZ4Block checks the format's rules for the end of a block, on which liblz4 relies: the last 5 bytes are
// literals, and the last match begins at least 12 bytes before the end.
func portableLZ4Block(block []byte) bool {
	const offsetSize, minMatch, lastLiterals, lastMatchDistance = 2, 4, 5, 12
	for at, match := 0, 0; at < len(block); match += minMatch {
		token := block[at]
		literals, start := lz4Length(block, at+1, token>>4)
		at = start + literals
		if at >= len(block) {
			return match == 0 || literals >= lastLiterals && match+literals >= lastMatchDistance
		}
		match, at = lz4Length(block, at+offsetSize, token&0xf)
	}
	return false
}

// lz4Length returns a length that begins in four bits of a token and may continue at block[at], and where it ends.
func lz4Length(block []byte, at int, nibble byte) (length, end int) {
	length = int(nibble)
	for more := nibble == 0xf; more && at < len(block); at++ {
		length, more = length+int(block[at]), block[at] == 0xff
	}
	return length, at
}

// appendRecoded appends the Kafka batch k to dst with the given uncompressed records, compressed with a codec.
func appendRecoded(dst, k, records []byte, codec uint16) []byte {
	start := len(dst)
	dst = append(dst, k[:kafkaHeaderSize]...)
	dst = appendCompressed(dst, codec, records)
	binary.BigEndian.PutUint16(dst[start+kafkaPosAttributes:], kafkaAttributes(k)&^kafkaCodecMask|codec)
	sealKafka(dst[start:])
	return dst
}

// appendPortable appends the Kafka batch k, whose records decompress to size bytes, in a form that all clients read.
func appendPortable(dst, k []byte, size int) ([]byte, error) {
	if portableFraming(k, size) {
		return append(dst, k...), nil
	}
	buf := recordBuffers.Get().(*[]byte)
	defer recordBuffers.Put(buf)
	records, err := decompress(*buf, kafkaAttributes(k)&kafkaCodecMask, k[kafkaHeaderSize:], size)
	if err != nil {
		return dst, corrupt("the Kafka batch cannot be decompressed: %v", err)
	}
	*buf = records
	return appendRecoded(dst, k, records, codecNone), nil
}
