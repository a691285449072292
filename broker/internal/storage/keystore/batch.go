package keystore

import (
	"github.com/cockroachdb/pebble/v2"

	"github.com/trunkline/trunkline/internal/engine/keyindex"
)

const (
	// fullBatchBytes bounds the memory of a batch. Pebble flushes one that would fill half a memtable without copying it.
	fullBatchBytes = 1 << 20
	// rowBytes estimates what a row costs beside its key and value, in a memtable or on the disk.
	rowBytes = 40
)

// Batch collects changes, and implements keyindex.Store on them and the store. Nobody else sees them before Commit.
type Batch struct {
	s       *Store
	db      *pebble.DB // acquired at the first use, and released by Commit and Discard
	pebble  *pebble.Batch
	garbage int64
	// Every operation sets the summary and none reads it, so only the last one is written.
	summaryKey, summary []byte
}

var _ keyindex.Store = (*Batch)(nil)

// NewBatch returns an empty batch. It must be committed or discarded before another is used or the store is closed.
func (s *Store) NewBatch() *Batch { return &Batch{s: s} }

func (b *Batch) begin() (err error) {
	if b.db == nil {
		if b.db, err = b.s.acquire(); err == nil {
			b.pebble = b.db.NewIndexedBatch()
		}
	}
	return err
}

// Get implements keyindex.Reader.
func (b *Batch) Get(key []byte) ([]byte, error) {
	if err := b.begin(); err != nil {
		return nil, err
	}
	if value, cached := b.s.recent.rows[string(key)]; cached {
		return []byte(value), nil
	}
	return reader{b.s, b.pebble}.Get(key)
}

// Scan implements keyindex.Reader.
func (b *Batch) Scan(from, to []byte, visit func(key, value []byte) bool) error {
	if err := b.begin(); err != nil {
		return err
	}
	return reader{b.s, b.pebble}.Scan(from, to, visit)
}

// Set implements keyindex.Store.
func (b *Batch) Set(key, value []byte) error {
	if err := b.begin(); err != nil {
		return err
	}
	if keyindex.IsSummaryRow(key) {
		b.summaryKey, b.summary = append(b.summaryKey[:0], key...), append(b.summary[:0], value...)
		return nil
	}
	b.s.recent.set(key, value)
	return b.pebble.Set(key, value, nil)
}

// Delete implements keyindex.Store.
func (b *Batch) Delete(key []byte) error { return b.DeleteSized(key, 0) }

// DeleteSized implements keyindex.Store. It does not use Pebble's cheaper SingleDelete, because a compaction panics if a
// read fails while it elides one.
func (b *Batch) DeleteSized(key []byte, size uint64) error {
	if err := b.begin(); err != nil {
		return err
	}
	b.garbage += int64(size) + int64(len(key)+rowBytes)
	delete(b.s.recent.rows, string(key))
	return b.pebble.Delete(key, nil)
}

// Full reports whether the batch should be committed before the next operation, to bound its memory.
func (b *Batch) Full() bool { return b.db != nil && b.pebble.Len() >= fullBatchBytes }

// Discard empties the batch.
func (b *Batch) Discard() {
	if b.db != nil {
		b.s.recent.clear()
	}
	b.reset()
}

func (b *Batch) reset() {
	if b.db != nil {
		_ = b.pebble.Close() // it fails only for a batch that is closed already
		b.s.release()
	}
	b.db, b.pebble, b.garbage, b.summary = nil, nil, 0, b.summary[:0]
}

// Commit makes the changes visible, but not durable, and empties the batch. It waits if flushes or compactions are far
// behind. An error is final.
func (b *Batch) Commit() error {
	if b.db == nil {
		return nil
	}
	defer b.reset()
	s, err := b.s, b.s.Err()
	if err == nil && len(b.summary) > 0 {
		err = b.pebble.Set(b.summaryKey, b.summary, nil)
	}
	size := int64(b.pebble.Len()) + int64(b.pebble.Count())*rowBytes
	if err == nil {
		// Pebble may flush a batch before it makes it visible. The flush drops the rows that the batch replaces, so a
		// snapshot that was opened in between would have neither version.
		s.mu.Lock()
		err = b.pebble.Commit(pebble.NoSync)
		s.mu.Unlock()
	}
	if err != nil {
		return s.fail(err)
	}
	s.dirty, s.written = true, true
	s.garbage.Add(b.garbage)
	s.unsaved.Add(size)
	s.mu.Lock()
	s.dropLatest()
	s.scheduleReclaim()
	s.mu.Unlock()
	return s.regulate(b.db, size)
}
