package batch

import (
	"encoding/binary"
	"fmt"
	"hash/crc32"

	"github.com/trunkline/trunkline/protocol"
)

// HeaderSize is the size of the header of a batch.
const HeaderSize = 80

// The versions of a batch. Both have the same header. Version 2 gives a meaning to more bits of the attributes.
const (
	versionDense    = 1
	versionExtended = 2
)

// The payload formats of version 2, in bits 2 and 3 of the attributes.
const (
	attrSparse = 1 << 2
	attrKafka  = 2 << 2
	formatMask = 3 << 2
)

// These attributes mark a batch in the Kafka format that belongs to a transaction, and one that ends it.
const (
	attrTransactional = 1 << 4
	attrControl       = 1 << 5
)

// Positions of the header's fields.
const (
	posLength        = 0
	posVersion       = 4
	posAttributes    = 5
	posReserved      = 6
	posBaseOffset    = 8
	posEpoch         = 16
	posAppendTime    = 24
	posStampCRC      = 32
	posBodyCRC       = 36
	posProducer      = 40
	posProducerEpoch = 48
	posCount         = 52
	posBaseSequence  = 56
	posFirstTime     = 64
	posMaxTime       = 72
)

// sizePrefix is the length of the uncompressed size in front of a compressed payload.
const sizePrefix = 4

// Compression identifies how a payload is compressed. The values are part of the wire format and must never change.
type Compression uint8

// The compression formats.
const (
	None Compression = 0
	Zstd Compression = 1
	S2   Compression = 2

	compressionMask = 3
)

// String returns the format's name, or its number if it has none.
func (c Compression) String() string {
	switch c {
	case None:
		return "none"
	case Zstd:
		return "zstd"
	case S2:
		return "s2"
	}
	return fmt.Sprintf("compression(%d)", uint8(c))
}

// Header is the parsed header of a batch. The batch covers Count offsets. The record at offset BaseOffset+i has the
// sequence number BaseSequence+i.
type Header struct {
	Length         uint32 // whole batch, header included
	Compression    Compression
	Sparse         bool            // some of the offsets, or all of them, may have no record
	Kafka          bool            // the payload is a Kafka record batch, which has its own compression
	Transactional  bool            // the Kafka batch belongs to its producer's open transaction
	BaseOffset     protocol.Offset // stamped by the broker
	Epoch          protocol.Epoch  // stamped by the broker
	AppendTime     int64           // stamped by the broker, Unix milliseconds
	Producer       protocol.ProducerID
	ProducerEpoch  protocol.ProducerEpoch
	Count          uint32
	BaseSequence   protocol.Sequence
	FirstTimestamp int64 // timestamp of records[0], Unix milliseconds
	MaxTimestamp   int64 // greatest timestamp, Unix milliseconds
	Control        bool  `json:",omitempty"` // the Kafka batch is the marker that ends its producer's transaction
}

// Next returns the offset after the last one that the batch covers.
func (h *Header) Next() protocol.Offset { return h.BaseOffset + protocol.Offset(h.Count) }

// NextSequence returns the sequence after the last record.
func (h *Header) NextSequence() protocol.Sequence { return h.BaseSequence + protocol.Sequence(h.Count) }

var castagnoli = crc32.MakeTable(crc32.Castagnoli)

func corrupt(format string, args ...any) *protocol.Error {
	return protocol.Errorf(protocol.CodeCorruptBatch, format, args...)
}

// ParseHeader parses a header and validates its version, attributes, lengths, count and stamp CRC. It needs only the
// first HeaderSize bytes of the batch and does not validate the rest.
func ParseHeader(b []byte) (Header, error) {
	if len(b) < HeaderSize {
		return Header{}, corrupt("batch header needs %d bytes, got %d", HeaderSize, len(b))
	}
	be := binary.BigEndian
	if want, got := be.Uint32(b[posStampCRC:]), crc32.Checksum(b[:posStampCRC], castagnoli); want != got {
		return Header{}, corrupt("stamp CRC is %08x, the header says %08x", got, want)
	}
	if v := b[posVersion]; v != versionDense && v != versionExtended {
		return Header{}, protocol.Errorf(protocol.CodeUnsupported, "batch version %d, this release reads up to version %d", v, versionExtended)
	}
	h := Header{
		Length:         be.Uint32(b[posLength:]),
		Compression:    Compression(b[posAttributes] & compressionMask),
		Sparse:         b[posVersion] == versionExtended && b[posAttributes]&formatMask == attrSparse,
		Kafka:          b[posVersion] == versionExtended && b[posAttributes]&formatMask == attrKafka,
		Transactional:  b[posVersion] == versionExtended && b[posAttributes]&^attrControl == attrKafka|attrTransactional,
		Control:        b[posVersion] == versionExtended && b[posAttributes] == attrKafka|attrTransactional|attrControl,
		BaseOffset:     protocol.Offset(be.Uint64(b[posBaseOffset:])),
		Epoch:          protocol.Epoch(be.Uint64(b[posEpoch:])),
		AppendTime:     int64(be.Uint64(b[posAppendTime:])),
		Producer:       protocol.ProducerID(be.Uint64(b[posProducer:])),
		ProducerEpoch:  protocol.ProducerEpoch(be.Uint32(b[posProducerEpoch:])),
		Count:          be.Uint32(b[posCount:]),
		BaseSequence:   protocol.Sequence(be.Uint64(b[posBaseSequence:])),
		FirstTimestamp: int64(be.Uint64(b[posFirstTime:])),
		MaxTimestamp:   int64(be.Uint64(b[posMaxTime:])),
	}
	return h, h.check(b)
}

// format returns the version and the attributes that encode h.
func (h *Header) format() (version, attributes byte) {
	switch {
	case h.Sparse:
		return versionExtended, attrSparse | byte(h.Compression)
	case h.Control:
		return versionExtended, attrKafka | attrTransactional | attrControl
	case h.Kafka && h.Transactional:
		return versionExtended, attrKafka | attrTransactional
	case h.Kafka:
		return versionExtended, attrKafka
	}
	return versionDense, byte(h.Compression)
}

// check refuses what no builder writes.
func (h *Header) check(b []byte) error {
	smallest := HeaderSize + 1
	switch {
	case h.Sparse:
		smallest = HeaderSize
	case h.Kafka:
		smallest += sizePrefix + kafkaHeaderSize
	}
	if h.Compression != None {
		smallest += sizePrefix
	}
	switch version, attributes := h.format(); {
	case b[posVersion] != version || b[posAttributes] != attributes || binary.BigEndian.Uint16(b[posReserved:]) != 0:
		return protocol.Errorf(protocol.CodeUnsupported, "batch attributes %#02x, reserved %#04x: not known",
			b[posAttributes], binary.BigEndian.Uint16(b[posReserved:]))
	case h.Compression > S2:
		return protocol.Errorf(protocol.CodeUnsupported, "batch with %s", h.Compression)
	case int64(h.Length) < int64(smallest):
		return corrupt("batch length %d is below the minimum, %d", h.Length, smallest)
	case h.Length > protocol.MaxBatchBytesLimit:
		return protocol.Errorf(protocol.CodeBatchTooLarge, "batch of %d bytes, at most %d are allowed",
			h.Length, protocol.MaxBatchBytesLimit)
	case h.Count == 0 || h.Count > protocol.MaxBatchRecords && !h.Sparse:
		return corrupt("batch of %d records, 1 to %d are allowed", h.Count, protocol.MaxBatchRecords)
	case uint64(h.BaseSequence)+uint64(h.Count) < uint64(h.BaseSequence) && !h.Sparse:
		return corrupt("sequences from %d on overflow", h.BaseSequence)
	case uint64(h.BaseOffset)+uint64(h.Count) < uint64(h.BaseOffset):
		return corrupt("offsets from %d on overflow", h.BaseOffset)
	}
	return nil
}

// Check verifies that b is exactly one batch of at most limit bytes and that both CRCs match. It never decompresses the
// payload, so only the consumer finds out whether the records are well-formed.
func Check(b []byte, limit int) (Header, error) {
	if len(b) > limit {
		return Header{}, protocol.Errorf(protocol.CodeBatchTooLarge,
			"batch of %d bytes, at most %d are allowed", len(b), limit)
	}
	h, err := ParseHeader(b)
	if err != nil {
		return Header{}, err
	}
	if int64(h.Length) != int64(len(b)) {
		return Header{}, corrupt("batch length %d, but %d bytes are there", h.Length, len(b))
	}
	want, got := binary.BigEndian.Uint32(b[posBodyCRC:]), crc32.Checksum(b[posProducer:], castagnoli)
	if want != got {
		return Header{}, corrupt("body CRC is %08x, the header says %08x", got, want)
	}
	if n := h.Unpacked(b); n > protocol.MaxBatchBytesLimit {
		return Header{}, protocol.Errorf(protocol.CodeBatchTooLarge, "batch unpacks to %d bytes, at most %d are allowed",
			n, protocol.MaxBatchBytesLimit)
	}
	return h, nil
}

// Unpacked returns the uncompressed size of the records, as declared by the batch b whose header is h. A reader never
// decompresses more than this.
func (h *Header) Unpacked(b []byte) uint64 {
	if h.Compression == None && !h.Kafka {
		return uint64(len(b) - HeaderSize)
	}
	return uint64(binary.BigEndian.Uint32(b[HeaderSize:]))
}

// Stamp records in place where and when the batch was appended. The slice b may hold a whole batch or only its header.
func Stamp(b []byte, base protocol.Offset, epoch protocol.Epoch, appendTime int64) {
	be := binary.BigEndian
	be.PutUint64(b[posBaseOffset:], uint64(base))
	be.PutUint64(b[posEpoch:], uint64(epoch))
	be.PutUint64(b[posAppendTime:], uint64(appendTime))
	be.PutUint32(b[posStampCRC:], crc32.Checksum(b[:posStampCRC], castagnoli))
}

// SetProducer replaces the producer, its epoch and the base sequence in the header of the whole batch b. It computes a
// new body CRC, so b must be known to be intact. A Kafka batch in the payload keeps its own numbers.
func SetProducer(b []byte, id protocol.ProducerID, epoch protocol.ProducerEpoch, sequence protocol.Sequence) {
	be := binary.BigEndian
	be.PutUint64(b[posProducer:], uint64(id))
	be.PutUint32(b[posProducerEpoch:], uint32(epoch))
	be.PutUint64(b[posBaseSequence:], uint64(sequence))
	be.PutUint32(b[posBodyCRC:], crc32.Checksum(b[posProducer:], castagnoli))
}

// Split separates the first batch from a concatenation of batches. It validates the header but not the body.
func Split(b []byte) (first, rest []byte, err error) {
	h, err := ParseHeader(b)
	if err != nil {
		return nil, nil, err
	}
	if int64(h.Length) > int64(len(b)) {
		return nil, nil, corrupt("batch of %d bytes is cut off after %d", h.Length, len(b))
	}
	return b[:h.Length:h.Length], b[h.Length:], nil
}
