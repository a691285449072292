package keystore

import (
	"bytes"
	"slices"
	"sync"

	"github.com/tidwall/btree"

	"github.com/trunkline/trunkline/internal/engine/keyindex"
	"github.com/trunkline/trunkline/internal/injected"
)

// These estimate what a table needs beside keys and values: for a version of a row, and for a key in its order.
const versionBytes, orderBytes = 96, 32

// version is the state of a row from one commit on.
type version struct {
	key    string
	value  []byte // nil deletes the row; never modified
	commit uint64
	older  *version // nil unless a reader may need it
	isNew  bool     // Pebble has no such row
}

func (v *version) bytes() int64 { return int64(len(v.key) + len(v.value) + versionBytes) }

// cancels reports whether the version deletes a row that Pebble has never seen.
func (v *version) cancels() bool {
	return v.value == nil && (v.isNew || injected.Bug("bug.deletion-not-written-back"))
}

// table holds the rows that have changed since Pebble last got any. It is a hash table, because a write to a sorted
// structure misses the processor's cache several times as often. The keys of a kind of row are sorted only when
// somebody scans that kind.
//
// The writer's changes carry the number of the next commit, which hides them from readers.
type table struct {
	mu       sync.RWMutex
	rows     map[string]*version // the newest of each row
	sorted   btree.Set[string]
	unsorted map[byte][]string // by kind; with sorted, these are all keys of rows, and some that are gone
	commits  uint64
	viewed   uint64 // the newest commit that a reader has asked for

	// The writer owns the following.
	open           []*version // of the next commit
	bytes, charged int64      // the latter is its part of Shared.writeBack

	users int // the store until it replaces the table, and snapshots; guarded by Store.mu
}

func newTable() *table {
	return &table{rows: map[string]*version{}, unsorted: map[byte][]string{}, users: 1}
}

// put adds a version to the next commit.
func (t *table) put(v *version) {
	t.mu.Lock()
	defer t.mu.Unlock()
	v.commit, v.older = t.commits+1, t.rows[v.key]
	if v.older != nil {
		v.key, v.isNew = v.older.key, v.older.isNew
	} else {
		t.unsorted[v.key[0]] = append(t.unsorted[v.key[0]], v.key)
		t.bytes += orderBytes
	}
	t.rows[v.key], t.open = v, append(t.open, v)
	t.bytes += v.bytes()
}

// commit makes the open versions visible, and drops those that they replace unless a reader may see them.
func (t *table) commit() {
	t.mu.Lock()
	defer t.mu.Unlock()
	if len(t.open) == 0 {
		return
	}
	t.commits++
	for _, v := range t.open {
		if old := v.older; old != nil && old.commit > t.viewed {
			v.older, t.bytes = old.older, t.bytes-old.bytes()
		}
		if v.cancels() && v.older == nil && t.rows[v.key] == v {
			delete(t.rows, v.key)
			t.bytes -= v.bytes()
		}
	}
	t.open = nil
}

// discard removes the open versions.
func (t *table) discard() {
	t.mu.Lock()
	defer t.mu.Unlock()
	for _, v := range slices.Backward(t.open) {
		if v.older != nil {
			t.rows[v.key] = v.older
		} else {
			delete(t.rows, v.key)
		}
		t.bytes -= v.bytes()
	}
	t.open = nil
}

// view returns the rows as of the last commit, above those of a reader of Pebble.
// The caller holds Store.mu, and must release the view's table.
func (t *table) view(below keyindex.Reader) tableView {
	if t.commits == 0 { // The view must not keep the rows that are yet to come.
		t = newTable()
	}
	t.mu.Lock()
	defer t.mu.Unlock()
	t.users++
	t.viewed = t.commits
	return tableView{t, t.commits, below}
}

// keys returns an iterator that has at least the keys in a range, in order.
func (t *table) keys(from, to []byte) btree.SetIter[string] {
	t.mu.Lock()
	defer t.mu.Unlock()
	for kind, keys := range t.unsorted {
		if len(from) > 0 && kind < from[0] || string(to) <= string([]byte{kind}) {
			continue
		}
		for _, key := range keys {
			if t.rows[key] != nil {
				t.sorted.Insert(key)
			}
		}
		delete(t.unsorted, kind)
	}
	return t.sorted.Copy().Iter()
}

// tableView implements keyindex.Reader on one commit of a table.
type tableView struct {
	t      *table
	commit uint64
	below  keyindex.Reader
}

// find returns the value of a row, and whether the table decides it.
func (r tableView) find(key string) (value []byte, changed bool) {
	r.t.mu.RLock()
	defer r.t.mu.RUnlock()
	for v := r.t.rows[key]; v != nil; v = v.older {
		if v.commit <= r.commit {
			return v.value, true
		}
	}
	return nil, false
}

// Get implements keyindex.Reader.
func (r tableView) Get(key []byte) ([]byte, error) {
	if value, changed := r.find(string(key)); changed {
		return bytes.Clone(value), nil
	}
	return r.below.Get(key)
}

// Scan implements keyindex.Reader.
func (r tableView) Scan(from, to []byte, visit func(key, value []byte) bool) error {
	keys := r.t.keys(from, to)
	valid, more := keys.Seek(string(from)), true
	visitTableBelow := func(end []byte) {
		for ; more && valid && keys.Key() < string(end); valid = keys.Next() {
			if value, _ := r.find(keys.Key()); value != nil {
				more = visit([]byte(keys.Key()), value)
			}
		}
	}
	err := r.below.Scan(from, to, func(key, value []byte) bool {
		visitTableBelow(key)
		if valid && keys.Key() == string(key) {
			if newer, changed := r.find(keys.Key()); changed {
				value = newer
			}
			valid = keys.Next()
		}
		if more && value != nil {
			more = visit(key, value)
		}
		return more
	})
	if err == nil {
		visitTableBelow(to)
	}
	return err
}
