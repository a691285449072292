package keystore

import (
	"errors"

	"github.com/cockroachdb/pebble/v2"
)

// Commits go to a table in memory, and Pebble gets its rows later. A row that is overwritten or deleted meanwhile thus
// costs no insertion into a memtable, no flush and no compaction.
const (
	// writeBackShare is the part of Options.CacheBytes that the tables of all stores may use.
	writeBackShare = 8
	// maxWriteBackBytes bounds one table, and so the time for which a commit may wait.
	maxWriteBackBytes = 8 << 20
)

func (s *Shared) writeBackLimit() int64 { return s.opts.CacheBytes / writeBackShare }

func (s *Store) lockTable()   { s.tableLock <- struct{}{} }
func (s *Store) unlockTable() { <-s.tableLock }

// chargeTable updates the table's part of the shared total, and reports whether it must now be written back. The
// caller holds tableLock.
func (s *Store) chargeTable() (full bool) {
	t := s.table
	total := s.shared.writeBack.Add(t.bytes - t.charged)
	t.charged = t.bytes
	return total > s.shared.writeBackLimit() || t.bytes > maxWriteBackBytes
}

// releaseTable ends one use of a table. It stays in the shared total for as long as a snapshot keeps it, so that slow
// readers make stores write through instead of exceeding the limit. The caller holds mu.
func (s *Store) releaseTable(t *table) {
	t.users--
	if t.users == 0 {
		s.shared.writeBack.Add(-t.charged)
	}
}

// writeBack moves the table's rows to Pebble, and returns what they take in a memtable. An error is final.
func (s *Store) writeBack(db *pebble.DB) (size int64, err error) {
	s.lockTable()
	defer s.unlockTable()
	return s.writeBackLocked(db)
}

// writeBackLocked also commits the open versions. The caller holds tableLock.
func (s *Store) writeBackLocked(db *pebble.DB) (size int64, err error) {
	if s.table.bytes == 0 {
		return 0, nil
	}
	b := db.NewBatchWithSize(int(s.table.bytes))
	defer func() { _ = b.Close() }()
	for key, v := range s.table.rows {
		s.recent.update(key, v.value)
		switch {
		case v.cancels():
		case v.value == nil: // A compaction panics if a read fails while it elides the cheaper SingleDelete.
			err = errors.Join(err, b.Delete([]byte(key), nil))
		default:
			err = errors.Join(err, b.Set([]byte(key), v.value, nil))
		}
	}
	size = int64(b.Len()) + int64(b.Count())*rowBytes
	// Pebble may flush a batch before it makes it visible. The flush drops the rows that the batch replaces, so a
	// snapshot that was opened in between would have neither version.
	s.mu.Lock()
	defer s.mu.Unlock()
	if err == nil {
		err = b.Commit(pebble.NoSync)
	}
	if err != nil {
		return 0, s.fail(err)
	}
	s.dropLatest()
	s.resetTable()
	return size, nil
}

// drainTable is writeBack for the writer, which then waits while flushes or compactions are far behind.
func (s *Store) drainTable(db *pebble.DB) error {
	size, err := s.writeBack(db)
	if err != nil {
		return err
	}
	return s.regulate(db, size)
}

// resetTable leaves the old table to the snapshots that have it. The caller holds mu, and nobody else has tableLock.
func (s *Store) resetTable() {
	s.releaseTable(s.table)
	s.table = newTable()
}
