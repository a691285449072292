package seglog

import (
	"bytes"
	"maps"
	"slices"
	"syscall"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/trunkline/trunkline/broker/internal/storage/storefs"
	"github.com/trunkline/trunkline/protocol"
	"github.com/trunkline/trunkline/protocol/batch"
)

// salvaged returns the numbers of the batches of all that a salvage misses, and requires that it yields the others with their records.
func salvaged(t *testing.T, fsys storefs.FS, all []byte, synced protocol.Offset) (missing []int) {
	t.Helper()
	got := map[protocol.Offset][]byte{}
	next := protocol.Offset(0)
	for h, b := range NewSalvage(fsys, testDir, func(error) {}).Batches(synced) {
		checked, err := batch.Check(b, protocol.MaxBatchBytesLimit)
		require.NoError(t, err)
		require.Equal(t, checked, h)
		require.GreaterOrEqual(t, h.BaseOffset, next)
		got[h.BaseOffset], next = bytes.Clone(b), h.Next()
	}
	for i := 0; len(all) > 0; i++ {
		h, err := batch.ParseHeader(all)
		require.NoError(t, err)
		if b, ok := got[h.BaseOffset]; ok {
			require.Equal(t, all[stampSize:h.Length], b[stampSize:], "batch %d", i)
		} else {
			missing = append(missing, i)
		}
		delete(got, h.BaseOffset)
		all = all[h.Length:]
	}
	require.Empty(t, got, "batches that were never written")
	return missing
}

// TestSalvageLosesOnlyWhatIsDamaged: the log has three segments of ten equal batches, and of each five the first is in the .log file.
func TestSalvageLosesOnlyWhatIsDamaged(t *testing.T) {
	size := len(buildBatch(t, 0, 2, 1000, 0))
	flip := func(at int) func([]byte) []byte { return func(b []byte) []byte { b[at] ^= 0xff; return b } }
	cut := func(at int) func([]byte) []byte { return func(b []byte) []byte { return b[:at] } }
	for name, c := range map[string]struct {
		file    string
		change  func([]byte) []byte // nil deletes the file
		missing []int
	}{
		"index deleted":         {file: fileName(testDir, 20, indexSuffix)},
		"record flipped":        {fileName(testDir, 20, logSuffix), flip(500), []int{10}},
		"length flipped":        {fileName(testDir, 20, logSuffix), flip(5*size + 2), []int{15}},
		"segment truncated":     {fileName(testDir, 20, logSuffix), cut(size + 7), []int{15}},
		"segment deleted":       {fileName(testDir, 20, logSuffix), nil, []int{10, 15}},
		"bulk file flipped":     {linkName(testDir, 0, 0), flip(500), []int{1}},
		"bulk file deleted":     {linkName(testDir, 0, 1), nil, []int{7, 8, 9}},
		"ref flipped":           {file: fileName(testDir, 20, refSuffix), change: flip(refSize + 3)},
		"refs truncated":        {file: fileName(testDir, 20, refSuffix), change: cut(refSize + 3)},
		"first refs deleted":    {file: fileName(testDir, 0, refSuffix)},
		"sealed refs deleted":   {file: fileName(testDir, 20, refSuffix)},
		"the last refs deleted": {file: fileName(testDir, 40, refSuffix)},
	} {
		t.Run(name, func(t *testing.T) {
			fsys := newDir(t)
			l := create(t, fsys, 0, Options{SegmentBytes: int64(10 * size)})
			all := mixed(t, l, fsys)
			require.NoError(t, l.Close())
			if c.change == nil {
				require.NoError(t, fsys.Remove(c.file))
			} else {
				alter(t, fsys, c.file, c.change)
			}
			require.Equal(t, c.missing, salvaged(t, fsys, all, 60))
		})
	}
}

// TestSalvageDoesNotGuessOffsets: the linked file of the oldest segment begins with batches that retention removed, and without refs
// nothing says where the others begin until a producer's sequence is known.
func TestSalvageDoesNotGuessOffsets(t *testing.T) {
	fsys, size := newDir(t), len(buildBatch(t, 0, 2, 1000, 0))
	l := create(t, fsys, 0, Options{SegmentBytes: int64(2 * size)})
	var all []byte
	for range 4 {
		raw := buildBatch(t, l.Next(), 2, 1000, 0)
		link(t, l, fsys, 0, raw)
		all = append(all, raw...)
	}
	require.NoError(t, l.SetStart(4))
	require.NoError(t, l.Sync())
	require.NoError(t, l.DropBelow(4))
	require.NoError(t, l.Close())
	require.NoError(t, fsys.Remove(fileName(testDir, 4, refSuffix)))
	require.Equal(t, []int{0, 1, 2, 3}, salvaged(t, fsys, all, 8))
}

func TestSalvageFollowsKafkaSequences(t *testing.T) {
	at := func(epoch protocol.ProducerEpoch, sequence protocol.Sequence) *batch.Header {
		return &batch.Header{Kafka: true, Producer: 1, ProducerEpoch: epoch, BaseSequence: sequence, Count: 5}
	}
	const last = batch.KafkaSequences - 2
	next := sequenceAfter(at(1, last))
	for h, want := range map[*batch.Header]int{at(1, 3): 0, at(2, 0): 0, at(1, last): -1, at(0, 3): -1, at(1, 8): 1, at(2, 3): 1} {
		require.Equal(t, want, next.compare(h), "%+v", h)
	}
}

// TestSalvageFindsLinksBehindTheLastSync: a killed broker has written neither the refs of its newest links nor the hole that they leave.
func TestSalvageFindsLinksBehindTheLastSync(t *testing.T) {
	fsys := newDir(t)
	l := create(t, fsys, 0, Options{})
	defer l.Close()
	add(t, l, 2, 10, 0)
	linked := buildBatch(t, 2, 3, 1000, 0)
	link(t, l, fsys, 0, linked)
	store(t, fsys, 0, linked) // the producer has sent it again
	s := NewSalvage(fsys.Clone(), testDir, func(error) {})
	for h := range s.Batches(0) {
		require.Zero(t, h.BaseOffset)
	}
	require.Empty(t, maps.Collect(s.Tail(7)), "the log is known to go on elsewhere")
	require.Equal(t, [][]byte{linked}, slices.Collect(maps.Values(maps.Collect(s.Tail(2)))))
}

func TestSalvageIgnoresABatchInsideARecord(t *testing.T) {
	fsys := newDir(t)
	l := create(t, fsys, 0, Options{})
	all := add(t, l, 1, 10, 100)
	b := batch.NewBuilder(batch.None)
	require.NoError(t, b.Add(batch.Record{Value: buildBatch(t, 5000, 1, 10, 50)}))
	outer, err := b.Build(nil, 7, 1, 1)
	require.NoError(t, err)
	batch.Stamp(outer, 1, 3, 100)
	h, err := batch.ParseHeader(outer)
	require.NoError(t, err)
	require.NoError(t, l.Append(outer, h))
	at := len(all)
	all = append(append(all, outer...), add(t, l, 1, 10, 100)...)
	require.NoError(t, l.Close())
	alter(t, fsys, fileName(testDir, 0, logSuffix), func(b []byte) []byte { b[at] ^= 1; return b })
	require.Equal(t, []int{1}, salvaged(t, fsys, all, 0))
}

func TestSalvageReadsAroundABadSector(t *testing.T) {
	fsys := newDir(t)
	l := create(t, fsys, 0, Options{})
	var all []byte
	for range 3 {
		all = append(all, add(t, l, 1, 3*sectorBytes, 0)...)
	}
	require.NoError(t, l.Close())
	reads := 0
	bad := storefs.Faulty(fsys, func(op storefs.Op, _ string) error {
		if op != storefs.OpRead {
			return nil
		}
		if reads++; reads == 1 || reads == 6 { // the whole file, and then its fifth sector
			return syscall.EIO
		}
		return nil
	})
	require.Equal(t, []int{1}, salvaged(t, bad, all, 3))
}
