package keystore

import (
	"encoding/binary"
	"errors"
	"fmt"
	"hash/crc32"

	"github.com/cockroachdb/pebble/v2/sstable/block"
	"github.com/cockroachdb/pebble/v2/vfs"

	"github.com/trunkline/trunkline/internal/engine/keyindex"
)

// blobFooterBytes is the size of a blob file's footer.
const blobFooterBytes = 38

// errBlobDamaged is all that Pebble learns of a damaged blob file. The store has failed with the cause by then.
var errBlobDamaged = errors.New("keystore: a blob file is damaged")

// blobFile is a blob file that is open for reading. It finds damage before Pebble 2.1 can, for two reasons. Pebble
// panics, even in its own goroutines, if the file is missing or its footer is invalid, because findOrCreateBlob passes
// nil to reportCorruption. It also searches an invalid block for a flipped bit, which takes up to minutes for a large
// value and cannot be interrupted.
type blobFile struct {
	*file
	info vfs.FileInfo
}

func (s *Store) openBlob(name string) (vfs.File, error) {
	info, err := s.files.stat(name)
	if err != nil {
		return nil, s.hideDamage(err)
	}
	if info.Size() < blobFooterBytes {
		return nil, s.hideDamage(fmt.Errorf("%w: %s has only %d bytes", keyindex.ErrDamaged, name, info.Size()))
	}
	f, err := s.openFile(name)
	if err != nil {
		return nil, s.hideDamage(err)
	}
	return blobFile{f, info}, nil
}

// hideDamage makes damage final for the store, and replaces it with an error that Pebble does not recognise.
func (s *Store) hideDamage(err error) error {
	if !errors.Is(classify(err), keyindex.ErrDamaged) {
		return err
	}
	_ = s.fail(err)
	return errBlobDamaged
}

// Stat implements vfs.File. It returns the size that openBlob has checked.
func (f blobFile) Stat() (vfs.FileInfo, error) { return f.info, nil }

// ReadAt implements vfs.File. Pebble reads either the footer, which begins with its checksum, or one block, which ends
// with it.
func (f blobFile) ReadAt(b []byte, position int64) (int, error) {
	if n, err := f.file.ReadAt(b, position); n < len(b) {
		return n, f.s.hideDamage(err)
	}
	data, sum := b[:len(b)-crc32.Size], b[len(b)-crc32.Size:]
	if position+int64(len(b)) == f.info.Size() {
		sum, data = b[:crc32.Size], b[crc32.Size:]
	}
	c, last := block.Checksummer{Type: block.ChecksumTypeCRC32c}, len(data)-1
	if c.Checksum(data[:last], data[last]) != binary.LittleEndian.Uint32(sum) {
		err := fmt.Errorf("%w: %s has a wrong checksum at byte %d", keyindex.ErrDamaged, f.name, position)
		return 0, f.s.hideDamage(err)
	}
	return len(b), nil
}
