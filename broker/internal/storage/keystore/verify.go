package keystore

import (
	"cmp"
	"fmt"

	"github.com/cockroachdb/pebble/v2/sstable"

	"github.com/trunkline/trunkline/internal/engine/keyindex"
)

// Verify checks all rows of a store that was opened read-only (see keyindex.View.Verify), and then all blocks of its
// tables, because a scan skips the filters that a lookup needs. It reports the bytes read to progress, and stops with
// its error.
func (s *Store) Verify(progress func(bytes int) error) error {
	if err := s.View(func(v *keyindex.View) error { return v.Verify(progress) }); err != nil {
		return err
	}
	o := s.pebbleOptions(nil)
	o.EnsureDefaults()
	for name := range s.saved.data {
		if !isTable(name) {
			continue
		}
		if err := s.verifyTable(name, o.MakeReaderOptions(), progress); err != nil {
			return classify(fmt.Errorf("%s: %w", name, err))
		}
	}
	return nil
}

func (s *Store) verifyTable(name string, o sstable.ReaderOptions, progress func(bytes int) error) error {
	f, err := s.openFile(name)
	if err != nil {
		return err
	}
	readable, err := sstable.NewSimpleReadable(meteredFile{f, progress})
	if err != nil {
		return cmp.Or(err, f.Close())
	}
	r, err := sstable.NewReader(s.ctx, readable, o)
	if err != nil {
		return cmp.Or(err, f.Close())
	}
	return cmp.Or(r.ValidateBlockChecksums(), r.Close())
}

// meteredFile reports the size of each read beforehand.
type meteredFile struct {
	*file
	progress func(bytes int) error
}

// ReadAt implements io.ReaderAt.
func (f meteredFile) ReadAt(b []byte, position int64) (int, error) {
	if err := f.progress(len(b)); err != nil {
		return 0, err
	}
	return f.file.ReadAt(b, position)
}
