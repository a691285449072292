package batch

import (
	"fmt"
	"math"
	"math/rand/v2"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/trunkline/trunkline/protocol"
)

// describeSparse has everything that a record must keep in a sparse batch.
func describeSparse(h *Header, offset protocol.Offset, r *Record) string {
	return fmt.Sprint(offset, h.Epoch, h.AppendTime, h.Producer, sequenceAt(h, offset), string(r.Key), r.Value == nil, len(r.Value), r.Timestamp)
}

// readSparse requires that the batches cover exactly a range of offsets, and returns their records and their number.
func readSparse(t *testing.T, rest []byte, from, until protocol.Offset) (records []string, batches int) {
	for ; len(rest) > 0; batches++ {
		b, after, err := Split(rest)
		require.NoError(t, err)
		it, err := Records(b, ReadOptions{})
		require.NoError(t, err)
		h := it.Header()
		require.True(t, h.Sparse)
		require.Equal(t, from, h.BaseOffset)
		for r, ok := it.Next(); ok; r, ok = it.Next() {
			records = append(records, describeSparse(&h, it.Offset(), &r))
		}
		require.NoError(t, it.Err())
		from, rest = h.Next(), after
	}
	require.Equal(t, until, from)
	return records, batches
}

func TestSparseBatchesCoverTheirRange(t *testing.T) {
	gaps := []protocol.Offset{0, 0, 1, 200, math.MaxUint32 - 2, math.MaxUint32 - 1, math.MaxUint32, 3 * math.MaxUint32}
	var w SparseWriter
	for seed := range uint64(300) {
		rng := rand.New(rand.NewPCG(seed, 1))
		from := protocol.Offset(rng.IntN(100))
		next, source := from, Header{Epoch: 1}
		var want []string
		w.Reset([]byte("before"), from)
		for i := range rng.IntN(6) {
			next += gaps[rng.IntN(len(gaps))]
			if rng.IntN(3) == 0 {
				source = Header{BaseOffset: next, Epoch: 1, AppendTime: rng.Int64N(2), Producer: protocol.ProducerID(rng.IntN(2)), BaseSequence: 3}
			}
			r := Record{Key: []byte{byte(i)}, Value: [][]byte{nil, {}, {1}}[rng.IntN(3)], Timestamp: rng.Int64N(100)}
			require.NoError(t, w.Add(&source, next, &r))
			want = append(want, describeSparse(&source, next, &r))
			next++
		}
		next += gaps[rng.IntN(len(gaps))]
		out := w.Finish(next)
		require.Equal(t, "before", string(out[:6]))
		got, _ := readSparse(t, out[6:], from, next)
		require.Equal(t, want, got, "seed %d", seed)
	}
}

func TestSparseBatchesStayWithinTheSizeLimit(t *testing.T) {
	r := Record{Value: make([]byte, MaxSparseRecordBytes)}
	var w SparseWriter
	w.Reset(nil, 0)
	require.ErrorIs(t, w.Add(&Header{}, 0, &r), &protocol.Error{Code: protocol.CodeRecordTooLarge})
	r.Value = r.Value[EncodedSize(&r)-MaxSparseRecordBytes:]
	require.NoError(t, w.Add(&Header{}, 1<<20, &r))
	require.NoError(t, w.Add(&Header{}, 1<<21, &Record{}))
	require.NoError(t, w.Add(&Header{}, 1<<22, &Record{}))
	records, batches := readSparse(t, w.Finish(1<<23), 0, 1<<23)
	require.Len(t, records, 3)
	require.Equal(t, 2, batches)
}

func TestSparseRecordsMustBeInOrderAndInRange(t *testing.T) {
	for _, delta := range []byte{2, 3, 10} {
		var w SparseWriter
		w.Reset(nil, 0)
		require.NoError(t, w.Add(&Header{}, 3, &Record{}))
		require.NoError(t, w.Add(&Header{}, 5, &Record{}))
		b := w.Finish(10)
		h, err := ParseHeader(b)
		require.NoError(t, err)
		b[len(b)-1] = delta
		writeHeader(b, &h)
		it, err := Records(b, ReadOptions{})
		require.NoError(t, err)
		_, first := it.Next()
		_, second := it.Next()
		require.True(t, first && !second)
		require.Error(t, it.Err(), "delta %d", delta)
	}
}
