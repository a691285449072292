package keystore

import (
	"bytes"

	"github.com/cockroachdb/pebble/v2"

	"github.com/trunkline/trunkline/internal/engine/keyindex"
)

const (
	// fullBatchBytes bounds the memory of a batch.
	fullBatchBytes = 1 << 20
	// rowBytes estimates what a row costs beside its key and value, in a memtable or on the disk.
	rowBytes = 40
)

// Batch collects changes, and implements keyindex.Store on them and the store. Nobody else sees them before Commit.
type Batch struct {
	s       *Store
	db      *pebble.DB // acquired at the first use, and released by Commit and Discard
	changes changes
	rows    overlay // the changes above the store's table and the database
	written int64   // bytes of rows, including those that a later change has replaced
	// Every operation sets the summary and none reads it, so only the last one is written.
	summaryKey, summary []byte
}

var _ keyindex.Store = (*Batch)(nil)

// NewBatch returns an empty batch. It must be committed or discarded before another is used or the store is closed.
func (s *Store) NewBatch() *Batch { return &Batch{s: s} }

func (b *Batch) begin() (err error) {
	if b.db != nil {
		return nil
	}
	s := b.s
	s.mu.Lock()
	defer s.mu.Unlock()
	if b.db, err = s.acquireLocked(); err == nil {
		b.changes = newChanges()
		b.rows = overlay{b.changes.rows, overlay{s.table.rows, reader{s, b.db}}}
	}
	return err
}

// Get implements keyindex.Reader.
func (b *Batch) Get(key []byte) ([]byte, error) {
	if err := b.begin(); err != nil {
		return nil, err
	}
	if value, cached := b.s.recent.rows[string(key)]; cached {
		return bytes.Clone(value), nil
	}
	return b.rows.Get(key)
}

// Scan implements keyindex.Reader.
func (b *Batch) Scan(from, to []byte, visit func(key, value []byte) bool) error {
	if err := b.begin(); err != nil {
		return err
	}
	return b.rows.Scan(from, to, visit)
}

// Set implements keyindex.Store.
func (b *Batch) Set(key, value []byte) error { return b.set(key, value, false) }

// Insert implements keyindex.Store.
func (b *Batch) Insert(key, value []byte) error { return b.set(key, value, true) }

func (b *Batch) set(key, value []byte, isNew bool) error {
	if err := b.begin(); err != nil {
		return err
	}
	if keyindex.IsSummaryRow(key) {
		b.summaryKey, b.summary = append(b.summaryKey[:0], key...), append(b.summary[:0], value...)
		return nil
	}
	row, c := string(key), change{value: bytes.Clone(value), isNew: isNew}
	if keyindex.IsKeyRow(key) {
		b.s.recent.set(row, c.value)
	}
	b.put(row, c)
	return nil
}

func (b *Batch) put(key string, c change) {
	b.changes.put(key, c)
	b.written += int64(len(key) + len(c.value) + rowBytes)
}

// Delete implements keyindex.Store.
func (b *Batch) Delete(key []byte) error { return b.DeleteSized(key, 0) }

// DeleteSized implements keyindex.Store.
func (b *Batch) DeleteSized(key []byte, size uint64) error {
	if err := b.begin(); err != nil {
		return err
	}
	delete(b.s.recent.rows, string(key))
	b.put(string(key), change{garbage: int64(size) + int64(len(key)+rowBytes)})
	return nil
}

// Full reports whether the batch should be committed before the next operation, to bound its memory.
func (b *Batch) Full() bool { return b.changes.bytes >= fullBatchBytes }

// Discard empties the batch.
func (b *Batch) Discard() {
	if b.db != nil {
		b.s.recent.clear()
	}
	b.reset()
}

func (b *Batch) reset() {
	if b.db != nil {
		b.s.release()
	}
	*b = Batch{s: b.s, summaryKey: b.summaryKey, summary: b.summary[:0]}
}

// Commit makes the changes visible, but not durable, and empties the batch. It waits if flushes or compactions are far
// behind. An error is final.
func (b *Batch) Commit() error {
	if b.db == nil {
		return nil
	}
	defer b.reset()
	s := b.s
	if s.readOnly {
		return s.fail(pebble.ErrReadOnly)
	}
	if err := s.Err(); err != nil {
		return err
	}
	if len(b.summary) > 0 {
		b.put(string(b.summaryKey), change{value: bytes.Clone(b.summary)})
	}
	s.dirty, s.written = true, true
	s.unsaved.Add(b.written)
	if full := s.merge(b.changes); !full {
		return nil
	}
	return s.drainTable(b.db)
}
