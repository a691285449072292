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

// chargeTable updates the store's part of the shared total, and reports whether its table must now be written back.
// The caller holds tableLock.
func (s *Store) chargeTable() (full bool) {
	total := s.shared.writeBack.Add(s.table.bytes - s.tableCharge)
	s.tableCharge = s.table.bytes
	return total > s.shared.writeBackLimit() || s.table.bytes > maxWriteBackBytes
}

// writeBack moves the table's rows to Pebble, and returns what they take in a memtable. An error is final.
//
// Readers continue meanwhile. Pebble may flush a batch before it makes it visible, and the flush drops the rows that the
// batch replaces. A snapshot that is opened in between is still complete, because it keeps the table.
func (s *Store) writeBack(db *pebble.DB) (size int64, err error) {
	s.lockTable()
	defer s.unlockTable()
	if s.table.bytes == 0 {
		return 0, nil
	}
	b := db.NewBatchWithSize(int(s.table.bytes))
	defer b.Close()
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
	if err == nil {
		err = b.Commit(pebble.NoSync)
	}
	if err != nil {
		return 0, s.fail(err)
	}
	s.mu.Lock()
	defer s.mu.Unlock()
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
	s.table = newTable()
	s.chargeTable()
}
