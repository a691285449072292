package kafkadiff

import (
	"bytes"
	"encoding/binary"
	"fmt"
	"hash/crc32"
	"strconv"
	"strings"
	"sync"
	"time"

	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"
)

// The attributes of a batch.
const (
	transactionalFlag = 1 << 4
	controlFlag       = 1 << 5
)

var (
	castagnoli  = crc32.MakeTable(crc32.Castagnoli)
	compressors = sync.OnceValue(func() map[string]kgo.Compressor {
		all := map[string]kgo.Compressor{}
		for name, codec := range map[string]kgo.CompressionCodec{
			"gzip": kgo.GzipCompression(), "snappy": kgo.SnappyCompression(), "lz4": kgo.Lz4Compression(), "zstd": kgo.ZstdCompression(),
		} {
			all[name], _ = kgo.DefaultCompressor(codec) // it refuses only unknown codecs
		}
		return all
	})
	decompressor = kgo.DefaultDecompressor()
)

// batch is a record batch before it is encoded.
type batch struct {
	kmsg.RecordBatch
	records     []kgo.Record
	codec, flaw string
}

// newBatch reads the arguments records, headers, pad, size, codec and flaw. A record is KEY:VALUE or KEY:VALUE@TIME, where
// the key and the value may be null, and the time is absolute or a duration from now. The first value gets pad more bytes,
// or as many as give the batch that size before compression.
func newBatch(step Step, now int64) *batch {
	b := &batch{codec: step.Text("codec", ""), flaw: step.Text("flaw", "")}
	b.Magic, b.PartitionLeaderEpoch, b.ProducerID, b.ProducerEpoch, b.FirstSequence = 2, -1, -1, -1, -1
	for _, text := range step.List("records", "k:v") {
		text, when, _ := strings.Cut(text, "@")
		r := kgo.Record{Timestamp: time.UnixMilli(now)}
		if absolute, err := strconv.ParseInt(when, 10, 64); err == nil {
			r.Timestamp = time.UnixMilli(absolute)
		} else if relative, err := time.ParseDuration(when); err == nil {
			r.Timestamp = r.Timestamp.Add(relative)
		}
		r.Key, r.Value = parsePair(text)
		if _, ok := step.Lookup("headers"); ok {
			for _, header := range step.List("headers", "") {
				key, value := parsePair(header)
				r.Headers = append(r.Headers, kgo.RecordHeader{Key: string(key), Value: value})
			}
		}
		b.records = append(b.records, r)
	}
	value, pad := b.records[0].Value, int(step.Number("pad", 0))
	for range 3 { // the lengths of the record and of its value grow too
		if pad > 0 {
			b.records[0].Value = append(bytes.Clone(value), make([]byte, pad)...)
		}
		if size := int(step.Number("size", 0)); size > 0 {
			pad += size - len(b.RecordBatch.AppendTo(nil)) - len(b.encodeRecords())
		}
	}
	return b
}

func parsePair(text string) (key, value []byte) {
	orNull := func(s string) []byte {
		if s == "null" {
			return nil
		}
		return []byte(s)
	}
	k, v, _ := strings.Cut(text, ":")
	return orNull(k), orNull(v)
}

func (b *batch) encodeRecords() (encoded []byte) {
	for i, r := range b.records {
		out := kmsg.Record{
			TimestampDelta64: r.Timestamp.UnixMilli() - b.records[0].Timestamp.UnixMilli(), OffsetDelta: int32(i), Key: r.Key, Value: r.Value,
		}
		for _, h := range r.Headers {
			out.Headers = append(out.Headers, kmsg.Header(h))
		}
		out.Length = int32(len(out.AppendTo(nil)) - 1)
		encoded = out.AppendTo(encoded)
	}
	return encoded
}

func (b *batch) encode() []byte {
	h := b.RecordBatch
	h.NumRecords, h.LastOffsetDelta, h.Records = int32(len(b.records)), int32(len(b.records)-1), b.encodeRecords()
	h.FirstTimestamp, h.MaxTimestamp = b.records[0].Timestamp.UnixMilli(), -1
	for _, r := range b.records {
		h.MaxTimestamp = max(h.MaxTimestamp, r.Timestamp.UnixMilli())
	}
	if c := compressors()[b.codec]; c != nil {
		var codec kgo.CompressionCodecType
		h.Records, codec = c.Compress(new(bytes.Buffer), h.Records)
		h.Attributes |= int16(codec)
	}
	switch b.flaw {
	case "count":
		h.NumRecords++
	case "empty":
		h.NumRecords, h.LastOffsetDelta, h.Records = 0, -1, nil
	case "control":
		h.Attributes |= controlFlag
	case "max-timestamp": // sarama leaves it unset
		h.MaxTimestamp = -1
	case "base-offset":
		h.FirstOffset = 5
	}
	const posLength, posEpoch, posCRC, posAttributes = 8, 12, 17, 21
	encoded := h.AppendTo(nil)
	binary.BigEndian.PutUint32(encoded[posLength:], uint32(len(encoded)-posEpoch))
	binary.BigEndian.PutUint32(encoded[posCRC:], crc32.Checksum(encoded[posAttributes:], castagnoli))
	switch b.flaw {
	case "crc":
		encoded[posCRC]++
	case "twice":
		encoded = append(encoded, encoded...)
	}
	return encoded
}

// describe returns what a consumer sees of a record, except for its time.
func describe(r *kgo.Record) string {
	text := abbreviate(r.Key) + ":" + abbreviate(r.Value)
	for _, h := range r.Headers {
		text += fmt.Sprintf(" %q:%s", h.Key, abbreviate(h.Value))
	}
	return text
}
