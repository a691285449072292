package keystore

import (
	"bytes"
	"encoding/binary"
	"errors"
	"fmt"
	"hash/crc32"
	"io"
	"maps"
	"path"
	"path/filepath"
	"slices"
	"strconv"
	"strings"

	"github.com/cockroachdb/pebble/v2/vfs"

	"github.com/trunkline/trunkline/broker/internal/storage/storefs"
	"github.com/trunkline/trunkline/internal/engine/keyindex"
)

const (
	manifestPrefix   = "manifest."
	manifestMagic    = "TLK1"
	maxManifestBytes = 1 << 30
)

var castagnoli = crc32.MakeTable(crc32.Castagnoli)

// manifest is a checkpoint of a store. Its file has the following layout, with integers in big-endian order:
//
//	"TLK1" | u64 Raft index | u64 garbage
//	for each file: u8 length | name | u64 size | the contents, unless it is a data file
//	u32 CRC32C of everything before
type manifest struct {
	index    uint64
	garbage  int64             // see Store.garbage
	data     map[string]int64  // sizes of the data files
	metadata map[string][]byte // contents of Pebble's other files
}

func manifestName(index uint64) string { return manifestPrefix + strconv.FormatUint(index, 10) }

// Checkpoints returns the Raft indexes of the checkpoints in a directory, in no order.
func Checkpoints(fsys storefs.FS, dir string) (indexes []uint64, err error) {
	entries, err := fsys.ReadDir(dir)
	for _, e := range entries {
		if index, err := strconv.ParseUint(strings.TrimPrefix(e.Name(), manifestPrefix), 10, 64); err == nil {
			indexes = append(indexes, index)
		}
	}
	return indexes, err
}

func (m *manifest) encode() []byte {
	be := binary.BigEndian
	b := be.AppendUint64(be.AppendUint64([]byte(manifestMagic), m.index), uint64(m.garbage))
	add := func(name string, size int64) {
		b = be.AppendUint64(append(append(b, byte(len(name))), name...), uint64(size))
	}
	for _, name := range slices.Sorted(maps.Keys(m.data)) {
		add(name, m.data[name])
	}
	for _, name := range slices.Sorted(maps.Keys(m.metadata)) {
		add(name, int64(len(m.metadata[name])))
		b = append(b, m.metadata[name]...)
	}
	return be.AppendUint32(b, crc32.Checksum(b, castagnoli))
}

// readManifest reads a checkpoint, and checks that its data files are there.
func readManifest(fsys storefs.FS, dir string, index uint64) (*manifest, error) {
	b, err := storefs.ReadFile(fsys, filepath.Join(dir, manifestName(index)), maxManifestBytes)
	if err != nil {
		return nil, classify(err)
	}
	m := parseManifest(b)
	if m == nil || m.index != index {
		return nil, fmt.Errorf("%w: %s is invalid", keyindex.ErrDamaged, manifestName(index))
	}
	for name, size := range m.data {
		info, err := fsys.Stat(filepath.Join(dir, name))
		if err != nil {
			return nil, classify(err)
		}
		if info.Size() != size {
			return nil, fmt.Errorf("%w: %s has %d bytes instead of %d", keyindex.ErrDamaged, name, info.Size(), size)
		}
	}
	return m, nil
}

// parseManifest returns nil if b is invalid.
func parseManifest(b []byte) *manifest {
	be, end := binary.BigEndian, len(b)-4
	if end < 20 || !bytes.HasPrefix(b, []byte(manifestMagic)) || be.Uint32(b[end:]) != crc32.Checksum(b[:end], castagnoli) {
		return nil
	}
	m := &manifest{index: be.Uint64(b[4:]), garbage: int64(be.Uint64(b[12:])), data: map[string]int64{}, metadata: map[string][]byte{}}
	for b = b[20:end]; len(b) > 0; {
		n := 1 + int(b[0])
		if len(b) < n+8 {
			return nil
		}
		name, size := string(b[1:n]), be.Uint64(b[n:])
		switch b = b[n+8:]; {
		case isDataFile(name):
			m.data[name] = int64(size)
		case size > uint64(len(b)):
			return nil
		default:
			m.metadata[name], b = b[:size], b[size:]
		}
	}
	return m
}

// takeMetadata moves the files of Pebble's checkpoint into the manifest.
func (m *manifest) takeMetadata(mem *vfs.MemFS) error {
	names, err := mem.List(checkpointDir)
	if err != nil {
		return err
	}
	m.metadata = map[string][]byte{}
	for _, name := range names {
		if strings.HasSuffix(name, ".log") { // Pebble creates an empty write-ahead log whenever it opens
			continue
		}
		f, err := mem.Open(path.Join(checkpointDir, name))
		if err != nil {
			return err
		}
		m.metadata[name], err = io.ReadAll(f)
		if err = errors.Join(err, f.Close()); err != nil {
			return err
		}
	}
	return mem.RemoveAll(checkpointDir)
}

// restoreMetadata returns a file system with the files from which Pebble opens the checkpoint.
func (m *manifest) restoreMetadata() (*vfs.MemFS, error) {
	mem := vfs.NewMem()
	if err := mem.MkdirAll(databaseDir, 0o700); err != nil {
		return nil, err
	}
	for name, contents := range m.metadata {
		f, err := mem.Create(path.Join(databaseDir, name), vfs.WriteCategoryUnspecified)
		if err != nil {
			return nil, err
		}
		_, err = f.Write(bytes.Clone(contents)) // Write may change its argument
		if err = errors.Join(err, f.Close()); err != nil {
			return nil, err
		}
	}
	return mem, nil
}
