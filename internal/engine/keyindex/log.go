package keyindex

import (
	"bytes"
	"slices"

	"github.com/trunkline/trunkline/protocol"
	"github.com/trunkline/trunkline/protocol/attr"
	"github.com/trunkline/trunkline/protocol/batch"
)

// maxFollowBytes bounds the queued batches that one operation indexes beyond those that it has queued itself. It
// decides what the operation does, so it is part of the format.
const maxFollowBytes = 1 << 20

// maxAheadMillis bounds how long a timestamp from the future delays cleaning. By default Kafka accepts none further
// ahead.
const maxAheadMillis = 3_600_000

// Position describes the log that an index follows.
type Position struct {
	First        protocol.Offset // retention has removed the records below it
	Stable       protocol.Offset // the last stable offset
	CommittedEnd protocol.Offset // the offset after the last committed record
	End          protocol.Offset
	Aborted      func(protocol.Offset) bool
}

// ConfigureLog applies settings of the modes Log and Paused to any index. The log begins at start.
func (x *Index) ConfigureLog(c Config, start protocol.Offset) {
	s := x.summary
	switch {
	case !s.Compacted:
		s.Next, s.Cleaned, s.rolled, s.collected, s.trimmed = start, start, start, start, start
	case s.Mode == Bucket:
		// A bucket has already dropped what its log supersedes, so that log must be cleaned as one segment. The next
		// batch closes it, and so the log never ends in a cleaned segment.
		s.Cleaned, s.collected, s.rolled, s.bucketEnd = start, start, s.Next, s.Next
		s.rollNext = min(uint64(s.Next-start), 1)
	}
	s.Config = c
}

// DecodeLog is Decode under log compaction, which cannot refuse what is in the log already. A record without a key has
// a nil Key, and invalid or foreign options count as none. A batch that cannot be decoded has no records.
func DecodeLog(b []byte) (writes []Write) {
	it, err := batch.Records(b, batch.ReadOptions{Checked: true})
	if err != nil || it.Header().Control {
		return nil
	}
	h := it.Header()
	for r, ok := it.Next(); ok; r, ok = it.Next() {
		w := Write{Record: r, holes: it.Offset() - h.BaseOffset - protocol.Offset(len(writes))}
		if options, err := attr.ParseKeyOptions(r.Headers); err == nil && len(r.Key) <= protocol.MaxKeyBytes && !h.Foreign() {
			w.KeyOptions = options
		}
		writes = append(writes, w)
	}
	if it.Err() != nil {
		return nil
	}
	return writes
}

// DependOnIndex reports whether one of the writes has a condition or a lease.
func DependOnIndex(writes []Write) bool {
	return slices.ContainsFunc(writes, func(w Write) bool { return w.MayBeRejected() })
}

// Enqueue keeps stamped batches that have entered the log until [Index.Follow] reaches them.
func (x *Index) Enqueue(batches []byte) {
	x.eachBatch(batches, func(h *batch.Header, b []byte) {
		x.set(row(rowQueued, uint64(h.Next())), b)
		x.enqueued += len(b)
	})
}

func (x *Index) eachBatch(batches []byte, visit func(*batch.Header, []byte)) {
	for len(batches) > 0 && x.err == nil {
		b, rest, err := batch.Split(batches)
		x.fail(err)
		if err == nil {
			h, _ := batch.ParseHeader(b) // Split has done it too
			visit(&h, b)
		}
		batches = rest
	}
}

// Follow indexes the queued batches below the last stable offset, in order. It indexes more than the operation has
// queued, so the index catches up however fast the log grows. It stops where it needs [Index.Backfill].
func (x *Index) Follow(p *Position) {
	s := x.summary
	s.stable, s.CommittedEnd, s.end = p.Stable, p.CommittedEnd, p.End
	for budget := maxFollowBytes + x.enqueued; s.Next < p.Stable && budget > 0 && x.err == nil; {
		h, b, err := nextQueued(x.store, s.Next)
		x.fail(err)
		switch {
		// The first records of a batch were deleted while its transaction is still open.
		case b != nil && h.BaseOffset <= s.Next && h.Next() > p.Stable:
			s.Next = p.Stable
		case b != nil && h.BaseOffset <= s.Next:
			var writes []Write
			if h.Next() > p.First && !p.Aborted(h.Next()-1) {
				writes = DecodeLog(b)
			}
			x.fail(x.store.DeleteSized(row(rowQueued, uint64(h.Next())), uint64(len(b))))
			x.Append(&h, writes)
			budget -= max(len(b), int(h.Unpacked(b)))
		case s.Next >= p.First:
			return
		case b != nil:
			s.Next = min(p.First, h.BaseOffset)
		default:
			s.Next = p.First
		}
	}
}

// nextQueued returns the first queued batch that ends above an offset, or nil.
func nextQueued(r Reader, from protocol.Offset) (h batch.Header, b []byte, err error) {
	err = r.Scan(row(rowQueued, uint64(from)+1), after(row(rowQueued)), func(_, value []byte) bool {
		b = bytes.Clone(value)
		return false
	})
	if err != nil || b == nil {
		return h, nil, err
	}
	if h, err = batch.Check(b, protocol.MaxBatchBytesLimit); err != nil {
		return h, nil, ErrDamaged
	}
	return h, b, nil
}

// Backfill indexes committed batches of the log that were never queued. It ignores those that do not continue the
// index. Their headers meant nothing when they were written, so they have no options.
func (x *Index) Backfill(batches []byte, p *Position) {
	s, until := x.summary, p.Stable
	h, queued, err := nextQueued(x.store, s.Next)
	x.fail(err)
	if queued != nil {
		until = min(until, h.BaseOffset)
	}
	for {
		b, rest, err := batch.Split(batches)
		if err != nil {
			break
		}
		if h, err = batch.Check(b, protocol.MaxBatchBytesLimit); err != nil || h.BaseOffset > s.Next || h.Next() > until {
			break
		}
		batches = rest
		if h.Next() > s.Next {
			writes := DecodeLog(b)
			for i := range writes {
				writes[i].KeyOptions = attr.KeyOptions{}
			}
			x.Append(&h, writes)
		}
	}
	x.Follow(p)
}

// NeedsBackfill reports whether the index cannot go on without the batches of the log from Next on.
func (v *View) NeedsBackfill() (bool, error) {
	if v.Mode != Log || !v.Behind() {
		return false, nil
	}
	h, b, err := nextQueued(v.r, v.Next)
	return b == nil || h.BaseOffset > v.Next, err
}

// roll closes the active segment before a batch if Kafka would, and adds the batch to the segment that is then active.
func (x *Index) roll(h *batch.Header) {
	s, size, now := x.summary, h.SentSize(), uint64(h.AppendTime)
	full := s.segmentSize > 0 && (s.segmentSize+size > s.SegmentBytes || now > s.segmentBegan+s.SegmentMillis)
	if full || s.rollNext != 0 {
		if s.rollNext != 0 {
			s.segmentEnded = now
		}
		x.set(row(rowSegment, uint64(s.Next)), appendVarints(nil, s.segmentEnded, s.segmentRowBytes))
		s.rolled, s.segmentSize, s.segmentRowBytes, s.rollNext = s.Next, 0, 0, 0
	}
	if s.segmentSize == 0 {
		s.segmentBegan = now
	}
	s.segmentSize, s.segmentEnded = s.segmentSize+size, max(s.segmentEnded, now)
	if s.LagMillis > 0 && h.MaxTimestamp > h.AppendTime { // Kafka counts the lag from the timestamps
		s.segmentEnded = max(s.segmentEnded, min(uint64(h.MaxTimestamp), now+maxAheadMillis))
	}
}

// supersede removes the entry that the record at an offset replaces. A reader of the cleaned part of the log needs the
// old record until the new one has been cleaned too, unless both lie in one segment.
func (x *Index) supersede(old *Entry, by protocol.Offset) {
	s := x.summary
	switch {
	case s.Mode == Bucket:
		x.remove(old)
	case old.Offset >= s.rolled:
		x.remove(old)
		s.segmentRowBytes, s.dirtyRowBytes = s.segmentRowBytes-old.size, s.dirtyRowBytes-old.size
	default:
		x.unlink(old)
		s.countSuperseded(old, 1)
		x.set(row(rowSuperseded, uint64(by)), appendVarints(nil, uint64(old.Offset), old.size, uint64(old.crc)))
	}
}

// IsLatest reports whether a record of the index is the latest of its key.
func (v *View) IsLatest(r *Record) (bool, error) {
	if v.superseded == 0 {
		return true, nil
	}
	e, err := v.Entry(r.Key)
	return e != nil && e.Offset == r.Offset, err
}
