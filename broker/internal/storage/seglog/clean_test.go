package seglog

import (
	"math/rand/v2"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/trunkline/trunkline/broker/internal/storage/storefs"
	"github.com/trunkline/trunkline/internal/engine/offsetset"
	"github.com/trunkline/trunkline/protocol"
	"github.com/trunkline/trunkline/protocol/batch"
)

var cleanOptions = Options{SegmentBytes: 4000, IndexEveryBytes: 500, TailCacheBytes: -1}

// addMostlyRemoved appends batches of two records, of which every tenth is kept and returned.
func addMostlyRemoved(t *testing.T, l *Log, batches int, removed *offsetset.Set) (kept [][]byte) {
	for i := range batches {
		if b := add(t, l, 2, 500, int64(l.Next())); i%10 == 3 {
			kept = append(kept, b)
		} else {
			removed.AddRange(l.Next()-2, l.Next())
		}
	}
	require.NoError(t, l.sealIf(func(*segment) bool { return true }))
	l.SetRemoved(removed.Clone())
	require.NoError(t, l.Measure(removed.Clone(), false))
	return kept
}

func cleanAll(t *testing.T, l *Log) {
	for from := protocol.Offset(0); l.Dirty(true); {
		var err error
		from, err = l.Clean(from, true)
		require.NoError(t, err)
		require.NotZero(t, from)
	}
}

// keptOf returns the batches that are not removed. It requires that all of them together cover the offsets below end.
func keptOf(t *testing.T, all []byte, removed *offsetset.Set, end protocol.Offset) (kept [][]byte) {
	var next protocol.Offset
	for len(all) > 0 {
		h, err := batch.Check(all[:must(batch.ParseHeader(all)).Length], protocol.MaxBatchBytesLimit)
		require.NoError(t, err)
		require.Equal(t, next, h.BaseOffset)
		if removed.NextAbsent(next) < h.Next() {
			kept = append(kept, all[:h.Length])
		}
		next, all = h.Next(), all[h.Length:]
	}
	require.Equal(t, end, next)
	return kept
}

func must[T any](v T, err error) T {
	if err != nil {
		panic(err)
	}
	return v
}

// crashingFS calls crash before each change of a name.
type crashingFS struct {
	storefs.FS
	crash func()
}

func (f *crashingFS) Rename(from, to string) error { f.crash(); return f.FS.Rename(from, to) }
func (f *crashingFS) Remove(name string) error     { f.crash(); return f.FS.Remove(name) }
func (f *crashingFS) SyncDir(dir string) error     { f.crash(); return f.FS.SyncDir(dir) }

func TestCleanSurvivesACrashAtEveryStep(t *testing.T) {
	mem, rng := newDir(t), rand.New(rand.NewPCG(1, 2))
	fs := &crashingFS{mem, func() {}}
	l := create(t, fs, 0, cleanOptions)
	defer l.Close()
	var removed offsetset.Set
	kept, before := addMostlyRemoved(t, l, 40, &removed), l.Bytes()
	require.EqualValues(t, len(kept)*len(kept[0]), l.RetainedBytes())

	var images []*storefs.Mem
	fs.crash = func() {
		images = append(images, mem.Clone(), mem.CrashClone(nil), mem.CrashClone(rng), mem.CrashClone(rng))
	}
	cleanAll(t, l)
	fs.crash()
	require.Less(t, l.Bytes(), before/5)
	require.Greater(t, len(images), 20)
	for _, image := range images {
		var salvaged []byte
		for _, b := range NewSalvage(image, testDir, func(err error) { t.Error(err) }).Batches(l.Next()) {
			salvaged = append(salvaged, b...)
		}
		require.Equal(t, kept, keptOf(t, salvaged, &removed, l.Next()))
		files := names(t, image)
		in, err := Inspect(image, testDir, l.Next(), cleanOptions)
		require.NoError(t, err)
		require.Equal(t, files, names(t, image))
		reopened, err := in.Open()
		require.NoError(t, err)
		require.Empty(t, reopened.Damage())
		require.Equal(t, kept, keptOf(t, readAll(t, reopened, 0, 700), &removed, l.Next()))
		require.NotRegexp(t, `\.swap|\.tmp`, names(t, image))
		require.NoError(t, reopened.Close())
	}
}

func TestCleanMergesWhatIsLeft(t *testing.T) {
	options := cleanOptions
	options.SegmentBytes = 1 << 20
	l := create(t, newDir(t), 0, options)
	defer l.Close()
	var removed offsetset.Set
	var kept [][]byte
	for range 50 {
		kept = append(kept, addMostlyRemoved(t, l, 10, &removed)...)
		cleanAll(t, l)
	}
	require.Len(t, l.segments, 2)
	require.Equal(t, kept, keptOf(t, readAll(t, l, 0, 1<<20), &removed, l.Next()))
	require.NoError(t, l.Measure(removed, false))
	require.Equal(t, l.Bytes(), l.RetainedBytes(), "empty batches are not garbage")

	h := must(batch.ParseHeader(must(l.Read(10, 1, nil))))
	require.Equal(t, [2]protocol.Offset{10, 26}, [2]protocol.Offset{h.BaseOffset, h.Next()}, "an empty batch begins where the read does")
	require.LessOrEqual(t, must(l.OffsetForTime(26)), protocol.Offset(26))
}

func TestViewKeepsWhatIsRemovedLater(t *testing.T) {
	l := create(t, newDir(t), 0, cleanOptions)
	defer l.Close()
	var removed offsetset.Set
	kept := addMostlyRemoved(t, l, 5, &removed)
	view := must(l.View())
	l.SetRemoved(offsetset.Range(0, l.Next()))
	require.False(t, l.Dirty(true))
	_, err := l.Repair(0, func(protocol.Offset, int) ([]byte, error) { return nil, ErrClosed })
	require.NoError(t, err)
	require.Equal(t, kept, keptOf(t, must(view.Read(0, 1<<20, nil)), &removed, l.Next()))
}
