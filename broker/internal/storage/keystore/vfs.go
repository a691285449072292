package keystore

import (
	"io/fs"
	"path"

	"github.com/cockroachdb/pebble/v2/vfs"

	"github.com/trunkline/trunkline/broker/internal/storage/storefs"
)

// The directories that Pebble sees.
const (
	databaseDir   = "db"
	checkpointDir = "checkpoint"
)

// flushCategory is how Pebble labels the files of a flush. They are not throttled, because Checkpoint waits for them.
const flushCategory vfs.DiskWriteCategory = "pebble-memtable-flush"

// fileSystem is what Pebble works on. Data files are in the store's directory, and all others are in memory.
type fileSystem struct {
	*vfs.MemFS
	s      *Store
	opened map[string][]byte // the metadata with which the database was opened
	linked map[string]int64  // sizes of the data files of the checkpoint in progress
}

// Create implements vfs.FS.
func (v *fileSystem) Create(name string, category vfs.DiskWriteCategory) (vfs.File, error) {
	if !isDataFile(name) {
		return v.MemFS.Create(name, category)
	}
	if err := v.s.Err(); err != nil {
		<-v.s.closing // Pebble repeats a failed flush without a pause
		return nil, err
	}
	name = path.Base(name)
	f, err := v.s.files.fs.Create(v.s.files.path(name))
	if err != nil {
		return nil, v.s.fail(&writeError{err})
	}
	return &file{File: f, s: v.s, name: name, created: true, throttled: category != flushCategory}, nil
}

// Open implements vfs.FS.
func (v *fileSystem) Open(name string, opts ...vfs.OpenOption) (vfs.File, error) {
	if !isDataFile(name) {
		return v.MemFS.Open(name, opts...)
	}
	name = path.Base(name)
	if !isTable(name) {
		return v.s.openBlob(name)
	}
	f, err := v.s.openFile(name)
	if err != nil {
		return nil, err
	}
	return f, nil
}

func (s *Store) openFile(name string) (*file, error) {
	f, err := s.files.fs.Open(s.files.path(name))
	if err != nil {
		return nil, err
	}
	return &file{File: f, s: s, name: name}, nil
}

// Link implements vfs.FS. Pebble links only the data files of a checkpoint, which are pinned instead.
func (v *fileSystem) Link(oldName, _ string) error {
	name := path.Base(oldName)
	size, ok := v.s.files.pin(name)
	if !ok {
		return &fs.PathError{Op: "link", Path: v.s.files.path(name), Err: fs.ErrNotExist}
	}
	v.linked[name] = size
	return nil
}

// Remove implements vfs.FS.
func (v *fileSystem) Remove(name string) error {
	if !isDataFile(name) {
		return v.MemFS.Remove(name)
	}
	return v.s.files.remove(path.Base(name))
}

// List implements vfs.FS.
func (v *fileSystem) List(dir string) ([]string, error) {
	names, err := v.MemFS.List(dir)
	if dir == databaseDir {
		names = append(names, v.s.files.names()...)
	}
	return names, err
}

// Stat implements vfs.FS.
func (v *fileSystem) Stat(name string) (vfs.FileInfo, error) {
	if !isDataFile(name) {
		return v.MemFS.Stat(name)
	}
	return v.s.files.stat(path.Base(name))
}

func (d *dataFiles) stat(name string) (vfs.FileInfo, error) {
	info, err := d.fs.Stat(d.path(name))
	if err != nil {
		return nil, err
	}
	return fileInfo{info}, nil
}

type fileInfo struct{ fs.FileInfo }

// DeviceID implements vfs.FileInfo.
func (fileInfo) DeviceID() vfs.DeviceID { return vfs.DeviceID{} }

// file is an open data file.
type file struct {
	storefs.File
	s                  *Store
	name               string
	created, throttled bool
	position           int64
	unpaid             int // bytes written since the throttle was last asked
}

// Read implements vfs.File.
func (f *file) Read(b []byte) (int, error) {
	n, err := f.ReadAt(b, f.position)
	f.position += int64(n)
	return n, err
}

// change runs an operation of a file that is being written, unless the store has failed. It makes an error final for the
// store, and hides it from Pebble, which panics if it cannot finish a blob file. Nothing reads the incomplete file for an
// answer, and no checkpoint names it.
func (f *file) change(operation func() error) error {
	if f.s.Err() == nil {
		if err := operation(); err != nil {
			_ = f.s.fail(&writeError{err})
		}
	}
	return nil
}

// Write implements vfs.File.
func (f *file) Write(b []byte) (int, error) {
	if f.throttled && !f.s.hasUrgentCompactions() {
		for f.unpaid += len(b); f.unpaid >= throttlePiece; f.unpaid -= throttlePiece {
			_ = f.s.shared.throttle.WaitN(f.s.ctx, throttlePiece) // it fails only if the store has
		}
	}
	f.position += int64(len(b))
	return len(b), f.change(func() error {
		_, err := f.File.Write(b)
		return err
	})
}

// Sync implements vfs.File.
func (f *file) Sync() error { return f.change(f.File.Sync) }

// SyncData implements vfs.File.
func (f *file) SyncData() error { return f.change(f.Datasync) }

// SyncTo implements vfs.File.
func (*file) SyncTo(int64) (fullSync bool, err error) { return false, nil }

// Close implements vfs.File.
func (f *file) Close() error {
	err := f.File.Close()
	if !f.created {
		return err
	}
	f.s.files.add(f.name, f.position)
	return f.change(func() error { return err })
}

// Stat implements vfs.File.
func (f *file) Stat() (vfs.FileInfo, error) { return f.s.files.stat(f.name) }

// Preallocate implements vfs.File.
func (*file) Preallocate(_, _ int64) error { return nil }

// Prefetch implements vfs.File.
func (*file) Prefetch(_, _ int64) error { return nil }

// Fd implements vfs.File.
func (*file) Fd() uintptr { return vfs.InvalidFd }
