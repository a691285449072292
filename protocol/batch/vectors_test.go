package batch

import (
	"encoding/binary"
	"encoding/json"
	"errors"
	"fmt"
	"hash/crc32"
	"strings"
	"testing"

	"github.com/klauspost/compress/s2"
	"github.com/stretchr/testify/require"

	"github.com/trunkline/trunkline/protocol"
	"github.com/trunkline/trunkline/protocol/internal/golden"
)

// The vectors in ../vectors/batches.json and s2.json, for clients in other languages. SPEC.md, section 12, says what they are.

type recordVector struct {
	Key       golden.Hex `json:"key"`
	Value     golden.Hex `json:"value"`
	Headers   [][2]any   `json:"headers"` // name and value
	Timestamp int64      `json:"timestamp"`
}

type batchVector struct {
	Name     string         `json:"name"`
	Producer uint64         `json:"producer,omitempty"`
	Epoch    uint32         `json:"producer_epoch,omitempty"`
	Sequence uint64         `json:"base_sequence,omitempty"`
	Records  []recordVector `json:"records,omitempty"`
	Code     protocol.Code  `json:"code,omitempty"`
	Error    string         `json:"error,omitempty"`
	Hex      golden.Hex     `json:"hex"`
}

// TestBatchVectors: batches as a producer sends them, those that a broker refuses, and those that only a consumer can refuse.
func TestBatchVectors(t *testing.T) {
	var all struct {
		Accept     []batchVector `json:"accept"`
		Refuse     []batchVector `json:"refuse"`
		Unreadable []batchVector `json:"unreadable"`
	}
	for _, records := range [][]Record{sampleRecords(), {{Value: []byte("one")}}} {
		b := build(t, None, 7, records...)
		h, err := Check(b, protocol.MaxBatchBytesLimit)
		require.NoError(t, err)
		v := batchVector{
			Name: "unstamped", Producer: uint64(h.Producer), Epoch: uint32(h.ProducerEpoch),
			Sequence: uint64(h.BaseSequence), Hex: b,
		}
		for _, r := range records {
			v.Records = append(v.Records, vectorOf(r))
		}
		all.Accept = append(all.Accept, v)
	}
	for _, c := range refusedBatches(t) {
		_, err := Check(c.b, protocol.MaxBatchBytesLimit)
		var pe *protocol.Error
		require.ErrorAs(t, err, &pe, c.name)
		all.Refuse = append(all.Refuse, batchVector{Name: c.name, Code: pe.Code, Error: pe.Code.String(), Hex: c.b})
	}
	one := []byte("\x94\xc0\xc0\xc0\x01")
	for _, c := range []namedBatch{
		{"fewer records than the header says", wrap(one, None, 2)},
		{"bytes behind the last record", wrap(append(one[:5:5], one...), None, 1)},
		{"a record is no array", wrap([]byte("\xa5hello"), None, 1)},
		{"a key of 4 GiB", wrap([]byte("\x94\xc6\xff\xff\xff\xff"), None, 1)},
		{"unpacks to less than it says", wrap(append(binary.BigEndian.AppendUint32(nil, 1000), pack(nil, S2, one)...), S2, 1)},
		{"unpacks to more than it says", wrap(append(binary.BigEndian.AppendUint32(nil, 4), pack(nil, S2, one)...), S2, 1)},
	} {
		_, err := Check(c.b, protocol.MaxBatchBytesLimit)
		require.NoError(t, err, "a broker does not look inside")
		it, err := Records(c.b, ReadOptions{})
		for ok := err == nil; ok; {
			_, ok = it.Next()
			err = it.Err()
		}
		require.Error(t, err, c.name)
		all.Unreadable = append(all.Unreadable, batchVector{Name: c.name, Hex: c.b})
	}
	golden.JSON(t, "batches", all)
}

// TestSparseVectors checks the sparse batches in testdata, which both cover the 1000 offsets from 2^40.
func TestSparseVectors(t *testing.T) {
	const base, count = 1 << 40, 1000
	source := Header{BaseOffset: base, Epoch: 7, AppendTime: 1_700_000_001_000, Producer: 0x1122334455667788, ProducerEpoch: 9, BaseSequence: 1000}
	for name, deltas := range map[string][]protocol.Offset{"batch-sparse": {2, 3, 200, 900}, "batch-sparse-empty": {}} {
		var w SparseWriter
		w.Reset(nil, base)
		records := sampleRecords()[:len(deltas)]
		for i, delta := range deltas {
			require.NoError(t, w.Add(&source, base+delta, &records[i]))
		}
		b := w.Finish(base + count)
		it, err := Records(b, ReadOptions{})
		require.NoError(t, err)
		require.EqualValues(t, count, it.Header().Count)
		for i, delta := range deltas {
			r, _ := it.Next()
			require.Equal(t, records[i], r)
			require.Equal(t, base+delta, it.Offset())
		}
		head, err := json.Marshal(it.Header())
		require.NoError(t, err)
		value, err := json.Marshal(records)
		require.NoError(t, err)
		golden.Check(t, name, fmt.Sprintf("sparse batch, offset deltas %d\n%s\n%s", deltas, head, value), b)
	}
}

func vectorOf(r Record) recordVector {
	v := recordVector{Key: r.Key, Value: r.Value, Timestamp: r.Timestamp}
	for _, h := range r.Headers {
		v.Headers = append(v.Headers, [2]any{h.Key, golden.Hex(h.Value)})
	}
	return v
}

type namedBatch struct {
	name string
	b    []byte
}

func refusedBatches(t *testing.T) []namedBatch {
	changed := func(change func([]byte)) []byte {
		b := build(t, None, 7, Record{Value: []byte("one")})
		change(b)
		return b
	}
	sealed := func(change func([]byte)) []byte { return seal(changed(change)) }
	put32 := binary.BigEndian.PutUint32
	return []namedBatch{
		{"body CRC", changed(func(b []byte) { b[len(b)-1]++ })},
		{"stamp CRC", changed(func(b []byte) { b[posBaseOffset]++ })},
		{"shorter than a header", changed(func([]byte) {})[:HeaderSize-1]},
		{"shorter than it says", changed(func(b []byte) {
			put32(b, uint32(len(b)+1))
			put32(b[posStampCRC:], crc32.Checksum(b[:posStampCRC], castagnoli))
		})},
		{"version 2", sealed(func(b []byte) { b[posVersion] = 2 })}, // without a payload format
		{"version 3", sealed(func(b []byte) { b[posVersion] = 3 })},
		{"compression 3", sealed(func(b []byte) { b[posAttributes] = 3 })},
		{"an unknown attribute", sealed(func(b []byte) { b[posAttributes] = 4 })},
		{"reserved field", sealed(func(b []byte) { b[posReserved] = 1 })},
		{"no records", sealed(func(b []byte) { put32(b[posCount:], 0) })},
		{"65537 records", sealed(func(b []byte) { put32(b[posCount:], protocol.MaxBatchRecords+1) })},
		{"unpacked size above 16 MiB", sealed(func(b []byte) { b[posAttributes] = byte(S2); put32(b[HeaderSize:], protocol.MaxBatchBytesLimit+1) })},
	}
}

type blockVector struct {
	Name string     `json:"name"`
	Hex  golden.Hex `json:"hex"`
	Size int        `json:"size,omitempty"`
	CRC  uint32     `json:"crc32c,omitempty"`
}

// TestBlockVectors: s2 blocks with every form of a repeated offset, which snappy does not have, and broken ones.
func TestBlockVectors(t *testing.T) {
	var all struct {
		Accept []blockVector `json:"accept"`
		Refuse []blockVector `json:"refuse"`
	}
	// block is the literal abcd, a copy of 4 bytes from 4 bytes back, and what follows; it unpacks to size bytes.
	block := func(size int, more ...byte) []byte {
		return append(append(binary.AppendUvarint(nil, uint64(size)), 3<<2, 'a', 'b', 'c', 'd', 0<<2|1, 4), more...)
	}
	for _, c := range []struct {
		name string
		b    []byte
	}{
		{"snappy", block(8)},
		{"repeat, 8 bytes", block(16, 4<<2|1, 0)},
		{"repeat with one byte of length", block(8+8+255, 5<<2|1, 0, 255)},
		{"repeat with two bytes of length", block(8+260+0x1234, 6<<2|1, 0, 0x34, 0x12)},
		{"repeat with three bytes of length", block(8+65540+0x010203, 7<<2|1, 0, 3, 2, 1)},
		{"made by an encoder", s2.Encode(nil, []byte(strings.Repeat("compress me ", 40)+strings.Repeat("x", 300)))},
	} {
		out, err := s2.Decode(nil, c.b)
		require.NoError(t, err, c.name)
		all.Accept = append(all.Accept, blockVector{c.name, c.b, len(out), crc32.Checksum(out, castagnoli)})
	}
	for _, c := range []namedBatch{
		{"begins with a repeat", []byte{8, 3 << 2, 'a', 'b', 'c', 'd', 0<<2 | 1, 0}},
		{"copies from before the beginning", []byte{8, 3 << 2, 'a', 'b', 'c', 'd', 0<<2 | 1, 5}},
		{"unpacks to more than it says", block(7)},
		{"unpacks to less than it says", block(9)},
		{"ends inside a literal", []byte{4, 3 << 2, 'a'}},
	} {
		_, err := s2.Decode(nil, c.b)
		require.True(t, errors.Is(err, s2.ErrCorrupt), c.name)
		all.Refuse = append(all.Refuse, blockVector{Name: c.name, Hex: c.b})
	}
	golden.JSON(t, "s2", all)
}
