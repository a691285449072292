package seglog

import (
	"cmp"
	"encoding/binary"
	"errors"
	"hash/crc32"
	"io/fs"
	"math"
	"os"
	"path/filepath"
	"slices"

	"github.com/trunkline/trunkline/broker/internal/storage/storefs"
	"github.com/trunkline/trunkline/protocol"
	"github.com/trunkline/trunkline/protocol/batch"
)

const (
	// timeBlockBytes is the size at which a TimeBlock ends.
	timeBlockBytes = 1 << 20
	// timeBlockSize is part of the file format.
	timeBlockSize = 32
	// maxTimeFileBytes bounds what is read of a .tix file.
	maxTimeFileBytes = 1 << 20

	// droppedTimesName is the file with one block for each deleted segment, whose latest records a compacted partition
	// still has in its key index. At maxDroppedTimes blocks, neighbours are merged.
	droppedTimesName = "dropped" + timesSuffix
	maxDroppedTimes  = 1024

	// NoTimestamp is the maximum of a block without timestamps.
	NoTimestamp = math.MinInt64
)

// TimeBlock summarises adjacent batches for a search by the timestamps of their records, which are in no order.
type TimeBlock struct {
	From, Next   protocol.Offset
	MaxTimestamp int64 // it may be that of a record that has been removed since
	Bytes        uint32
}

// Add extends the block by the batch that follows it. The zero value is an empty block.
func (b *TimeBlock) Add(h *batch.Header) {
	if b.Bytes == 0 {
		b.From, b.MaxTimestamp = h.BaseOffset, NoTimestamp
	}
	if h.Length > batch.HeaderSize { // otherwise it is a sparse batch without records
		b.MaxTimestamp = max(b.MaxTimestamp, h.MaxTimestamp)
	}
	b.Next, b.Bytes = h.Next(), b.Bytes+h.Length
}

// timeBlocks are the newest blocks of a segment, which are not in its .tix file yet.
type timeBlocks []TimeBlock

func (t *timeBlocks) add(h *batch.Header) {
	if n := len(*t); n == 0 || (*t)[n-1].Bytes >= timeBlockBytes {
		*t = append(*t, TimeBlock{})
	}
	(*t)[len(*t)-1].Add(h)
}

// flushTimes writes the active segment's full blocks or, with all, every one. writer is held.
func (l *Log) flushTimes(all bool) {
	n := len(l.times)
	if n > 0 && !all && l.times[n-1].Bytes < timeBlockBytes {
		n--
	}
	if n == 0 {
		return
	}
	l.saveTimes(l.active(), l.times[:n])
	l.mu.Lock()
	defer l.mu.Unlock()
	l.times = slices.Delete(l.times, 0, n)
}

// saveTimes adds blocks to a segment's .tix file. A failure does not matter: Inv12.
func (l *Log) saveTimes(s *segment, blocks []TimeBlock) {
	s.timesMu.Lock()
	defer s.timesMu.Unlock()
	appendTimes(l.fs, fileName(l.dir, s.base, timesSuffix), blocks)
}

func appendTimes(fsys storefs.FS, name string, blocks []TimeBlock) {
	be, b := binary.BigEndian, make([]byte, 0, len(blocks)*timeBlockSize)
	for _, t := range blocks {
		b = be.AppendUint64(be.AppendUint64(b, uint64(t.From)), uint64(t.Next))
		b = be.AppendUint32(be.AppendUint64(b, uint64(t.MaxTimestamp)), t.Bytes)
		b = be.AppendUint32(b, crc32.Checksum(b[len(b)-(timeBlockSize-4):], castagnoli))
	}
	f, err := fsys.OpenFile(name, os.O_RDWR|os.O_CREATE)
	if err != nil {
		return
	}
	if size, err := f.Size(); err == nil && size < maxTimeFileBytes {
		_, _ = f.WriteAt(b, size-size%timeBlockSize)
	}
	_ = f.Close()
}

// readTimes returns the intact blocks of a .tix file, and none if it cannot be read.
func readTimes(fsys storefs.FS, name string) (blocks []TimeBlock) {
	f, err := fsys.Open(name)
	if err != nil {
		return nil
	}
	defer f.Close()
	size, err := f.Size()
	if err != nil {
		return nil
	}
	be, b := binary.BigEndian, make([]byte, min(size, maxTimeFileBytes))
	if readFull(f, b, 0) != nil {
		return nil
	}
	for ; len(b) >= timeBlockSize; b = b[timeBlockSize:] {
		if crc32.Checksum(b[:timeBlockSize-4], castagnoli) == be.Uint32(b[timeBlockSize-4:]) {
			from, next := protocol.Offset(be.Uint64(b)), protocol.Offset(be.Uint64(b[8:]))
			blocks = append(blocks, TimeBlock{from, next, int64(be.Uint64(b[16:])), be.Uint32(b[24:])})
		}
	}
	return blocks
}

// cutTimes forgets the blocks of the active segment that reach beyond the end of the log, which Open has just cut.
func (l *Log) cutTimes() error {
	a := l.active()
	name := fileName(l.dir, a.base, timesSuffix)
	blocks := readTimes(l.fs, name)
	kept := slices.DeleteFunc(blocks, func(t TimeBlock) bool { return t.Next > a.next })
	if len(kept) == len(blocks) {
		return nil
	}
	if err := l.fs.Remove(name); err != nil && !errors.Is(err, fs.ErrNotExist) {
		return err
	}
	l.saveTimes(a, kept)
	return l.fs.SyncDir(l.dir)
}

// dropTimes keeps the maximum of a segment that is being deleted, if its blocks cover it. writer is held.
func (l *Log) dropTimes(s *segment) {
	blocks, _ := adjacent(readTimes(l.fs, fileName(l.dir, s.base, timesSuffix)), s.base)
	if len(blocks) == 0 || blocks[len(blocks)-1].Next != s.next {
		return
	}
	name, added := filepath.Join(l.dir, droppedTimesName), []TimeBlock{merged(blocks)}
	if info, err := l.fs.Stat(name); err == nil && info.Size() >= maxDroppedTimes*timeBlockSize {
		var halved []TimeBlock
		for pair := range slices.Chunk(readTimes(l.fs, name), 2) {
			if run, _ := adjacent(pair, pair[0].From); len(run) > 0 {
				halved = append(halved, merged(run))
			}
		}
		if added = append(halved, added...); l.fs.Remove(name) != nil {
			return
		}
	}
	appendTimes(l.fs, name, added)
}

// merged returns one block for adjacent ones. It counts as full.
func merged(blocks []TimeBlock) TimeBlock {
	all := TimeBlock{blocks[0].From, blocks[len(blocks)-1].Next, NoTimestamp, timeBlockBytes}
	for _, b := range blocks {
		all.MaxTimestamp = max(all.MaxTimestamp, b.MaxTimestamp)
	}
	return all
}

// adjacent returns the blocks that cover the offsets from from on without a gap, and the offset at which the gap ends.
func adjacent(all []TimeBlock, from protocol.Offset) (found []TimeBlock, gapEnd protocol.Offset) {
	slices.SortFunc(all, func(a, b TimeBlock) int { return cmp.Compare(a.From, b.From) })
	for _, b := range all {
		if b.From > from {
			return found, b.From
		}
		if b.Next > from {
			found, from = append(found, b), b.Next
		}
	}
	return found, All
}

// TimeBlocks returns adjacent blocks, of which the first contains from. If none is stored for that offset, it reads the
// batches of one, and stores it. It returns none at the end of the log, and may do so for a deleted segment.
func (l *Log) TimeBlocks(from protocol.Offset) ([]TimeBlock, error) {
	l.life.RLock()
	defer l.life.RUnlock()
	if l.closed {
		return nil, ErrClosed
	}
	l.mu.RLock()
	if from < l.segments[0].base || from >= l.Next() {
		l.mu.RUnlock()
		found, _ := adjacent(readTimes(l.fs, filepath.Join(l.dir, droppedTimesName)), from)
		return found, nil
	}
	t := l.target(l.segmentOf(from), key{offset: from})
	defer l.unpin(t.seg)
	var newest []TimeBlock
	if t.active { // before the file is read, to which they may move
		newest = slices.Clone(l.times)
	}
	l.mu.RUnlock()
	found, gapEnd := adjacent(append(newest, readTimes(l.fs, fileName(l.dir, t.seg.base, timesSuffix))...), from)
	if len(found) > 0 {
		return found, nil
	}
	return l.scanTimes(&t, min(gapEnd, t.next))
}

// scanTimes builds and stores the block that contains the target's offset and ends at or before limit.
func (l *Log) scanTimes(t *target, limit protocol.Offset) ([]TimeBlock, error) {
	batches, err := l.readFile(t, t.key.offset, limit, timeBlockBytes, nil)
	if err != nil {
		return nil, err
	}
	var block TimeBlock
	for len(batches) > 0 {
		h, _ := batch.ParseHeader(batches) // the read has checked it
		block.Add(&h)
		batches = batches[h.Length:]
	}
	found := []TimeBlock{block}
	l.saveTimes(t.seg, found)
	return found, nil
}
