package keyindex

import (
	"bytes"
	"fmt"
	"maps"
	"slices"
)

// Reader reads an ordered key/value store.
type Reader interface {
	// Get returns a row's value, which belongs to the caller, or nil if there is no such row. No value is empty.
	Get(key []byte) ([]byte, error)
	// Scan calls visit for the rows from the key from up to, but excluding, the key to, in order, until visit returns
	// false. The arguments of visit are valid only during the call. Visit may call Get, but must not change the store.
	Scan(from, to []byte, visit func(key, value []byte) bool) error
}

// Store is a Reader that also accepts changes, and reads them back at once. It copies its arguments.
type Store interface {
	Reader
	Set(key, value []byte) error
	// Insert is Set for a row that does not exist. If the row is deleted soon, the store then needs no trace of it.
	Insert(key, value []byte) error
	Delete(key []byte) error
	// DeleteSized is Delete for a row whose value has a known size, so that the store can tell when to reclaim the
	// space.
	DeleteSized(key []byte, size uint64) error
}

// Memory is a Store for tests and fake brokers. The zero value is empty. It is not safe for concurrent use.
type Memory struct {
	keys   []string // sorted
	values map[string][]byte
}

// Clone returns a copy that later changes do not affect.
func (m *Memory) Clone() *Memory { return &Memory{slices.Clone(m.keys), maps.Clone(m.values)} }

// Get implements Reader.
func (m *Memory) Get(key []byte) ([]byte, error) { return bytes.Clone(m.values[string(key)]), nil }

// Scan implements Reader.
func (m *Memory) Scan(from, to []byte, visit func(key, value []byte) bool) error {
	first, _ := slices.BinarySearch(m.keys, string(from))
	for _, key := range m.keys[first:] {
		if key >= string(to) || !visit([]byte(key), m.values[key]) {
			break
		}
	}
	return nil
}

// Set implements Store.
func (m *Memory) Set(key, value []byte) error {
	if i, found := slices.BinarySearch(m.keys, string(key)); !found {
		m.keys = slices.Insert(m.keys, i, string(key))
	}
	if m.values == nil {
		m.values = map[string][]byte{}
	}
	m.values[string(key)] = bytes.Clone(value)
	return nil
}

// Insert implements Store. It fails for a row that exists, which a real store could bring back after its deletion.
func (m *Memory) Insert(key, value []byte) error {
	if m.values[string(key)] != nil {
		return fmt.Errorf("%w: the new row %q exists", ErrDamaged, key)
	}
	return m.Set(key, value)
}

// Delete implements Store.
func (m *Memory) Delete(key []byte) error {
	if i, found := slices.BinarySearch(m.keys, string(key)); found {
		m.keys = slices.Delete(m.keys, i, i+1)
		delete(m.values, string(key))
	}
	return nil
}

// DeleteSized implements Store.
func (m *Memory) DeleteSized(key []byte, _ uint64) error { return m.Delete(key) }
