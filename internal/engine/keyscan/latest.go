package keyscan

import (
	"bytes"
	"cmp"
	"math"
	"slices"

	"github.com/trunkline/trunkline/internal/engine/keyindex"
	"github.com/trunkline/trunkline/protocol"
	"github.com/trunkline/trunkline/protocol/batch"
	"github.com/trunkline/trunkline/protocol/keyfilter"
	"github.com/trunkline/trunkline/protocol/wire"
)

const (
	// FewKeys is how many keys that do not match a reader passes before it turns to the filter index.
	FewKeys = 64
	// maxWalkedKeys bounds the keys that one walk examines.
	maxWalkedKeys = 10_000
	// maxSortedBytes bounds the keys that are sorted for one page.
	maxSortedBytes = 4 << 20
)

// VisitRange visits the entries that an exact or prefix filter matches and whose keys are at least from.
func VisitRange(v *keyindex.View, r wire.KeyFilter, from []byte, visit func([]byte, keyindex.Entry) bool) error {
	if r.Kind == wire.FilterPrefix {
		return v.Entries(r.Text, from, visit)
	}
	e, err := v.Entry(r.Text)
	if err == nil && e != nil && bytes.Compare(r.Text, from) >= 0 {
		visit(append([]byte{}, r.Text...), *e) // an empty key must not be nil
	}
	return err
}

// Latest visits the current records of a compacted partition whose keys match a valid filter and are at least from, in
// the order of their keys. It stops when accept refuses a record, or after a bounded amount of work, and returns the key
// at which to continue. That is nil at the end.
func Latest(p Partition, filter wire.KeyFilter, from []byte, accept func(*keyindex.Record) bool) (resume []byte, _ error) {
	page := latestPage{Scanner: NewScanner(p, []wire.KeyFilter{filter}), accept: accept, resume: from}
	var summary keyindex.Summary
	err := p.ViewKeys(func(v *keyindex.View) error {
		summary = v.Summary
		return page.walk(v, FewKeys)
	})
	if err != nil || !page.sparse {
		return page.resume, err
	}
	// Every page sorts all matches again, so beyond this number it is cheaper to walk through all keys once.
	limit := planOffsets + 8*int(math.Sqrt(float64(summary.Keys)))
	start, _ := p.Bounds()
	plan := page.PlanKeys(start, summary.Next, limit)
	err = p.ViewKeys(func(v *keyindex.View) error {
		if plan.Next >= summary.Next {
			if done, err := page.visitPlan(v, &plan); done || err != nil {
				return err
			}
		}
		return page.walk(v, maxWalkedKeys)
	})
	return page.resume, err
}

// latestPage is one call of Latest.
type latestPage struct {
	*Scanner
	accept func(*keyindex.Record) bool
	resume []byte
	sparse bool // the walk has stopped because too few keys matched
}

// walk goes through the keys that begin like the filter. It may pass some that do not match, and more for each that does.
func (p *latestPage) walk(v *keyindex.View, misses int) (failed error) {
	from, walked := p.resume, 0
	p.resume = nil
	for _, cover := range keyfilter.Cover(p.filters[0]) {
		err := VisitRange(v, cover, from, func(key []byte, e keyindex.Entry) (more bool) {
			if walked++; misses < 0 || walked > maxWalkedKeys {
				p.resume, p.sparse = bytes.Clone(key), misses < 0
				return false
			}
			if !p.Matches(&batch.Record{Key: key}) {
				misses--
				return true
			}
			misses += 2 * SeekCost
			more, failed = p.offer(v, key, &e)
			return more
		})
		if err != nil || failed != nil || p.resume != nil {
			return cmp.Or(err, failed)
		}
	}
	return nil
}

// offer passes on the record of a key that has a value, and reports whether the page goes on.
func (p *latestPage) offer(v *keyindex.View, key []byte, e *keyindex.Entry) (bool, error) {
	if e == nil || e.Deleted {
		return true, nil
	}
	r, err := v.Record(e.Offset)
	if err == nil && !p.accept(r) {
		p.resume = append([]byte{}, key...)
	}
	return err == nil && p.resume == nil, err
}

// visitPlan completes the page from a plan and the records written since. It reports false if the keys are too large.
func (p *latestPage) visitPlan(v *keyindex.View, plan *Plan) (done bool, err error) {
	var keys [][]byte
	var size int
	var last protocol.Offset // after the last record that was found
	collect := func(r *keyindex.Record) bool {
		if last = r.Offset + 1; bytes.Compare(r.Key, p.resume) >= 0 && p.Matches(&r.Record) {
			keys, size = append(keys, bytes.Clone(r.Key)), size+len(r.Key)
		}
		return size <= maxSortedBytes
	}
	for _, offset := range plan.Offsets {
		if err := v.Records(offset, offset+1, collect); err != nil || size > maxSortedBytes {
			return false, err
		}
		if last <= offset {
			p.Superseded()
		}
	}
	if err := v.Records(plan.Next, v.Next, collect); err != nil || size > maxSortedBytes {
		return false, err
	}
	slices.SortFunc(keys, bytes.Compare)
	p.resume = nil
	for _, key := range slices.CompactFunc(keys, bytes.Equal) {
		e, err := v.Entry(key)
		if err != nil {
			return false, err
		}
		if more, err := p.offer(v, key, e); !more {
			return true, err
		}
	}
	return true, nil
}
