package batch

import (
	"bytes"
	"encoding/binary"
	"math"
	"slices"
	"testing"

	"github.com/klauspost/compress/s2"
	"github.com/klauspost/compress/zstd"
	"github.com/stretchr/testify/require"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/trunkline/trunkline/protocol"
	"github.com/trunkline/trunkline/protocol/internal/golden"
)

// kafkaCodec compresses as some Kafka client does.
type kafkaCodec struct {
	name     string
	number   int16
	compress func([]byte) []byte
}

func franzCodec(name string, number int16, codec kgo.CompressionCodec) kafkaCodec {
	c, _ := kgo.DefaultCompressor(codec)
	return kafkaCodec{name, number, func(b []byte) []byte {
		out, _ := c.Compress(new(bytes.Buffer), b)
		return out
	}}
}

var kafkaCodecs = []kafkaCodec{
	{"none", codecNone, bytes.Clone},
	franzCodec("gzip", codecGzip, kgo.GzipCompression()),
	franzCodec("snappy", codecSnappy, kgo.SnappyCompression()),
	franzCodec("lz4", codecLZ4, kgo.Lz4Compression()),
	franzCodec("zstd", codecZstd, kgo.ZstdCompression()),
	{"xerial", codecSnappy, func(b []byte) []byte {
		out := []byte(xerialMagic + "\x00\x00\x00\x01\x00\x00\x00\x01")
		for chunk := range slices.Chunk(b, min(len(b)/2+1, 32<<10)) {
			block := s2.EncodeSnappy(nil, chunk)
			out = append(binary.BigEndian.AppendUint32(out, uint32(len(block))), block...)
		}
		return out
	}},
	{"zstd-stream", codecZstd, func(b []byte) []byte { // like Java's, its frame does not state a size
		var out bytes.Buffer
		w, _ := zstd.NewWriter(&out, zstd.WithEncoderConcurrency(1), zstd.WithEncoderLevel(zstd.SpeedFastest), zstd.WithWindowSize(1<<17))
		w.Write(b[:1])
		w.Flush()
		w.Write(b[1:])
		w.Close()
		return out.Bytes()
	}},
}

// encodeKafka encodes a batch with franz-go's code. If change is not nil, it sees the batch before its compression.
func encodeKafka(codec kafkaCodec, change func(*kmsg.RecordBatch), records ...Record) []byte {
	b := kmsg.RecordBatch{
		Magic: 2, PartitionLeaderEpoch: -1, Attributes: codec.number, NumRecords: int32(len(records)), LastOffsetDelta: int32(len(records) - 1),
		FirstTimestamp: records[0].Timestamp, MaxTimestamp: records[0].Timestamp, ProducerID: 0x1122334455667788, ProducerEpoch: 9, FirstSequence: 7,
	}
	for i, r := range records {
		k := kmsg.Record{TimestampDelta64: r.Timestamp - b.FirstTimestamp, OffsetDelta: int32(i), Key: r.Key, Value: r.Value}
		for _, h := range r.Headers {
			k.Headers = append(k.Headers, kmsg.Header{Key: h.Key, Value: h.Value})
		}
		k.Length = int32(len(k.AppendTo(nil)) - 1)
		b.Records, b.MaxTimestamp = k.AppendTo(b.Records), max(b.MaxTimestamp, r.Timestamp)
	}
	if change != nil {
		change(&b)
	}
	b.Records = codec.compress(b.Records)
	k := b.AppendTo(nil)
	sealKafka(k)
	return k
}

// consumeKafka reads a stored batch as franz-go's consumer would, and also returns where it would fetch next.
func consumeKafka(t *testing.T, b []byte) (records []Record, offsets []int64, next int64) {
	k, err := AppendKafka([]byte("x"), b)
	require.NoError(t, err)
	p, next := kgo.ProcessFetchPartition(kgo.ProcessFetchPartitionOpts{},
		&kmsg.FetchResponseTopicPartition{RecordBatches: k[1:], HighWatermark: math.MaxInt64}, kgo.DefaultDecompressor(), nil)
	require.NoError(t, p.Err)
	for _, r := range p.Records {
		require.EqualValues(t, 3, r.LeaderEpoch)
		record := Record{Key: r.Key, Value: r.Value, Timestamp: r.Timestamp.UnixMilli()}
		for _, h := range r.Headers {
			record.Headers = append(record.Headers, HeaderField{h.Key, h.Value})
		}
		records, offsets = append(records, record), append(offsets, r.Offset)
	}
	return records, offsets, next
}

func fromKafka(t *testing.T, k []byte, opts KafkaOptions) []byte {
	b, err := FromKafka([]byte("x"), k, opts)
	require.NoError(t, err)
	Stamp(b[1:], 100, 3, 5000)
	return b[1:]
}

func TestKafkaRoundTrip(t *testing.T) {
	records := append(sampleRecords(), Record{Value: bytes.Repeat([]byte("longer than a block "), 10_000), Headers: []HeaderField{{"\xff", nil}}})
	for _, codec := range kafkaCodecs {
		t.Run(codec.name, func(t *testing.T) {
			k := encodeKafka(codec, nil, records...)
			b := fromKafka(t, k, KafkaOptions{})
			require.Equal(t, k, b[kafkaStart:], "it is stored as it came")
			require.Equal(t, records, readAll(t, b, ReadOptions{}))

			native, err := AppendNative(nil, b)
			require.NoError(t, err)
			require.Equal(t, records, readAll(t, native, ReadOptions{}))
			want, _ := ParseHeader(b)
			got, _ := ParseHeader(native)
			require.Equal(t, codec.number != codecNone, got.Compression == S2)
			want.Kafka, want.Length, want.Compression = false, got.Length, got.Compression
			require.Equal(t, want, got)

			for _, stored := range [][]byte{b, native} {
				consumed, offsets, next := consumeKafka(t, stored)
				require.Equal(t, records, consumed)
				require.Equal(t, []int64{100, 101, 102, 103, 104, 105}, append(offsets, next))
				stored[len(stored)-1]++
				_, err = AppendKafka(nil, stored)
				require.ErrorIs(t, err, protocol.ErrCorruptBatch, "damage must not get a new checksum")
			}
		})
	}
}

// TestKafkaVectors freezes the stored format. A compressor's output may change, but the frozen batches must stay readable.
func TestKafkaVectors(t *testing.T) {
	for _, codec := range kafkaCodecs {
		name := "batch-kafka-" + codec.name
		if codec.number == codecNone || golden.Updating() {
			golden.Check(t, name, "a stored Kafka batch", fromKafka(t, encodeKafka(codec, nil, sampleRecords()...), KafkaOptions{}))
		}
		require.Equal(t, sampleRecords(), readAll(t, golden.Read(t, name), ReadOptions{}), name)
	}
}

func TestKafkaTimestamps(t *testing.T) {
	right := encodeKafka(kafkaCodecs[0], nil, sampleRecords()...)
	wrong := encodeKafka(kafkaCodecs[0], func(b *kmsg.RecordBatch) { b.MaxTimestamp = -1 }, sampleRecords()...)
	require.Equal(t, fromKafka(t, right, KafkaOptions{}), fromKafka(t, wrong, KafkaOptions{}))

	b := fromKafka(t, right, KafkaOptions{LogAppendTime: 42})
	native, err := AppendNative(nil, b)
	require.NoError(t, err)
	replaced, err := ReplaceKafkaRecords(b, native)
	require.NoError(t, err)
	require.NotZero(t, kafkaAttributes(replaced[kafkaStart:])&kafkaLogAppendTime)
	consumed, _, _ := consumeKafka(t, b)
	for _, r := range slices.Concat(consumed, readAll(t, native, ReadOptions{}), readAll(t, replaced, ReadOptions{})) {
		require.EqualValues(t, 42, r.Timestamp)
	}
}

func TestKafkaBatchWithoutAProducer(t *testing.T) {
	k := encodeKafka(kafkaCodecs[0], func(b *kmsg.RecordBatch) { b.ProducerID, b.FirstSequence = -1, -1 }, Record{Timestamp: -1})
	b := fromKafka(t, k, KafkaOptions{})
	want := Header{Length: uint32(len(b)), Kafka: true, BaseOffset: 100, Epoch: 3, AppendTime: 5000, Count: 1, FirstTimestamp: -1, MaxTimestamp: -1}
	h, err := Check(b, len(b))
	require.NoError(t, err)
	require.Equal(t, want, h)
	SetProducer(b, 1, 2, 3)
	want.Producer, want.ProducerEpoch, want.BaseSequence = 1, 2, 3
	h, err = Check(b, len(b))
	require.NoError(t, err)
	require.Equal(t, want, h)
}

func TestRefusedKafkaBatches(t *testing.T) {
	one := Record{Value: []byte("one")}
	with := func(change func(*kmsg.RecordBatch)) []byte { return encodeKafka(kafkaCodecs[0], change, one) }
	records := func(text string) []byte { return with(func(b *kmsg.RecordBatch) { b.Records = []byte(text) }) }
	good := with(nil)
	fromKafka(t, records("\x0c\x00\x00\x00\x01\x01\x00"), KafkaOptions{})
	for code, batches := range map[protocol.Code]map[string][]byte{
		protocol.CodeCorruptBatch: {"CRC": append(slices.Clone(good[:len(good)-1]), 1), "cut off": good[:len(good)-1], "no header": good[:30]},
		protocol.CodeInvalidRequest: {
			"nothing":        nil,
			"two batches":    slices.Concat(good, good),
			"magic":          with(func(b *kmsg.RecordBatch) { b.Magic = 1 }),
			"control":        with(func(b *kmsg.RecordBatch) { b.Attributes = kafkaControl }),
			"no producer":    with(func(b *kmsg.RecordBatch) { b.Attributes, b.ProducerID = kafkaTransactional, -1 }),
			"timestamp type": with(func(b *kmsg.RecordBatch) { b.Attributes = kafkaLogAppendTime }),
			"codec":          with(func(b *kmsg.RecordBatch) { b.Attributes = 5 }),
			"not gzip":       with(func(b *kmsg.RecordBatch) { b.Attributes = codecGzip }),
			"snappy lies":    with(func(b *kmsg.RecordBatch) { b.Attributes, b.Records = codecSnappy, []byte("\x80\x80\x80\x04") }),
			"zstd lies": with(func(b *kmsg.RecordBatch) {
				b.Attributes, b.Records = codecZstd, []byte("\x28\xb5\x2f\xfd\xa0\x00\x00\xff\x00\x01\x00\x00")
			}),
			"last delta":         with(func(b *kmsg.RecordBatch) { b.LastOffsetDelta = 1 }),
			"no records":         with(func(b *kmsg.RecordBatch) { b.NumRecords, b.LastOffsetDelta, b.Records = 0, -1, nil }),
			"too few records":    with(func(b *kmsg.RecordBatch) { b.NumRecords, b.LastOffsetDelta = 2, 1 }),
			"too many records":   with(func(b *kmsg.RecordBatch) { b.Records = slices.Concat(b.Records, b.Records) }),
			"negative sequence":  with(func(b *kmsg.RecordBatch) { b.FirstSequence = -1 }),
			"offset delta":       records("\x0c\x00\x00\x02\x01\x01\x00"),
			"key beyond the end": records("\x0c\x00\x00\x00\x7e\x01\x00"),
			"null header key":    records("\x10\x00\x00\x00\x01\x01\x02\x01\x01"),
			"bytes in a record":  records("\x0e\x00\x00\x00\x01\x01\x00\x00"),
			"257 headers":        encodeKafka(kafkaCodecs[0], nil, Record{Headers: make([]HeaderField, 257)}),
		},
		protocol.CodeRecordTooLarge: {"header counts": encodeKafka(kafkaCodecs[0], nil, Record{Value: make([]byte, 100), Headers: []HeaderField{{"h", nil}}})},
		protocol.CodeBatchTooLarge:  {"65537 records": with(func(b *kmsg.RecordBatch) { b.NumRecords, b.LastOffsetDelta = 1<<16+1, 1<<16 })},
	} {
		for name, k := range batches {
			_, err := FromKafka(nil, k, KafkaOptions{MaxRecordBytes: 100})
			require.ErrorIs(t, err, &protocol.Error{Code: code}, name)
		}
	}
}

func TestKafkaBatchStaysInItsTransaction(t *testing.T) {
	transactional := func(b *kmsg.RecordBatch) { b.Attributes = kafkaTransactional }
	b := fromKafka(t, encodeKafka(kafkaCodecs[0], transactional, Record{Value: []byte("one")}), KafkaOptions{})
	native, err := FromKafka(nil, encodeKafka(kafkaCodecs[0], nil, Record{Value: []byte("two")}), KafkaOptions{})
	require.NoError(t, err)
	native, err = AppendNative(nil, native)
	require.NoError(t, err)
	replaced, err := ReplaceKafkaRecords(b, native)
	require.NoError(t, err)
	for _, stored := range [][]byte{b, replaced} {
		h, err := ParseHeader(stored)
		require.NoError(t, err)
		require.True(t, h.Transactional)
	}
}

func TestKafkaDecompressionStopsAtTheLimit(t *testing.T) {
	plain := bytes.Repeat([]byte("0123456789"), 30_000)
	for _, codec := range kafkaCodecs[1:] {
		packed := codec.compress(plain)
		for _, buf := range [][]byte{nil, make([]byte, len(plain)), make([]byte, 1<<20)} {
			_, err := decompress(buf, uint16(codec.number), packed, len(plain)-1)
			require.ErrorIs(t, err, errOverLimit, codec.name)
			_, err = decompress(buf, uint16(codec.number), packed[:len(packed)-1], len(plain))
			require.Error(t, err, codec.name)
			got, err := decompress(buf, uint16(codec.number), packed, len(plain))
			require.NoError(t, err, codec.name)
			require.True(t, bytes.Equal(plain, got), codec.name)
		}
	}
}

// TestEveryKafkaBatchFitsInANativeOne: the native format takes more bytes for a header and a timestamp than Kafka's.
func TestEveryKafkaBatchFitsInANativeOne(t *testing.T) {
	records := slices.Repeat([]Record{{Timestamp: 1 << 40, Headers: make([]HeaderField, 16)}}, 100)
	records[0].Value = make([]byte, 1<<16)
	room := MaxSparseRecordBytes
	for i := range records {
		room -= EncodedSize(&records[i])
	}
	records[0].Value = make([]byte, 1<<16+room+1)
	_, err := FromKafka(nil, encodeKafka(kafkaCodecs[0], nil, records...), KafkaOptions{})
	require.ErrorContains(t, err, "in the native format")
	records[0].Value = records[0].Value[1:]
	_, err = AppendNative(nil, fromKafka(t, encodeKafka(kafkaCodecs[0], nil, records...), KafkaOptions{}))
	require.NoError(t, err)
}

func TestKafkaCheckAllocatesNothingPerRecord(t *testing.T) {
	k := encodeKafka(kafkaCodecs[0], nil, slices.Repeat(sampleRecords(), 100)...)
	dst := make([]byte, 0, 1<<20)
	require.Zero(t, testing.AllocsPerRun(10, func() {
		if _, err := FromKafka(dst, k, KafkaOptions{}); err != nil {
			t.Fatal(err)
		}
	}))
}

func TestSparseBatchesKeepTheirRange(t *testing.T) {
	const end = 100 + math.MaxUint32
	for _, want := range [][]int64{nil, {102, 105}, {100 + math.MaxInt32 - 1, 100 + math.MaxInt32, end - 1}} {
		var w SparseWriter
		w.Reset(nil, 100)
		for i, offset := range want {
			require.NoError(t, w.Add(&Header{Epoch: 3, Kafka: true}, protocol.Offset(offset), &sampleRecords()[i]))
		}
		records, offsets, next := consumeKafka(t, w.Finish(end))
		require.Equal(t, want, offsets)
		require.Equal(t, sampleRecords()[:len(want)], append([]Record{}, records...))
		require.EqualValues(t, int64(end), next)
	}
}

func TestUndecodableRecordsAreAnError(t *testing.T) {
	out, err := AppendKafka([]byte("head"), wrap([]byte("\x94\xc0\xc0\xc0\x01"), None, 2))
	require.ErrorIs(t, err, protocol.ErrCorruptBatch)
	require.ErrorContains(t, err, "offsets 0 to 1")
	require.Equal(t, "head", string(out))
}

// FuzzFromKafka checks that whatever is accepted has the same records for both kinds of reader.
func FuzzFromKafka(f *testing.F) {
	for _, codec := range kafkaCodecs {
		f.Add(encodeKafka(codec, nil, sampleRecords()...))
	}
	f.Fuzz(func(t *testing.T, k []byte) {
		if k = bytes.Clone(k); len(k) >= kafkaHeaderSize {
			sealKafka(k)
		}
		b, err := FromKafka(nil, k, KafkaOptions{})
		if err != nil {
			mustHaveCode(t, err)
			return
		}
		native, err := AppendNative(nil, b)
		require.NoError(t, err)
		back, err := ReplaceKafkaRecords(b, native)
		require.NoError(t, err)
		require.Equal(t, readAll(t, b, ReadOptions{}), readAll(t, native, ReadOptions{}))
		require.Equal(t, readAll(t, b, ReadOptions{}), readAll(t, back, ReadOptions{}))
	})
}

func BenchmarkFromKafka(b *testing.B) {
	records := slices.Repeat([]Record{{Key: []byte("key"), Value: bytes.Repeat([]byte("0123456789"), 10)}}, 1000)
	for _, codec := range kafkaCodecs {
		b.Run(codec.name, func(b *testing.B) {
			k, dst := encodeKafka(codec, nil, records...), make([]byte, 0, 1<<20)
			b.ReportAllocs()
			for b.Loop() {
				if _, err := FromKafka(dst, k, KafkaOptions{}); err != nil {
					b.Fatal(err)
				}
			}
		})
	}
}

func TestSnappyRefusesTheExtensionsOfS2(t *testing.T) {
	// The block has a literal of four bytes, a copy of it, and a copy at offset 0, which in S2 repeats the last offset.
	block := []byte{12, 3 << 2, 'a', 'b', 'c', 'd', 1, 4, 1, 0}
	decoded, err := s2.Decode(nil, block)
	require.NoError(t, err)
	require.Equal(t, "abcdabcdabcd", string(decoded))
	_, err = decompressSnappy(nil, block, 100)
	require.Error(t, err)
}
