package seglog

import (
	"cmp"
	"errors"

	"github.com/trunkline/trunkline/internal/engine/offsetset"
	"github.com/trunkline/trunkline/protocol"
	"github.com/trunkline/trunkline/protocol/batch"
)

// A partly removed batch must be decoded to be measured. If messages finish in random order, nearly every batch changes
// between two calls of Measure, so its work is rationed in proportion to what was removed.
const (
	// minMeasureBytes is how much every call may read.
	minMeasureBytes = 1 << 20
	// measureRatio is how many bytes may be read for each one that is removed. Measure thus completes a pass over the log
	// before an eighth of its records has been removed.
	measureRatio = 8
	// maxMeasureBytes bounds the work of one call, in decompressed bytes. Each lookup counts as scratchBytes.
	maxMeasureBytes = 64 << 20
)

// measurement is the progress of Measure. Log.measuring guards it.
type measurement struct {
	done     offsetset.Set   // the removed offsets that the sizes and garbage of the segments account for
	resumeAt protocol.Offset // where the pass over the log continues
	seen     uint64          // how many offsets were removed at the last call
	credit   int64           // bytes of batches that may be read
	work     int64           // of the current call; see maxMeasureBytes
}

// Measure finds out how many bytes of each segment belong to removed offsets, which need not be durable yet. It may leave
// some for later calls. If urgent is set, it does as much as one call may.
func (l *Log) Measure(removed offsetset.Set, urgent bool) (damage error) {
	l.measuring.Lock()
	defer l.measuring.Unlock()
	m := &l.measured
	fresh := removed.Without(&m.done)
	if fresh.Empty() {
		return nil
	}
	removed = removed.Union(&m.done)
	l.grantCredit(removed.CountFrom(0))
	var visited offsetset.Set
	defer func() { m.done = m.done.Union(new(fresh.Intersect(&visited))) }()
	passed := offsetset.Range(0, m.resumeAt)
	for _, part := range []offsetset.Set{fresh.Without(&passed), fresh.Intersect(&passed)} {
		for from, to := range part.Ranges() {
			for from = visited.NextAbsent(from); from < to; from = visited.NextAbsent(from) {
				if m.work >= maxMeasureBytes || m.credit <= 0 && !urgent {
					return damage
				}
				first, end, err := l.measure(from, to, &removed)
				if err != nil && !errors.As(err, new(*CorruptionError)) {
					return err
				}
				visited.AddRange(first, end)
				m.resumeAt, m.work, damage = end, m.work+scratchBytes, cmp.Or(damage, err)
			}
		}
	}
	m.resumeAt = 0
	return damage
}

// grantCredit begins a call of Measure, given how many offsets are removed by now.
func (l *Log) grantCredit(removed uint64) {
	m := &l.measured
	recordBytes := float64(l.RetainedBytes()) / float64(max(1, uint64(l.Next())-m.done.CountFrom(0)))
	earned := measureRatio * recordBytes * float64(removed-min(removed, m.seen))
	m.credit = minMeasureBytes + int64(min(float64(max(0, m.credit))+earned, float64(l.Bytes())))
	m.seen, m.work = removed, 0
}

// measure measures the whole batches with which a newly removed range begins, as far as they lie in one segment, or else
// the one batch that contains from. It returns the offsets that it has covered.
func (l *Log) measure(from, to protocol.Offset, removed *offsetset.Set) (first, end protocol.Offset, _ error) {
	l.mu.RLock()
	s, oldest := l.segmentOf(from), l.segments[0].base
	size, next := s.size, s.next
	l.mu.RUnlock()
	switch {
	case from < oldest:
		return from, min(to, oldest), nil
	case from >= next:
		return from, from, l.outOfRange(from)
	}
	end = min(to, next)
	pos, h, err := l.position(from)
	garbage := size - pos
	switch {
	case err != nil:
	case h.Empty():
		return from, h.Next(), nil
	case h.BaseOffset < from || h.Next() > end:
		from, end = h.BaseOffset, h.Next()
		garbage, err = l.measureBatch(s, &h, removed)
	case end < next:
		var last int64
		if last, h, err = l.position(end); err == nil {
			garbage, end = last-pos, h.BaseOffset
		}
	}
	if err != nil {
		return from, end, err
	}
	l.mu.Lock()
	defer l.mu.Unlock()
	s.garbage += garbage
	return from, end, nil
}

// measureBatch returns by how much the garbage in a batch has grown. The records share its payload in proportion to their
// uncompressed sizes, and its header goes with the last of them.
func (l *Log) measureBatch(s *segment, h *batch.Header, removed *offsetset.Set) (int64, error) {
	var before, now int64
	if m := &l.measured; l.filters.Load() {
		b, err := l.readBelow(h.BaseOffset, h.Next(), 1, nil)
		if err != nil {
			return 0, err
		}
		*h, _ = batch.ParseHeader(b) // the tail may still have the batch as it was before a rewrite
		m.credit, m.work = m.credit-int64(len(b)), m.work+int64(h.Unpacked(b))
		before, now = payloadShares(b, &m.done, removed)
	}
	if s.unfiltered.Contains(h.BaseOffset) {
		s.unfiltered.Remove(h.BaseOffset)
		before = 0
	}
	if removed.NextAbsent(h.BaseOffset) >= h.Next() {
		now = int64(h.Length)
	}
	return now - before, nil
}

// payloadShares returns how many bytes of a checked batch belong to each of two sets of offsets. A batch that cannot be
// decoded cannot be filtered either, so its shares are 0.
func payloadShares(b []byte, first, second *offsetset.Set) (inFirst, inSecond int64) {
	it, err := batch.Records(b, batch.ReadOptions{Checked: true})
	if err != nil {
		return 0, 0
	}
	var total int64
	for r, ok := it.Next(); ok; r, ok = it.Next() {
		size := int64(batch.EncodedSize(&r))
		total += size
		if first.Contains(it.Offset()) {
			inFirst += size
		}
		if second.Contains(it.Offset()) {
			inSecond += size
		}
	}
	if it.Err() != nil || total == 0 {
		return 0, 0
	}
	payload := int64(len(b) - batch.HeaderSize)
	return payload * inFirst / total, payload * inSecond / total
}

// rewritten records that a segment has no garbage among the offsets that its rewrite has discarded. What was removed
// since must be measured again.
func (m *measurement) rewritten(s *segment, discarded *offsetset.Set) {
	offsets := offsetset.Range(s.base, s.next)
	others := m.done.Without(&offsets)
	m.done, m.credit = others.Union(new(offsets.Intersect(discarded))), m.credit+s.size
}
