package keystore

import (
	"bytes"

	"github.com/tidwall/btree"

	"github.com/trunkline/trunkline/internal/engine/keyindex"
)

// changeBytes estimates what a change costs in a tree, beside its key and value.
const changeBytes = 96

// change is the new state of a row.
type change struct {
	value   []byte // nil deletes the row; never modified
	garbage int64  // the bytes that deletions of the row free
	isNew   bool   // the layer below has no such row
}

// changes is a sorted layer of changed rows above another layer.
type changes struct {
	rows  *btree.Map[string, change]
	bytes int64 // of memory
}

// The degree is low, because a node that a snapshot shares is copied when it changes.
func newChanges() changes { return changes{rows: btree.NewMap[string, change](8)} }

// put records a change. It reports false if that cancels the row, which the layer below then never sees.
func (c *changes) put(key string, next change) bool {
	old, found := c.rows.Get(key)
	if found {
		c.bytes -= int64(len(key) + len(old.value) + changeBytes)
		next.isNew, next.garbage = old.isNew, next.garbage+old.garbage
	}
	if next.value == nil && next.isNew {
		c.rows.Delete(key)
		return false
	}
	c.rows.Set(key, next)
	c.bytes += int64(len(key) + len(next.value) + changeBytes)
	return true
}

// overlay implements keyindex.Reader on changes and the layer below them.
type overlay struct {
	rows  *btree.Map[string, change]
	below keyindex.Reader
}

// Get implements keyindex.Reader.
func (o overlay) Get(key []byte) ([]byte, error) {
	if c, changed := o.rows.Get(string(key)); changed {
		return bytes.Clone(c.value), nil
	}
	return o.below.Get(key)
}

// Scan implements keyindex.Reader.
func (o overlay) Scan(from, to []byte, visit func(key, value []byte) bool) error {
	it := o.rows.Iter()
	valid, more := it.Seek(string(from)), true
	visitChangesBelow := func(end []byte) {
		for ; more && valid && it.Key() < string(end); valid = it.Next() {
			if value := it.Value().value; value != nil {
				more = visit([]byte(it.Key()), value)
			}
		}
	}
	err := o.below.Scan(from, to, func(key, value []byte) bool {
		visitChangesBelow(key)
		if valid && it.Key() == string(key) {
			value = it.Value().value
			valid = it.Next()
		}
		if more && value != nil {
			more = visit(key, value)
		}
		return more
	})
	if err == nil {
		visitChangesBelow(to)
	}
	return err
}
