package keyscan

import (
	"slices"

	"github.com/trunkline/trunkline/internal/engine/keyindex"
	"github.com/trunkline/trunkline/protocol"
	"github.com/trunkline/trunkline/protocol/batch"
)

// These bound what one lookup indexes, so that its reader can report progress and be throttled.
const (
	stepBytes   = 4 << 20
	stepRecords = 64 << 10
)

// step collects the postings of a range of offsets for the tables that lack it.
type step struct {
	from, until protocol.Offset // reading lowers until to where it has stopped
	tables      []tableStep
	records     int
	bytes       int
}

type tableStep struct {
	shape
	table    *table
	postings []uint64
}

// build makes the tables of a lookup cover an offset, and reports whether they do. It also returns the bytes that it has read.
func (x *Index) build(l *lookup, from protocol.Offset) (read int, ok bool) {
	x.writer <- struct{}{}
	defer func() { <-x.writer }()
	start, _ := l.partition.Bounds()
	x.trim(start, l.partition.TailStart())
	s := step{from: from, until: min(l.until, from+maxSpan)}
	for shape := range l.query {
		t := x.table(tableID{shape, l.keys})
		if t.find(from) != nil {
			continue
		}
		if t == nil || len(t.segments) >= maxSegments || x.paused() {
			return 0, false
		}
		i := t.after(from)
		if i < len(t.segments) && t.segments[i].first <= from { // it is unreadable
			x.replace(t, i, i+1)
		}
		if i < len(t.segments) {
			s.until = min(s.until, t.segments[i].first)
		}
		s.tables = append(s.tables, tableStep{shape: shape, table: t})
	}
	switch {
	case len(s.tables) == 0: // another reader has built them meanwhile
		return 0, true
	case !l.keys:
		s.readLog(l.partition)
	case l.partition.ViewKeys(s.readKeys) != nil:
		return s.bytes, false
	}
	if s.until <= from {
		return s.bytes, false
	}
	for _, t := range s.tables {
		slices.Sort(t.postings)
		encoded := make(postings, 0, len(t.postings)*postingBytes)
		for _, p := range t.postings {
			encoded = encoded.append(p)
		}
		if err := x.insert(t.table, from, s.until, encoded); err != nil {
			x.fail(err)
			return s.bytes, false
		}
	}
	return s.bytes, true
}

// add indexes the next record, unless it is beyond the step.
func (s *step) add(offset protocol.Offset, key []byte) {
	if offset >= s.until || key == nil {
		return
	}
	for i := range s.tables {
		t := &s.tables[i]
		if hash, ok := t.hash(key); ok {
			t.postings = append(t.postings, uint64(hash)<<32|uint64(offset-s.from))
		}
	}
	if s.records++; s.records == stepRecords {
		s.until = offset + 1
	}
}

// readLog stops before a batch that cannot be read. The reader meets the error itself when it gets there.
func (s *step) readLog(p Partition) {
	log := newLogReader(p)
	defer log.close()
	at := s.from
	for at < s.until && log.unpacked < stepBytes {
		run, err := log.load(at, chunkBytes)
		if err != nil {
			break
		}
		records := run.From(at)
		for i := range records {
			s.add(records[i].Offset, records[i].Key)
		}
		at = run.Next
	}
	s.until, s.bytes = min(s.until, at), log.read
}

func (s *step) readKeys(v *keyindex.View) error {
	s.until = min(s.until, v.Next)
	return v.Records(s.from, s.until, func(r *keyindex.Record) bool {
		s.add(r.Offset, r.Key)
		if s.bytes += batch.EncodedSize(&r.Record); s.bytes >= stepBytes {
			s.until = r.Offset + 1
		}
		return r.Offset+1 < s.until
	})
}
