package seglog

import (
	"bytes"
	"fmt"
	"os"
	"slices"
	"strings"
	"syscall"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/trunkline/trunkline/broker/internal/storefs"
	"github.com/trunkline/trunkline/protocol"
	"github.com/trunkline/trunkline/protocol/batch"
)

func sourceName(n int) string { return fmt.Sprintf("/data/source-%d", n) }

// store puts the batch durably at the end of a source file as the Raft log would: unstamped, behind something else.
func store(t require.TestingT, fs storefs.FS, source int, raw []byte) storefs.Extent {
	f, err := fs.OpenFile(sourceName(source), os.O_RDWR|os.O_CREATE)
	require.NoError(t, err)
	defer f.Close()
	size, err := f.Size()
	require.NoError(t, err)
	stored := append([]byte("other"), raw...)
	batch.Stamp(stored[5:], 0, 0, 0)
	_, err = f.WriteAt(stored, size)
	require.NoError(t, err)
	require.NoError(t, f.Sync())
	return storefs.Extent{Name: sourceName(source), Offset: size + 5, Length: int64(len(raw))}
}

// link appends a batch by way of a source file.
func link(t require.TestingT, l *Log, fs storefs.FS, source int, raw []byte) {
	h, err := batch.ParseHeader(raw)
	require.NoError(t, err)
	ok, err := l.Link(raw[:batch.HeaderSize], h, h.AppendTime, store(t, fs, source, raw))
	require.NoError(t, err)
	require.True(t, ok)
}

// mixed fills a log with 30 batches of 1000 bytes, of which every fifth is written and the others are linked, and returns them.
func mixed(t *testing.T, l *Log, fs storefs.FS) (all []byte) {
	for i := range 30 {
		if i%5 == 0 {
			all = append(all, add(t, l, 2, 1000, int64(i))...)
			continue
		}
		raw := buildBatch(t, l.Next(), 2, 1000, int64(i))
		link(t, l, fs, i/7, raw)
		all = append(all, raw...)
	}
	require.NoError(t, l.Sync())
	return all
}

var tenBatches = Options{SegmentBytes: 11_500, TailCacheBytes: -1}

func TestLinkedBatchesAreNotWrittenAndOutliveTheirSource(t *testing.T) {
	mem, writes := newDir(t), 0
	l := create(t, storefs.Faulty(mem, func(op storefs.Op, name string) error {
		if op == storefs.OpWrite && (strings.HasSuffix(name, logSuffix) || strings.HasSuffix(name, linkSuffix)) {
			writes++
		}
		return nil
	}), 0, tenBatches)
	all := mixed(t, l, mem)
	require.Equal(t, 6, writes)
	for n := range 5 {
		require.NoError(t, mem.Remove(sourceName(n)))
	}
	require.Equal(t, all, readAll(t, l, 0, 2500))
	require.Equal(t, int64(len(all)), l.Bytes())

	after := mem.CrashClone(nil)
	again := open(t, after, l.Next(), tenBatches)
	require.Empty(t, again.Damage())
	require.Equal(t, all, readAll(t, again, 0, 2500))

	require.NoError(t, again.SetStart(again.SealedEnd()))
	require.NoError(t, again.DropBelow(All))
	for _, name := range names(t, after) {
		require.True(t, strings.HasPrefix(name, fmt.Sprintf("%020d.", again.SealedEnd())), "%s is of a segment that was dropped", name)
	}
}

func TestOpenRemovesTheLinksOfWhatItCuts(t *testing.T) {
	fs := newDir(t)
	l := create(t, fs, 0, tenBatches)
	all := mixed(t, l, fs)
	require.NoError(t, l.Close())
	l = open(t, fs, 6, tenBatches)
	require.Equal(t, []string{"00000000000000000000.0.bulk", "00000000000000000000.idx", "00000000000000000000.log", "00000000000000000000.ref"}, names(t, fs))
	kept := readAll(t, l, 0, 2500)
	require.True(t, bytes.HasPrefix(all, kept))

	other := add(t, l, 1, 3000, 50) // where linked batches were
	require.NoError(t, l.Sync())
	require.Equal(t, slices.Concat(kept, other), readAll(t, open(t, fs.CrashClone(nil), l.Next(), tenBatches), 0, 2500))
}

func TestAFileThatCannotBeLinkedIsLeftToAppend(t *testing.T) {
	mem := newDir(t)
	l := create(t, storefs.Faulty(mem, func(op storefs.Op, _ string) error {
		if op == storefs.OpLink {
			return syscall.EXDEV
		}
		return nil
	}), 0, noCache)
	raw := buildBatch(t, 0, 2, 1000, 1)
	h, err := batch.ParseHeader(raw)
	require.NoError(t, err)
	ok, err := l.Link(raw, h, 1, store(t, mem, 0, raw))
	require.NoError(t, err)
	require.False(t, ok)
	require.NoError(t, l.AppendAt(raw, h, 1))
	require.Equal(t, raw, readAll(t, l, 0, 1))
}

func TestMendLinkedBatches(t *testing.T) {
	linked, refs := linkName(testDir, 0, 0), fileName(testDir, 0, refSuffix)
	flip := func(at int) func([]byte) []byte { return func(b []byte) []byte { b[at] ^= 1; return b } }
	cut := func(n int) func([]byte) []byte { return func(b []byte) []byte { return b[:n] } }
	for name, c := range map[string]struct {
		file    string
		change  func([]byte) []byte // nil: it is removed
		batches int
	}{
		"a bit of a linked file": {linked, flip(1500), 1},
		"a linked file is short": {linked, cut(4000), 2},
		"a linked file is gone":  {linked, nil, 5},
		"a bit of a ref":         {refs, flip(refSize + 9), 1},
		"the refs are short":     {refs, cut(6*refSize + 3), 2},
		"the refs are gone":      {refs, nil, 8},
		"the .log file is short": {fileName(testDir, 0, logSuffix), cut(3000), 8},
	} {
		t.Run(name, func(t *testing.T) {
			fs := newDir(t)
			l := create(t, fs, 0, tenBatches)
			all := mixed(t, l, fs)
			other := open(t, fs.Clone(), l.Next(), tenBatches)
			source, err := storefs.ReadFile(fs, sourceName(0), 1<<20)
			require.NoError(t, err)
			require.NoError(t, l.Close())
			if c.change == nil {
				require.NoError(t, fs.Remove(c.file))
			} else {
				alter(t, fs, c.file, c.change)
			}

			l = open(t, fs, other.Next(), tenBatches)
			unpaced := func(int) error { return nil }
			var damage *CorruptionError
			_, err = l.Verify(0, unpaced)
			require.ErrorAs(t, err, &damage)
			mended, err := l.Mend(0, func(from protocol.Offset, n int) ([]byte, error) { return other.Read(from, n, nil) })
			require.NoError(t, err)
			require.Equal(t, c.batches, mended.Batches)
			require.Equal(t, all, readAll(t, l, 0, 2500))

			l = open(t, fs.CrashClone(nil), other.Next(), tenBatches)
			require.Empty(t, l.Damage())
			require.Equal(t, all, readAll(t, l, 0, 2500))
			if name != "a linked file is short" { // what lay between its batches is lost
				after, err := storefs.ReadFile(fs, sourceName(0), 1<<20)
				require.NoError(t, err)
				require.Equal(t, source, after, "the file's other owner has its own bytes")
			}
		})
	}
}
