package keyfilter

import (
	"bytes"
	"slices"

	"github.com/trunkline/trunkline/protocol/attr"
	"github.com/trunkline/trunkline/protocol/batch"
	"github.com/trunkline/trunkline/protocol/wire"
)

// Matcher finds the subscribers whose filters match a record. The cost of a match depends on the length of the key and
// on the filters that match a beginning of it, but not on the others. Memory grows with the text of the filters.
//
// The zero value is empty. Matching is safe for concurrent use, but Add and Remove are not.
type Matcher[T comparable] struct {
	trees [wire.FilterReply + 1]node[T] // by kind
}

// Add subscribes to valid filters, whose text it copies. A repeated filter of a subscriber counts once.
func (m *Matcher[T]) Add(subscriber T, filters ...wire.KeyFilter) {
	for _, f := range filters {
		m.trees[f.Kind].add(f.Text, subscriber)
	}
}

// Remove undoes Add. It ignores filters that the subscriber does not have.
func (m *Matcher[T]) Remove(subscriber T, filters ...wire.KeyFilter) {
	for _, f := range filters {
		m.trees[f.Kind].remove(f.Text, subscriber)
	}
}

// Matches reports whether any filter matches the record.
func (m *Matcher[T]) Matches(r *batch.Record) (found bool) {
	m.Match(r, func(T) { found = true })
	return found
}

// Match calls visit for each filter that matches the record, so it may visit a subscriber several times.
func (m *Matcher[T]) Match(r *batch.Record, visit func(T)) {
	if r.Key != nil {
		m.trees[wire.FilterExact].start().skip(r.Key).visit(visit)
		m.trees[wire.FilterPrefix].visitPrefixes(r.Key, visit)
		if patterns := &m.trees[wire.FilterPattern]; len(patterns.children) > 0 {
			matchLevels(patterns.start(), r.Key, !bytes.HasPrefix(r.Key, []byte("$")), visit)
		}
	}
	for _, h := range slices.Backward(r.Headers) { // the last of repeated headers wins
		if h.Key == attr.CorrelationID {
			m.trees[wire.FilterReply].visitPrefixes(h.Value, visit)
			return
		}
	}
}

// matchLevels matches the remaining levels of a key, of which there is at least one, against the patterns that continue
// with a new level at p.
func matchLevels[T comparable](p position[T], key []byte, wildcards bool, visit func(T)) {
	if p.node == nil {
		return
	}
	level, rest, more := bytes.Cut(key, []byte("/"))
	var matched [2]position[T]
	if wildcards {
		p.step('#').visit(visit)
		matched[0] = p.step('+')
	}
	if len(level) != 1 || level[0] != '+' && level[0] != '#' { // such a level would follow the wildcard a second time
		matched[1] = p.skip(level)
	}
	for _, q := range matched {
		if more {
			matchLevels(q.step('/'), rest, true, visit)
		} else {
			q.visit(visit)
			q.step('/').step('#').visit(visit)
		}
	}
}
