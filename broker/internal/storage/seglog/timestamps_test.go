package seglog

import (
	"math/rand/v2"
	"path/filepath"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/trunkline/trunkline/broker/internal/storage/storefs"
	"github.com/trunkline/trunkline/internal/testsize"
	"github.com/trunkline/trunkline/protocol"
	"github.com/trunkline/trunkline/protocol/batch"
)

// addTimed appends one record with a timestamp.
func addTimed(t *testing.T, l *Log, size int, timestamp int64) {
	raw := buildBatch(t, l.Next(), 1, size, timestamp)
	batch.Stamp(raw, l.Next(), 3, 1)
	h, err := batch.ParseHeader(raw)
	require.NoError(t, err)
	require.NoError(t, l.Append(raw, h))
}

// checkTimeBlocks checks that the blocks cover the log, and have the maxima of the timestamps, which are by offset.
func checkTimeBlocks(t *testing.T, l *Log, timestamps []int64) {
	for from := protocol.Offset(0); from < l.Next(); {
		blocks, err := l.TimeBlocks(from)
		require.NoError(t, err)
		require.NotEmpty(t, blocks, "offset %d", from)
		for _, b := range blocks {
			require.True(t, b.From <= from && from < b.Next, "%+v for offset %d", b, from)
			want := int64(NoTimestamp)
			for _, ms := range timestamps[b.From:b.Next] {
				want = max(want, ms)
			}
			require.Equal(t, want, b.MaxTimestamp)
			from = b.Next
		}
	}
}

func TestTimeBlocksSurviveCrashesAndDamage(t *testing.T) {
	for seed := range testsize.Seeds(6, 2) {
		rng, m, opts := rand.New(rand.NewPCG(seed, 0)), newDir(t), Options{SegmentBytes: 3 << 20}
		l := create(t, m, 0, opts)
		var timestamps []int64
		for range 8 {
			for range rng.IntN(20) {
				timestamps = append(timestamps, rng.Int64N(1000))
				addTimed(t, l, rng.IntN(300<<10), timestamps[len(timestamps)-1])
			}
			checkTimeBlocks(t, l, timestamps)
			require.NoError(t, l.Sync())
			crashed := m.CrashClone(rng)
			require.NoError(t, l.Close())
			if rng.IntN(2) == 0 {
				m = crashed
			}
			if name := fileName(testDir, 0, timesSuffix); len(readTimes(m, name)) > 0 {
				alter(t, m, name, func(b []byte) []byte { b[rng.IntN(len(b))]++; return b })
			}
			timestamps = timestamps[:max(0, len(timestamps)-rng.IntN(5))] // other records take these offsets
			l = open(t, m, protocol.Offset(len(timestamps)), opts)
			checkTimeBlocks(t, l, timestamps)
		}
	}
}

// TestTimeBlocksNeedNoSegments removes the contents of the segments, so that any read of them fails.
func TestTimeBlocksNeedNoSegments(t *testing.T) {
	for _, rebuilt := range []bool{false, true} {
		m, opts := newDir(t), Options{SegmentBytes: 3 << 20, TailCacheBytes: -1}
		l := create(t, m, 0, opts)
		var timestamps []int64
		for i := range int64(40) {
			timestamps = append(timestamps, i*7%11)
			addTimed(t, l, 200<<10, timestamps[i])
		}
		require.NoError(t, l.Close())
		if rebuilt { // an earlier release has written the log
			eachFile(t, m, timesSuffix, func(name string) { require.NoError(t, m.Remove(name)) })
			l = open(t, m, 40, opts)
			checkTimeBlocks(t, l, timestamps)
			require.NoError(t, l.Close())
		}
		l = open(t, m, 40, opts)
		eachFile(t, m, logSuffix, func(name string) { alter(t, m, name, func([]byte) []byte { return nil }) })
		checkTimeBlocks(t, l, timestamps)
	}
}

func TestTimeBlocksOutliveTheirSegments(t *testing.T) {
	m := newDir(t)
	l := create(t, m, 0, noCache)
	defer l.Close()
	var timestamps []int64
	for i := range int64(maxDroppedTimes + 10) {
		timestamps = append(timestamps, i*7%11)
		addTimed(t, l, 1, timestamps[i])
		require.NoError(t, l.sealIf(func(*segment) bool { return true }))
		require.NoError(t, l.SetStart(l.Next()))
		require.NoError(t, l.DropCompacted(l.Next()))
	}
	checkTimeBlocks(t, l, timestamps)
	eachFile(t, m, timesSuffix, func(name string) {
		require.Equal(t, droppedTimesName, filepath.Base(name))
		require.Less(t, len(readTimes(m, name)), maxDroppedTimes)
	})
}

func eachFile(t *testing.T, m *storefs.Mem, suffix string, visit func(name string)) {
	entries, err := m.ReadDir(testDir)
	require.NoError(t, err)
	for _, e := range entries {
		if strings.HasSuffix(e.Name(), suffix) {
			visit(filepath.Join(testDir, e.Name()))
		}
	}
}
