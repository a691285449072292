package keyscan

import (
	"slices"

	"github.com/trunkline/trunkline/internal/engine/keyindex"
	"github.com/trunkline/trunkline/protocol"
	"github.com/trunkline/trunkline/protocol/batch"
	"github.com/trunkline/trunkline/protocol/keyfilter"
	"github.com/trunkline/trunkline/protocol/wire"
)

const (
	// A scan reads chunkBytes at once, but only seekBytes at an offset that the index has given it.
	chunkBytes = 128 << 10
	seekBytes  = 4 << 10
	// planOffsets bounds the offsets that a Scanner keeps.
	planOffsets = 1024
)

// Partition is a replica as readers of committed records see it. Package consume documents its methods.
type Partition interface {
	Bounds() (start, next protocol.Offset)
	TailStart() protocol.Offset
	Read(from protocol.Offset, maxBytes int, dst []byte) ([]byte, error)
	ViewKeys(read func(*keyindex.View) error) error
	FilterIndex() *Index
}

// Loader returns a run that contains an offset. It should read no more than maxBytes, or one batch.
type Loader func(o protocol.Offset, maxBytes int) (*Run, error)

// Dense reports whether so many of some offsets have matched that reading all records is cheaper than using the index.
func Dense(matches int, offsets protocol.Offset) bool { return protocol.Offset(matches)*8 > offsets }

// Scanner finds the records of one partition that match any of its filters. It is not safe for concurrent use.
type Scanner struct {
	// ReadBytes grows by what is read to search and to build the index.
	ReadBytes int

	partition Partition
	filters   []wire.KeyFilter
	matcher   keyfilter.Matcher[struct{}]
	query     query
	hashed    bool // query is set; most streams keep up with the log and never need it

	index    *Index // of the last lookup
	plan     Plan
	planFrom protocol.Offset
}

// NewScanner returns a scanner for valid filters, which the caller must not change.
func NewScanner(p Partition, filters []wire.KeyFilter) *Scanner {
	s := &Scanner{partition: p, filters: filters}
	s.matcher.Add(struct{}{}, filters...)
	return s
}

// Matches reports whether any filter matches a record.
func (s *Scanner) Matches(r *batch.Record) bool { return s.matcher.Matches(r) }

// PlanKeys looks up at most limit offsets of the key index. The plan holds only for views that begin after the call.
func (s *Scanner) PlanKeys(from, until protocol.Offset, limit int) Plan {
	return s.lookUp(lookup{keys: true, from: from, until: until, limit: limit})
}

// Superseded tells the index that an offset from PlanKeys has lost its record. It may be called within a view.
func (s *Scanner) Superseded() {
	if s.index != nil {
		s.index.countWasted(s.query)
	}
}

func (s *Scanner) lookUp(l lookup) (plan Plan) {
	if !s.hashed {
		s.query, s.hashed = newQuery(s.filters), true
	}
	l.partition, l.query, s.index = s.partition, s.query, s.partition.FilterIndex()
	switch x := s.index; {
	case x == nil || len(s.query) == 0:
		plan.Next = l.from
	case l.keys:
		plan = x.lookUpKeys(&l)
	default:
		plan = x.lookUp(&l)
	}
	s.ReadBytes += plan.ReadBytes
	return plan
}

// Scan adds the matching records from one offset up to another, which must be within the partition's bounds, to out. It
// takes one bounded step, and returns the offset that it has reached, also with an error. If skip is set, it uses the index.
func (s *Scanner) Scan(load Loader, from, until protocol.Offset, skip bool, out *Output) (protocol.Offset, error) {
	if from < s.planFrom || from >= s.plan.Next {
		s.plan = Plan{}
		if tail := s.partition.TailStart(); skip && from < tail {
			s.plan = s.PlanKeys(from, min(until, tail), planOffsets)
		} else if skip {
			s.plan = s.lookUp(lookup{from: from, until: until, limit: planOffsets})
		}
		s.planFrom = from
	}
	planned, size := from < s.plan.Next, chunkBytes
	if planned {
		until, size = min(until, s.plan.Next), seekBytes
	}
	for from < until && out.HasRoom() {
		if planned {
			i, _ := slices.BinarySearch(s.plan.Offsets, from)
			if i == len(s.plan.Offsets) || s.plan.Offsets[i] >= until {
				from = until
				break
			}
			from = s.plan.Offsets[i]
		}
		run, err := load(from, size)
		if err != nil {
			return from, err
		}
		from = s.match(run, from, until, out)
	}
	if from >= s.plan.Next {
		s.plan = Plan{}
	}
	return from, nil
}

// match examines the records of one run, and returns the offset that it has reached.
func (s *Scanner) match(run *Run, from, until protocol.Offset, out *Output) protocol.Offset {
	records := run.From(from)
	for i := range records {
		r := &records[i]
		if r.Offset >= until {
			break
		}
		if s.Matches(&r.Record) && !out.Add(r.Batch, r.Offset, &r.Record) {
			return r.Offset
		}
	}
	out.Scanned += run.Size
	return min(run.Next, until)
}

// Read is [Partition.Read] for a reader that has valid filters and keeps no state. Its batches have every matching record
// of their offsets, and rarely others. The offset must be within the bounds. Read also returns how many bytes it has read.
func Read(p Partition, filters []wire.KeyFilter, from protocol.Offset, maxBytes int) (batches []byte, read int, _ error) {
	s, log := NewScanner(p, filters), newLogReader(p)
	defer log.close()
	var out Output
	out.Reset(nil, from, maxBytes)
	_, end := p.Bounds()
	next, err := s.Scan(log.load, from, end, true, &out)
	if next > from { // the next call meets any error again
		return out.Finish(next), s.ReadBytes + log.read, nil
	}
	if err == nil { // the record is too large for a sparse batch
		batches, err = p.Read(from, 1, nil)
	}
	return batches, s.ReadBytes + log.read + len(batches), err
}
