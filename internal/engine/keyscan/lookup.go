package keyscan

import (
	"slices"
	"time"

	"github.com/trunkline/trunkline/internal/engine/keyindex"
	"github.com/trunkline/trunkline/protocol"
)

// SeekCost is the number of rows of a key index that a scan reads in the time of one seek.
const SeekCost = 4

// Plan lists the offsets that may have a matching record, from where a lookup began up to Next. If the index cannot help,
// Next is where the lookup began.
type Plan struct {
	Offsets   []protocol.Offset // ascending
	Next      protocol.Offset
	Building  bool // the plan ends early only because the index is incomplete, and the same lookup will get further
	ReadBytes int
}

// truncate sorts the offsets, and ends the plan after limit of them.
func (p *Plan) truncate(limit int) {
	slices.Sort(p.Offsets)
	if p.Offsets = slices.Compact(p.Offsets); len(p.Offsets) > limit {
		p.Offsets, p.Next = p.Offsets[:limit], p.Offsets[limit]
	}
}

// lookup asks for at most limit offsets of the log or the key index.
type lookup struct {
	partition   Partition
	query       query
	keys        bool
	from, until protocol.Offset
	limit       int
}

func (x *Index) lookUp(l *lookup) Plan {
	plan, built := Plan{Next: l.from}, 0
	for plan.Next < l.until && len(plan.Offsets) < l.limit && (l.keys || plan.ReadBytes < stepBytes) {
		if x.search(l, &plan) {
			continue
		}
		if plan.Building = built >= stepBytes/16; plan.Building { // small holes between segments do not count as a step
			break
		}
		read, ok := x.build(l, plan.Next)
		if built, plan.ReadBytes = built+read+RecordOverhead, plan.ReadBytes+read; !ok || !x.search(l, &plan) {
			break
		}
	}
	// The index may lack what was removed during the lookup, and the reader must learn of that loss.
	if start, _ := l.partition.Bounds(); l.from < start || !l.keys && l.from < l.partition.TailStart() {
		return Plan{Next: l.from, ReadBytes: plan.ReadBytes}
	}
	return plan
}

// search extends a plan by one segment of each table, and reports false if a table lacks that segment.
func (x *Index) search(l *lookup, plan *Plan) bool {
	x.mu.RLock()
	defer x.mu.RUnlock()
	found, segments := Plan{Next: l.until}, make(map[shape]*segment)
	for shape := range l.query {
		t := x.tables[tableID{shape, l.keys}]
		s := t.find(plan.Next)
		if s == nil {
			return false
		}
		t.usedAt.Store(time.Now().Unix())
		segments[shape], found.Next = s, min(found.Next, s.next)
	}
	limit := l.limit - len(plan.Offsets)
	for shape, s := range segments {
		if err := s.search(x.files, l.query[shape], plan.Next, &found, limit); err != nil {
			x.fail(err)
			return false
		}
	}
	found.truncate(limit)
	plan.Offsets, plan.Next, plan.ReadBytes = append(plan.Offsets, found.Offsets...), found.Next, plan.ReadBytes+found.ReadBytes
	return true
}

// lookUpKeys also keeps the postings of superseded records from piling up.
func (x *Index) lookUpKeys(l *lookup) Plan {
	var rows uint64
	if err := l.partition.ViewKeys(func(v *keyindex.View) error {
		rows, l.until = v.RecordCount(), min(l.until, v.Next)
		return nil
	}); err != nil {
		return Plan{Next: l.from}
	}
	for shape := range l.query {
		if id := (tableID{shape, true}); x.outdated(id, rows) != nil {
			x.writer <- struct{}{}
			if t := x.outdated(id, rows); t != nil {
				x.replace(t, 0, len(t.segments))
				t.wasted.Store(0)
			}
			<-x.writer
		}
	}
	return x.lookUp(l)
}

// outdated returns a table of the key index if its superseded postings have cost as much as building it again would.
func (x *Index) outdated(id tableID, rows uint64) *table {
	x.mu.RLock()
	defer x.mu.RUnlock()
	t, count := x.tables[id], 0
	if t == nil {
		return nil
	}
	for _, s := range t.segments {
		count += s.count
	}
	if uint64(count) > 2*rows+blockPostings || uint64(t.wasted.Load())*SeekCost > rows+blockPostings {
		return t
	}
	return nil
}

func (x *Index) countWasted(q query) {
	x.mu.RLock()
	defer x.mu.RUnlock()
	for shape := range q {
		if t := x.tables[tableID{shape, true}]; t != nil {
			t.wasted.Add(1)
		}
	}
}
