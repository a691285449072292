package batch

import (
	"bytes"
	"encoding/binary"
	"slices"
	"testing"

	"github.com/pierrec/lz4/v4"
	"github.com/stretchr/testify/require"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/trunkline/trunkline/protocol"
)

// The headers of LZ4 frames with blocks of 64 KiB, and a frame that both LZ4 and zstd skip.
const (
	lz4Independent = lz4Magic + "\x60\x40\x82"
	lz4Linked      = lz4Magic + "\x40\x40\xc0"
	skippableFrame = "\x50\x2a\x4d\x18\x01\x00\x00\x00x"
)

// zeros is a record whose encoding ends in a run of zeros, which an LZ4 match at distance 1 can continue.
var zeros = Record{Value: make([]byte, 40)}

func lz4Frame(header string, blocks ...[]byte) []byte {
	return slices.Concat([]byte(header), slices.Concat(blocks...), make([]byte, 4))
}

func lz4Block(b ...byte) []byte {
	return append(binary.LittleEndian.AppendUint32(nil, uint32(len(b))), b...)
}

func lz4Uncompressed(b []byte) []byte {
	return append(binary.LittleEndian.AppendUint32(nil, 1<<31|uint32(len(b))), b...)
}

// lz4Ending encodes the last n zeros of the records as the given block.
func lz4Ending(name, header string, n int, block ...byte) kafkaCodec {
	return kafkaCodec{name, codecLZ4, func(b []byte) []byte {
		return lz4Frame(header, lz4Uncompressed(b[:len(b)-n]), lz4Block(block...))
	}}
}

func codecNamed(name string) kafkaCodec {
	return kafkaCodecs[slices.IndexFunc(kafkaCodecs, func(c kafkaCodec) bool { return c.name == name })]
}

func (c kafkaCodec) inTwoFrames() kafkaCodec {
	return kafkaCodec{c.name + " in two frames", c.number, func(b []byte) []byte {
		return slices.Concat(c.compress(b[:10]), c.compress(b[10:]))
	}}
}

func (c kafkaCodec) between(name, prefix, suffix string) kafkaCodec {
	return kafkaCodec{c.name + " " + name, c.number, func(b []byte) []byte {
		return slices.Concat([]byte(prefix), c.compress(b), []byte(suffix))
	}}
}

func (c kafkaCodec) withByte(name string, at int, value byte) kafkaCodec {
	return kafkaCodec{c.name + " " + name, c.number, func(b []byte) []byte {
		out := c.compress(b)
		out[at] = value
		return out
	}}
}

var unportableFrames = []kafkaCodec{
	lz4Ending("lz4 linked blocks", lz4Linked, 17, 0x08, 1, 0, 0x50, 0, 0, 0, 0, 0),
	lz4Ending("lz4 empty compressed block", lz4Independent, 0, 0),
	{"lz4 empty uncompressed block", codecLZ4, func(b []byte) []byte {
		return lz4Frame(lz4Independent, lz4Uncompressed(nil), lz4Uncompressed(b))
	}},
	codecNamed("lz4").inTwoFrames(),
	codecNamed("lz4").between("before a skippable frame", "", skippableFrame),
	codecNamed("lz4").between("before a legacy frame", "", "\x02\x21\x4c\x18"),
	codecNamed("gzip").inTwoFrames(),
	codecNamed("xerial").withByte("version 0", 11, 0),
	codecNamed("zstd").inTwoFrames(),
	codecNamed("zstd").between("after a skippable frame", skippableFrame, ""),
	codecNamed("zstd-stream").withByte("window of 256 MiB", 5, (28-10)<<3),
}

var unportableBlocks = []kafkaCodec{
	lz4Ending("lz4 ends in a match", lz4Independent, 13, 0x18, 0, 1, 0),
	lz4Ending("lz4 ends in one literal", lz4Independent, 14, 0x18, 0, 1, 0, 0x10, 0),
	lz4Ending("lz4 has a late match", lz4Independent, 10, 0x10, 0, 1, 0, 0x50, 0, 0, 0, 0, 0),
}

func inTransaction(b *kmsg.RecordBatch) { b.Attributes |= kafkaTransactional }

func TestUnportableCompressionIsReplaced(t *testing.T) {
	gzip := kafkaCodec{"gzip", codecGzip, func(b []byte) []byte { return appendCompressed(nil, codecGzip, b) }}
	want := encodeKafka(gzip, inTransaction, zeros)
	for _, codec := range slices.Concat(unportableFrames, unportableBlocks) {
		t.Run(codec.name, func(t *testing.T) {
			b := fromKafka(t, encodeKafka(codec, inTransaction, zeros), KafkaOptions{})
			require.Equal(t, want, b[kafkaStart:])
			require.Equal(t, []Record{zeros}, readAll(t, b, ReadOptions{}))
		})
	}
}

func TestPrescribedCodecsArePortable(t *testing.T) {
	records := append(sampleRecords(), Record{Value: make([]byte, 300_000)})
	for name, wanted := range codecsByName {
		for _, codec := range kafkaCodecs {
			k := encodeKafka(codec, inTransaction, records...)
			b := fromKafka(t, k, KafkaOptions{Compression: name})
			require.Equal(t, wanted|kafkaTransactional, kafkaAttributes(b[kafkaStart:]), codec.name)
			require.Equal(t, readAll(t, fromKafka(t, k, KafkaOptions{}), ReadOptions{}), readAll(t, b, ReadOptions{}), codec.name)
			require.Equal(t, b, fromKafka(t, b[kafkaStart:], KafkaOptions{}), "an unportable result would be replaced")
		}
	}
}

func TestConvertedRecordsKeepTheirLogAppendTimes(t *testing.T) {
	var w SparseWriter
	w.Reset(nil, 10)
	for i, timestamp := range []int64{5, 5, 9, 7} {
		require.NoError(t, w.Add(&Header{}, protocol.Offset(11+2*i), &Record{Timestamp: timestamp}))
	}
	k, err := AppendKafkaTyped(nil, w.Finish(20), true)
	require.NoError(t, err)
	fetched, next := kgo.ProcessFetchPartition(kgo.ProcessFetchPartitionOpts{}, &kmsg.FetchResponseTopicPartition{RecordBatches: k}, nil, nil)
	require.NoError(t, fetched.Err)
	require.EqualValues(t, 20, next)
	var got [][3]int64
	for _, r := range fetched.Records {
		got = append(got, [3]int64{r.Offset, r.Timestamp.UnixMilli(), int64(r.Attrs.TimestampType())})
	}
	require.Equal(t, [][3]int64{{11, 5, 1}, {13, 5, 1}, {15, 9, 1}, {17, 7, 1}}, got)
}

func TestStoredUnportableBatchesAreServedUncompressed(t *testing.T) {
	plain := fromKafka(t, encodeKafka(codecNamed("none"), inTransaction, zeros), KafkaOptions{})
	want, err := AppendKafka([]byte("x"), plain)
	require.NoError(t, err)
	for _, codec := range unportableFrames {
		t.Run(codec.name, func(t *testing.T) {
			h, _ := ParseHeader(plain)
			stored := slices.Concat(plain[:kafkaStart], encodeKafka(codec, inTransaction, zeros))
			writeHeader(stored, &h)
			require.Equal(t, []Record{zeros}, readAll(t, stored, ReadOptions{}), "a replay must still decode it")
			got, err := AppendKafka([]byte("x"), stored)
			require.NoError(t, err)
			require.Equal(t, want, got)
			require.Len(t, got[1:], h.KafkaSize(stored))
		})
	}
}

func TestPortableBatchesAreServedAsTheyCame(t *testing.T) {
	allOptions := kafkaCodec{"lz4 with checksums and a size", codecLZ4, func(b []byte) []byte {
		var out bytes.Buffer
		w := lz4.NewWriter(&out)
		w.Apply(lz4.BlockChecksumOption(true), lz4.SizeOption(uint64(len(b))), lz4.BlockSizeOption(lz4.Block64Kb))
		w.Write(b)
		w.Close()
		return out.Bytes()
	}}
	level22 := codecNamed("zstd-stream").withByte("window of 128 MiB", 5, (27-10)<<3)
	for _, codec := range append([]kafkaCodec{allOptions, level22}, kafkaCodecs...) {
		k := encodeKafka(codec, nil, append(sampleRecords(), Record{Value: make([]byte, 300_000)})...)
		got, err := AppendKafka(nil, fromKafka(t, k, KafkaOptions{}))
		require.NoError(t, err)
		require.True(t, bytes.Equal(k[kafkaPosMagic:], got[kafkaPosMagic:]), codec.name)
		for n := kafkaHeaderSize; n < min(len(k), 500); n++ {
			require.NotPanics(t, func() { portable(k[:n:n], 0) }, codec.name)
		}
	}
}

func TestAnLZ4BatchCannotCopyFromAnEarlierOne(t *testing.T) {
	fromKafka(t, encodeKafka(unportableFrames[0], nil, zeros), KafkaOptions{})
	copying := lz4Ending("", lz4Independent, 17, 0x08, 1, 0, 0x50, 0, 0, 0, 0, 0)
	_, err := FromKafka(nil, encodeKafka(copying, nil, zeros), KafkaOptions{})
	require.ErrorIs(t, err, &protocol.Error{Code: protocol.CodeInvalidRequest})
}
