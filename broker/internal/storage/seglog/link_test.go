package seglog

import (
	"bytes"
	"fmt"
	"math/rand/v2"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"syscall"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/trunkline/trunkline/broker/internal/storage/storefs"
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

func TestRepairLinkedBatches(t *testing.T) {
	linked, refs := linkName(testDir, 0, 0), fileName(testDir, 0, refSuffix)
	flip := func(at int) func([]byte) []byte { return func(b []byte) []byte { b[at] ^= 1; return b } }
	cut := func(n int) func([]byte) []byte { return func(b []byte) []byte { return b[:n] } }
	for name, c := range map[string]struct {
		file    string
		change  func([]byte) []byte // nil: it is removed
		batches int
		says    string
	}{
		"a bit of a linked file": {linked, flip(1500), 1, "at byte 1102 of 00000000000000000000.0.bulk"},
		"a linked file is short": {linked, cut(4000), 2, ".0.bulk"},
		"a linked file is gone":  {linked, nil, 5, ".0.bulk, which is missing"},
		"a bit of a ref":         {refs, flip(refSize + 9), 1, ".ref missing or damaged"},
		"the refs are short":     {refs, cut(6*refSize + 3), 2, ".ref"},
		"the refs are gone":      {refs, nil, 8, ".ref"},
		"the .log file is short": {fileName(testDir, 0, logSuffix), cut(3000), 8, "are left"},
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
			require.Contains(t, damage.Reason, c.says)
			repaired, err := l.Repair(0, func(from protocol.Offset, n int) ([]byte, error) { return other.Read(from, n, nil) })
			require.NoError(t, err)
			require.Equal(t, c.batches, repaired.Batches)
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

// A linked file that was missing at Open is made again by Repair.
func TestARepairedLinkGoesWithItsSegment(t *testing.T) {
	fs := newDir(t)
	l := create(t, fs, 0, tenBatches)
	mixed(t, l, fs)
	good := open(t, fs.Clone(), l.Next(), tenBatches)
	require.NoError(t, l.Close())
	require.NoError(t, fs.Remove(linkName(testDir, 0, 1)))

	l = open(t, fs, good.Next(), tenBatches)
	_, err := l.Repair(0, fetchFrom(good))
	require.NoError(t, err)
	require.Contains(t, names(t, fs), filepath.Base(linkName(testDir, 0, 1)))
	require.NoError(t, l.SetStart(l.SealedEnd()))
	require.NoError(t, l.DropBelow(All))
	require.NotContains(t, names(t, fs), filepath.Base(linkName(testDir, 0, 1)))
}

func TestAPowerCutInDropBelowIsNoDamage(t *testing.T) {
	mem, r := newDir(t), rand.New(rand.NewPCG(1, 2))
	var left []*storefs.Mem
	dropping := false
	l := create(t, storefs.Faulty(mem, func(storefs.Op, string) error {
		for i := 0; dropping && i < 8; i++ {
			left = append(left, mem.CrashClone(r))
		}
		return nil
	}), 0, tenBatches)
	mixed(t, l, mem)
	require.NoError(t, l.SetStart(l.SealedEnd()))
	dropping = true
	require.NoError(t, l.DropBelow(All))
	require.NotEmpty(t, left)
	for _, fs := range left {
		require.Empty(t, open(t, fs, l.Next(), tenBatches).Damage())
	}
}

// unreadable fails each read of a file while bad is set.
func unreadable(fs storefs.FS, file string, bad *bool) storefs.FS {
	return storefs.Faulty(fs, func(op storefs.Op, name string) error {
		if *bad && op == storefs.OpRead && name == file {
			return &os.PathError{Op: "read", Path: name, Err: syscall.EIO}
		}
		return nil
	})
}

func TestUnreadableRefsAreRepaired(t *testing.T) {
	for name, c := range map[string]struct{ atOpen, atRepair bool }{
		"from the start": {true, true}, "later": {false, true}, "for one read": {false, false},
	} {
		t.Run(name, func(t *testing.T) {
			mem, bad := newDir(t), c.atOpen
			good := create(t, mem, 0, tenBatches)
			all := mixed(t, good, mem)
			fs := unreadable(mem.Clone(), fileName(testDir, 0, refSuffix), &bad)
			l := open(t, fs, good.Next(), tenBatches)

			bad = true
			var damage *CorruptionError
			_, err := l.Read(2, 1, nil)
			require.ErrorAs(t, err, &damage)
			_, err = l.Verify(0, unpaced)
			require.ErrorAs(t, err, &damage)

			bad = c.atRepair
			_, err = l.Repair(0, fetchFrom(good))
			require.NoError(t, err)
			require.Equal(t, all, readAll(t, l, 0, 2500))
			require.NoError(t, l.Close())
			require.Empty(t, open(t, fs, good.Next(), tenBatches).Damage())
		})
	}
}

// Open cuts the refs and links that it does not find in the last segment, so it must not go on without having read them.
func TestUnreadableRefsOfTheLastSegmentCutNothing(t *testing.T) {
	mem, bad := newDir(t), true
	l := create(t, mem, 0, noCache)
	all := slices.Concat(mixed(t, l, mem), add(t, l, 1, 5000, 50), add(t, l, 1, 5000, 50))
	require.NoError(t, l.Sync())
	require.NoError(t, l.Close())
	_, err := Open(unreadable(mem, fileName(testDir, 0, refSuffix), &bad), testDir, l.Next(), noCache)
	require.ErrorIs(t, err, syscall.EIO)
	require.Equal(t, all, readAll(t, open(t, mem, l.Next(), noCache), 0, 2500))
}

// cachedFS shows one file as it is in cache, until that is dropped.
type cachedFS struct {
	storefs.FS
	name  string
	cache storefs.FS // nil: dropped
}

func (c *cachedFS) Open(name string) (storefs.File, error) {
	if name != c.name || c.cache == nil {
		return c.FS.Open(name)
	}
	f, err := c.cache.Open(name)
	return cachedFile{f, c}, err
}

type cachedFile struct {
	storefs.File
	of *cachedFS
}

func (f cachedFile) DropCache(int64, int64) error {
	f.of.cache = nil
	return nil
}

func TestVerifyReadsTheRefsOffTheDisk(t *testing.T) {
	mem := newDir(t)
	fs := &cachedFS{FS: mem, name: fileName(testDir, 0, refSuffix)}
	l := create(t, fs, 0, tenBatches)
	mixed(t, l, mem)
	fs.cache = mem.Clone()
	alter(t, mem, fs.name, func(b []byte) []byte { b[9] ^= 1; return b })
	var damage *CorruptionError
	_, err := l.Verify(0, unpaced)
	require.ErrorAs(t, err, &damage)
}

// A segment may have hundreds of linked files, and all replicas of a broker may be repaired at once.
func TestRepairKeepsOneLinkedFileOpenAndSyncsEachOnce(t *testing.T) {
	const links = 8
	mem := newDir(t)
	good := create(t, mem, 0, noCache)
	for i := range 3 * links {
		link(t, good, mem, i/3, buildBatch(t, good.Next(), 2, 1000, int64(i)))
	}
	require.NoError(t, good.Sync())
	fs, opened, most, syncs := mem.Clone(), 0, 0, 0
	l := open(t, storefs.Faulty(fs, func(op storefs.Op, name string) error {
		if !strings.HasSuffix(name, linkSuffix) {
			return nil
		}
		switch op {
		case storefs.OpOpen:
			opened++
			most = max(most, opened)
		case storefs.OpClose:
			opened--
		case storefs.OpSync, storefs.OpDatasync:
			syncs++
		}
		return nil
	}), good.Next(), noCache)
	for n := range uint32(links) {
		alter(t, fs, linkName(testDir, 0, n), func([]byte) []byte { return nil })
	}

	most, syncs = 0, 0
	repaired, err := l.Repair(0, fetchFrom(good))
	require.NoError(t, err)
	require.Equal(t, 3*links, repaired.Batches)
	require.LessOrEqual(t, most, 2, "one is written, one is read")
	require.Zero(t, opened)
	require.Equal(t, links, syncs)
	require.Equal(t, readAll(t, good, 0, 2500), readAll(t, open(t, fs.CrashClone(nil), good.Next(), noCache), 0, 2500))
}

// A segment file or a file of refs that is put back after a start finds its linked files.
func TestOpenDeletesNoLinkBecauseAnotherFileIsMissing(t *testing.T) {
	mem := newDir(t)
	l := create(t, mem, 0, Options{SegmentBytes: 11_500, TailCacheBytes: -1, IndexEveryBytes: 1})
	mixed(t, l, mem)
	for range 2 { // the index lets Open begin behind the linked batches
		add(t, l, 1, 100, 30)
	}
	middle, last, next := l.segments[1].base, l.active().base, l.Next()
	require.Less(t, middle, last)
	require.Positive(t, l.active().links)
	require.NoError(t, l.Sync())
	require.NoError(t, l.Close())

	for _, missing := range []string{fileName(l.dir, middle, logSuffix), fileName(l.dir, last, refSuffix)} {
		fs := mem.CrashClone(nil)
		require.NoError(t, fs.Remove(missing))
		before := names(t, fs)
		if opened, err := Open(fs, l.dir, next, tenBatches); err == nil {
			require.NotEmpty(t, opened.Damage(), missing)
			require.Subset(t, names(t, fs), before, missing)
			require.NoError(t, opened.SetStart(last))
			require.NoError(t, opened.DropBelow(last))
			require.NotContains(t, names(t, fs), filepath.Base(linkName(l.dir, middle, 0)), "retention deletes them")
			require.NoError(t, opened.Close())
		} else {
			require.Equal(t, before, names(t, fs), missing)
		}
	}
}

func TestSequentialReadsFetchEachLinkedBatchOnce(t *testing.T) {
	for _, maxBytes := range []int{500, 1500, 2500} {
		mem, reads := newDir(t), 0
		l := create(t, storefs.Faulty(mem, func(op storefs.Op, name string) error {
			if op == storefs.OpRead && strings.HasSuffix(name, linkSuffix) {
				reads++
			}
			return nil
		}), 0, Options{TailCacheBytes: -1})
		all := mixed(t, l, mem)
		got, err := l.Read(0, 1, nil) // the first read has to search for its position
		require.NoError(t, err)
		for reads = 0; len(got) < len(all); {
			got, err = l.Read(protocol.Offset(60*len(got)/len(all)), maxBytes, got)
			require.NoError(t, err)
		}
		require.Equal(t, all, got)
		require.Equal(t, 24, reads, "at most %d bytes", maxBytes)
	}
}
