package keystore

import (
	"bytes"
	"math"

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
	db      *pebble.DB // acquired with the store's tableLock at the first use, and released by Commit and Discard
	rows    tableView
	written int64 // bytes of rows, including those that a later change has replaced
	garbage int64
	// Every operation sets the summary and none reads it, so only the last one is written.
	summaryKey, summary []byte
}

var _ keyindex.Store = (*Batch)(nil)

// NewBatch returns an empty batch. It must be committed or discarded before another is used, and before a
// checkpoint or Close.
func (s *Store) NewBatch() *Batch { return &Batch{s: s} }

func (b *Batch) begin() (err error) {
	if b.db != nil {
		return nil
	}
	s := b.s
	if b.db, err = s.acquire(); err == nil {
		s.lockTable()
		b.rows = tableView{s.table, math.MaxUint64, cachedReader{reader{s, b.db}}}
	}
	return err
}

// Get implements keyindex.Reader.
func (b *Batch) Get(key []byte) ([]byte, error) {
	if err := b.begin(); err != nil {
		return nil, err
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
	b.put(&version{key: string(key), value: bytes.Clone(value), isNew: isNew})
	return nil
}

func (b *Batch) put(v *version) {
	b.s.table.put(v)
	b.written += int64(len(v.key) + len(v.value) + rowBytes)
}

// Delete implements keyindex.Store.
func (b *Batch) Delete(key []byte) error { return b.DeleteSized(key, 0) }

// DeleteSized implements keyindex.Store.
func (b *Batch) DeleteSized(key []byte, size uint64) error {
	if err := b.begin(); err != nil {
		return err
	}
	v := &version{key: string(key)}
	b.put(v)
	if !v.cancels() {
		b.garbage += int64(size) + int64(len(key)+rowBytes)
	}
	return nil
}

// Full reports whether the batch should be committed before the next operation, to bound its memory.
func (b *Batch) Full() bool { return b.written >= fullBatchBytes }

// Discard empties the batch.
func (b *Batch) Discard() {
	if b.db != nil {
		b.s.table.discard()
		b.s.chargeTable()
		b.s.unlockTable()
		b.reset()
	}
}

func (b *Batch) reset() {
	b.s.release()
	*b = Batch{s: b.s, summaryKey: b.summaryKey, summary: b.summary[:0]}
}

// Commit makes the changes visible, but not durable, and empties the batch. It waits if flushes or compactions are far
// behind. An error is final.
func (b *Batch) Commit() error {
	if b.db == nil {
		return nil
	}
	s := b.s
	if s.readOnly {
		_ = s.fail(pebble.ErrReadOnly)
	}
	if err := s.Err(); err != nil {
		b.Discard()
		return err
	}
	defer b.reset()
	if len(b.summary) > 0 {
		b.put(&version{key: string(b.summaryKey), value: bytes.Clone(b.summary)})
	}
	s.dirty, s.written = true, true
	s.unsaved.Add(b.written)
	size, err := b.publish()
	if err != nil {
		return err
	}
	return s.regulate(b.db, size)
}

// publish commits to the table, or to Pebble if the table is full. It returns what a memtable has got.
func (b *Batch) publish() (size int64, err error) {
	s := b.s
	defer s.unlockTable()
	if full := s.chargeTable(); full {
		if size, err = s.writeBackLocked(b.db); err != nil {
			return 0, err
		}
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	s.table.commit()
	s.chargeTable()
	s.garbage.Add(b.garbage)
	s.dropLatest()
	s.scheduleReclaim()
	return size, nil
}
