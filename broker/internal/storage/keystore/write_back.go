package keystore

import "github.com/cockroachdb/pebble/v2"

// Commits go to a table in memory, and Pebble gets its rows later and in order. A row that is overwritten or deleted
// meanwhile thus costs no insertion into a memtable, no flush and no compaction.
const (
	// writeBackShare is the part of Options.CacheBytes that the tables of all stores may use.
	writeBackShare = 8
	// maxWriteBackBytes bounds one table, and so the time for which a commit may wait.
	maxWriteBackBytes = 8 << 20
)

func (s *Shared) writeBackLimit() int64 { return s.opts.CacheBytes / writeBackShare }

// merge makes the changes of a batch visible, and reports whether the table must now be written back.
func (s *Store) merge(batch changes) (full bool) {
	s.writing.Lock()
	defer s.writing.Unlock()
	s.mu.Lock()
	defer s.mu.Unlock()
	before, garbage := s.table.bytes, int64(0)
	batch.rows.Scan(func(key string, c change) bool {
		if s.table.put(key, c) {
			garbage += c.garbage
		}
		return true
	})
	s.garbage.Add(garbage)
	s.dropLatest()
	s.scheduleReclaim()
	total := s.shared.writeBack.Add(s.table.bytes - before)
	return total > s.shared.writeBackLimit() || s.table.bytes > maxWriteBackBytes
}

// writeBack moves the table's rows to Pebble, and returns what they take in a memtable. An error is final.
//
// Readers continue meanwhile. Pebble may flush a batch before it makes it visible, and the flush drops the rows that the
// batch replaces. A snapshot that is opened in between is still complete, because it has a copy of the table.
func (s *Store) writeBack(db *pebble.DB) (size int64, err error) {
	s.writing.Lock()
	defer s.writing.Unlock()
	if s.table.rows.Len() == 0 {
		return 0, nil
	}
	b := db.NewBatchWithSize(int(s.table.bytes) - s.table.rows.Len()*(changeBytes-rowBytes))
	defer b.Close()
	s.table.rows.Scan(func(key string, c change) bool {
		if c.value == nil {
			err = b.Delete([]byte(key), nil) // A compaction panics if a read fails while it elides a SingleDelete.
		} else {
			err = b.Set([]byte(key), c.value, nil)
		}
		return err == nil
	})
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

// resetTable is called with mu held. An open batch keeps reading the old table, which no longer changes.
func (s *Store) resetTable() {
	s.shared.writeBack.Add(-s.table.bytes)
	s.table = newChanges()
}
