package seglog

import (
	"bufio"
	"errors"
	"fmt"
	"math"
	"path/filepath"
	"slices"

	"github.com/trunkline/trunkline/internal/engine/offsetset"
	"github.com/trunkline/trunkline/protocol"
	"github.com/trunkline/trunkline/protocol/batch"
)

const (
	// smallSegmentBytes is the size below which a segment is not worth a file of its own.
	smallSegmentBytes = 64 << 10
	// maxMergedSegments bounds the files that one swap deletes while it blocks the log.
	maxMergedSegments = 16
	// maxCopyBytes bounds one read of a rewrite.
	maxCopyBytes = 1 << 20
)

var (
	errSegmentInUse     = errors.New("seglog: a segment that is to be rewritten is being verified, or was deleted")
	errPartlyRemoved    = errors.New("seglog: the log starts inside the damaged batch, whose size may differ between replicas")
	errRemovedElsewhere = errors.New("seglog: the other replica has discarded records whose removal is not durable here yet")
)

// dirty reports whether a rewrite is worth its cost: if it frees half of the segment when thorough, and otherwise nearly
// all of it. The second rule spares the segment that a subscription is working through. Log.mu is held.
func (s *segment) dirty(thorough bool) bool {
	return s.garbage > 0 && (s.retained() <= s.size/16 || thorough && s.retained() <= s.size/2)
}

// SealDirty seals the active segment if it is mostly removed, because it might never fill. Sealing syncs.
func (l *Log) SealDirty() error {
	return l.sealIf(func(a *segment) bool { return a.garbage >= smallSegmentBytes && a.dirty(true) })
}

// SealDeleted seals the active segment if all its records are below Start, so that DropBelow can delete it.
func (l *Log) SealDeleted() (sealed bool, err error) {
	err = l.sealIf(func(a *segment) bool {
		sealed = a.size >= smallSegmentBytes && l.Start() >= l.Next()
		return sealed
	})
	return sealed && err == nil, err
}

func (l *Log) sealIf(due func(active *segment) bool) error {
	l.writer.Lock()
	defer l.writer.Unlock()
	l.mu.RLock()
	seal := due(l.active())
	l.mu.RUnlock()
	if err := l.usable(); err != nil || !seal {
		return err
	}
	if err := l.roll(); err != nil {
		return l.fail("seal segment", err)
	}
	return nil
}

// Dirty reports whether Clean has something to do.
func (l *Log) Dirty(thorough bool) bool { return len(l.dirtyRun(0, thorough)) > 0 }

// dirtyRun returns the first run of sealed segments from an offset on that should be rewritten as one.
func (l *Log) dirtyRun(from protocol.Offset, thorough bool) []*segment {
	l.mu.RLock()
	defer l.mu.RUnlock()
	sealed := l.segments[:len(l.segments)-1]
	first := slices.IndexFunc(sealed, func(s *segment) bool { return s.next > max(from, l.Start()) && s.dirty(thorough) })
	if first < 0 || len(l.views) > 0 {
		return nil
	}
	end, bytes := first+1, sealed[first].retained()
	fits := func(s *segment) bool {
		return end-first < maxMergedSegments && s.next > l.Start() && bytes+s.retained() <= l.opts.segmentBytes()
	}
	for ; end < len(sealed) && fits(sealed[end]) && sealed[end].dirty(thorough); end++ {
		bytes += sealed[end].retained()
	}
	// Only predecessors of a similar size are merged, so that a batch is copied a logarithmic number of times.
	for ; first > 0 && fits(sealed[first-1]) && sealed[first-1].retained() <= 2*bytes+smallSegmentBytes; first-- {
		bytes += sealed[first-1].retained()
	}
	return slices.Clone(sealed[first:end])
}

// Clean rewrites the first run of segments from an offset on that Measure has found mostly removed. It returns the
// offset after the run, even if it fails, or 0 if there is none.
func (l *Log) Clean(from protocol.Offset, thorough bool) (protocol.Offset, error) {
	l.rewriting.Lock()
	defer l.rewriting.Unlock()
	old := l.dirtyRun(from, thorough)
	if len(old) == 0 {
		return 0, nil
	}
	_, err := l.rewrite(old, nil)
	if errors.Is(err, errSegmentInUse) || errors.Is(err, protocol.ErrOffsetOutOfRange) {
		err = nil // the next call tries again, unless retention has deleted them
	}
	return old[len(old)-1].next, err
}

// hasRemoved reports whether a pinned segment has removed offsets above Start, and so may differ between replicas.
func (l *Log) hasRemoved(t *target) bool {
	removed := l.removed.Load()
	return removed.CountFrom(t.key.offset) > removed.CountFrom(t.next)
}

// repairByRewrite is Repair for a segment that may differ between replicas.
func (l *Log) repairByRewrite(s *segment, fetch Fetch) (Repaired, error) {
	if err := l.sealIf(func(a *segment) bool { return a == s }); err != nil {
		return Repaired{}, err
	}
	return l.rewrite([]*segment{s}, fetch)
}

// rewrite replaces adjacent sealed segments by one without the records at removed offsets. Unless fetch is nil,
// it supplies the batches that are damaged here. rewriting is held.
func (l *Log) rewrite(old []*segment, fetch Fetch) (Repaired, error) {
	l.mu.RLock()
	last := old[len(old)-1]
	seg := &segment{base: old[0].base, next: last.next, firstTime: old[0].firstTime, lastTime: last.lastTime, dating: last.dating}
	l.mu.RUnlock()
	c := copier{l: l, seg: seg, removed: l.discardable(), fetch: fetch, at: seg.base, index: indexBuilder{every: l.opts.IndexEveryBytes, last: -1}}
	err := c.writeFile()
	if err == nil {
		err = l.replace(old, &c)
	}
	if err != nil {
		_ = l.whileOpen(func() error { return l.remove(filepath.Join(l.dir, rewriteName)) }) // or Open removes it
		return Repaired{}, err
	}
	return c.repaired, nil
}

// whileOpen calls f unless the log is closed, after which its directory may belong to another one.
func (l *Log) whileOpen(f func() error) error {
	l.life.RLock()
	defer l.life.RUnlock()
	if l.closed {
		return ErrClosed
	}
	return f()
}

// replace puts the rewritten file in the place of the old segments. It excludes all reads, which open files by name.
func (l *Log) replace(old []*segment, c *copier) error {
	seg := c.seg
	l.measuring.Lock()
	defer l.measuring.Unlock()
	l.writer.Lock()
	defer l.writer.Unlock()
	if err := l.usable(); err != nil {
		return err
	}
	l.life.Lock()
	defer l.life.Unlock()
	at := slices.Index(l.segments, old[0])
	if at < 0 || slices.ContainsFunc(old, func(s *segment) bool { return s.pins.Load() > 0 }) {
		return errSegmentInUse
	}
	if err := (swap{l.dir, seg.base, seg.next}).commit(l.fs); err != nil {
		return l.fail("swap segments", err)
	}
	_, _ = writeIndex(l.fs, fileName(l.dir, seg.base, indexSuffix), 0, c.index.entries, nil, false) // Inv5
	l.saveTimes(seg, c.times)
	l.measured.rewritten(seg, c.removed)
	l.hints.clear()
	l.mu.Lock()
	defer l.mu.Unlock()
	for _, s := range old {
		_ = l.closeFile(s) // it has been deleted
	}
	l.segments = slices.Replace(l.segments, at, at+len(old), seg)
	l.countBytes()
	return nil
}

// copier writes the file of a rewritten segment.
type copier struct {
	l       *Log
	seg     *segment
	removed *offsetset.Set
	fetch   Fetch

	out      *bufio.Writer // its first error is final, and Flush returns it
	at       protocol.Offset
	last     batch.Header // of the newest batch that was written
	index    indexBuilder
	times    timeBlocks
	copied   Repaired // all batches with records
	repaired Repaired // those among them that were fetched
}

// writeFile makes the segment durable under rewriteName.
func (c *copier) writeFile() error {
	f, err := c.l.createRewriteFile()
	if err != nil {
		return err
	}
	c.out = bufio.NewWriterSize(f, recoveryBufferBytes)
	if err = c.copyAll(); err == nil {
		err = c.out.Flush()
	}
	if err == nil {
		err = f.Sync()
	}
	return errors.Join(err, f.Close())
}

func (c *copier) copyAll() (err error) {
	var buf []byte
	for size := 1; ; size = min(2*len(buf), maxCopyBytes) {
		from := c.removed.NextAbsent(c.at)
		if from >= c.seg.next {
			c.skipTo(c.seg.next, c.last.Epoch, max(c.last.AppendTime, c.seg.lastTime))
			return nil
		}
		if from > c.at {
			size = 1 // the batch may be the only one for a long way
		}
		buf, err = c.l.readBelow(from, c.seg.next, size, buf[:0])
		fetched, before := c.fetch != nil && errors.As(err, new(*CorruptionError)), c.copied
		if fetched {
			buf, err = c.fetch(from, size)
		}
		if err == nil {
			err = c.copyBatches(from, buf)
		}
		if err != nil {
			return err
		}
		if fetched {
			c.repaired.Batches += c.copied.Batches - before.Batches
			c.repaired.Bytes += c.copied.Bytes - before.Bytes
			buf = slices.Clone(buf) // the next read overwrites it
		}
	}
}

// copyBatches writes the first of the batches, which must contain from, and those after it until one is removed.
func (c *copier) copyBatches(from protocol.Offset, batches []byte) error {
	for want := from; want == from || len(batches) > 0 && want < c.seg.next; want = c.at {
		b, rest, err := batch.Split(batches)
		var h batch.Header
		if err == nil {
			h, err = batch.Check(b, protocol.MaxBatchBytesLimit)
		}
		switch {
		case err != nil:
			return c.mismatch("the batch at offset %d: %v", want, err)
		case want > from && c.removed.NextAbsent(want) >= h.Next():
			return nil
		case h.Sparse && !h.Imported() && !c.isComplete(b, &h):
			return errRemovedElsewhere
		case h.BaseOffset < c.at || h.BaseOffset > want || h.Next() <= want || h.Next() > c.seg.next:
			return c.mismatch("a batch of offsets %d to %d was returned for offset %d", h.BaseOffset, h.Next()-1, want)
		}
		c.skipTo(h.BaseOffset, h.Epoch, h.AppendTime)
		c.writeFiltered(b, &h)
		batches, c.copied = rest, Repaired{c.copied.Batches + 1, c.copied.Bytes + int64(len(b))}
	}
	return nil
}

// isComplete reports whether a sparse batch has a record at each of its offsets that is not removed here.
func (c *copier) isComplete(b []byte, h *batch.Header) bool {
	it, err := batch.Records(b, batch.ReadOptions{Checked: true})
	if err != nil {
		return false
	}
	need := c.removed.NextAbsent(h.BaseOffset)
	for _, ok := it.Next(); ok; _, ok = it.Next() {
		if it.Offset() == need {
			need = c.removed.NextAbsent(need + 1)
		}
	}
	return need >= h.Next()
}

// writeFiltered writes a batch without its removed records, if that is possible and saves space.
func (c *copier) writeFiltered(b []byte, h *batch.Header) {
	o := h.BaseOffset
	for o < h.Next() && !c.removed.Contains(o) {
		o++
	}
	if o == h.Next() || !c.l.filters.Load() {
		c.write(b, h)
		return
	}
	filtered, err := batch.AppendFiltered(nil, b, func(o protocol.Offset) bool { return !c.removed.Contains(o) })
	if err == nil && len(filtered) <= len(b) {
		b = filtered
		*h, _ = batch.ParseHeader(b) // it was just built
	} else {
		c.seg.unfiltered.Add(h.BaseOffset)
	}
	c.write(b, h)
}

func (c *copier) mismatch(format string, args ...any) error {
	return &MismatchError{fileName(c.l.dir, c.seg.base, logSuffix), c.seg.size, fmt.Sprintf(format, args...)}
}

// skipTo covers removed offsets with empty batches, whose counts must suit Kafka's signed integers. They take the time of
// what follows them, so that a search by time ends too early rather than too late.
func (c *copier) skipTo(end protocol.Offset, epoch protocol.Epoch, time int64) {
	for c.at < end {
		h := batch.Header{BaseOffset: c.at, Count: uint32(min(end-c.at, math.MaxInt32)), Epoch: epoch, AppendTime: time}
		c.write(batch.AppendEmpty(nil, &h), &h)
	}
}

func (c *copier) write(b []byte, h *batch.Header) {
	c.index.add(c.seg.size, h.BaseOffset, h.AppendTime)
	c.times.add(h)
	_, _ = c.out.Write(b)
	c.seg.size += int64(len(b))
	c.at, c.last = h.Next(), *h
}

// readBelow is Read up to an offset. It also reads below Start while the segment exists.
func (l *Log) readBelow(from, limit protocol.Offset, maxBytes int, dst []byte) ([]byte, error) {
	l.life.RLock()
	defer l.life.RUnlock()
	l.mu.RLock()
	return l.read(from, l.segments[0].base, limit, maxBytes, dst)
}

// trimEmpty makes the first of the batches begin at from if it is empty. The reader may have received the offsets before
// that in their original batches, from the tail or before a rewrite, and batches must not overlap.
func trimEmpty(batches []byte, from protocol.Offset) {
	if h, err := batch.ParseHeader(batches); err == nil && h.Empty() {
		h.BaseOffset, h.Count = from, uint32(h.Next()-from)
		batch.AppendEmpty(batches[:0], &h)
	}
}
