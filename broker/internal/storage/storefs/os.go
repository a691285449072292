package storefs

import (
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"syscall"
)

// Modes of what OS creates: readable by the owner's group, nobody else; records are private.
const (
	fileMode fs.FileMode = 0o640
	dirMode  fs.FileMode = 0o750
)

type osFS struct{}

func (osFS) OpenFile(name string, flag int) (File, error) {
	f, err := os.OpenFile(name, flag, fileMode)
	if err != nil {
		return nil, err
	}
	return osFile{f}, nil
}

func (o osFS) Open(name string) (File, error) { return o.OpenFile(name, os.O_RDONLY) }

func (o osFS) Create(name string) (File, error) {
	return o.OpenFile(name, os.O_RDWR|os.O_CREATE|os.O_TRUNC)
}

func (osFS) MkdirAll(dir string) error                 { return os.MkdirAll(dir, dirMode) }
func (osFS) Remove(name string) error                  { return os.Remove(name) }
func (osFS) RemoveAll(name string) error               { return os.RemoveAll(name) }
func (osFS) Rename(oldName, newName string) error      { return os.Rename(oldName, newName) }
func (osFS) Link(oldName, newName string) error        { return os.Link(oldName, newName) }
func (osFS) ReadDir(dir string) ([]fs.DirEntry, error) { return os.ReadDir(dir) }
func (osFS) Stat(name string) (fs.FileInfo, error)     { return os.Stat(name) }

func (osFS) SyncDir(dir string) error {
	d, err := os.Open(dir)
	if err != nil {
		return err
	}
	err = d.Sync()
	if cerr := d.Close(); err == nil {
		err = cerr
	}
	return err
}

type osFile struct{ *os.File }

func (f osFile) Size() (int64, error) {
	st, err := f.Stat()
	if err != nil {
		return 0, err
	}
	return st.Size(), nil
}

func (f osFile) Datasync() error          { return datasync(f.File) }
func (f osFile) Reserve(size int64) error { return reserve(f.File, size) }

func (f osFile) StartWriteback(off, n int64) error { return startWriteback(f.File, off, n) }
func (f osFile) DropCache(off, n int64) error      { return dropCache(f.File, off, n) }

// BriefDatasync is f.Datasync for a caller that expects a short wait, and no other work meanwhile. The goroutine keeps its
// processor, which saves waking another thread. If the wait is long after all, the runtime takes the processor away.
func BriefDatasync(f File) error {
	if plain, ok := f.(osFile); ok {
		return briefDatasync(plain.File)
	}
	return f.Datasync()
}

// lengthen makes f at least size bytes long.
func lengthen(f *os.File, size int64) error {
	st, err := f.Stat()
	if err != nil || (st.Size() >= size && size >= 0) {
		return err
	}
	return f.Truncate(size)
}

func (osFS) Replace(path string, data []byte, mode fs.FileMode) error {
	tmp := path + ".tmp"
	f, err := os.OpenFile(tmp, os.O_CREATE|os.O_TRUNC|os.O_WRONLY, mode)
	if err != nil {
		return err
	}
	_, err = f.Write(data)
	if err := errors.Join(err, f.Sync(), f.Close()); err != nil {
		return err
	}
	return os.Rename(tmp, path)
}

func (osFS) ReadAll(name string) ([]byte, error)          { return os.ReadFile(name) }
func (osFS) MkdirMode(dir string, mode fs.FileMode) error { return os.MkdirAll(dir, mode) }

func (osFS) Lock(name string, wait bool) (io.Closer, error) {
	f, err := os.OpenFile(name, os.O_CREATE|os.O_RDWR, 0o600)
	if err != nil {
		return nil, err
	}
	how := syscall.LOCK_EX
	if !wait {
		how |= syscall.LOCK_NB
	}
	for {
		err := syscall.Flock(int(f.Fd()), how)
		if err == nil {
			return f, nil
		}
		if !errors.Is(err, syscall.EINTR) {
			return nil, errors.Join(fmt.Errorf("%w %s: %w", ErrLocked, name, err), f.Close())
		}
	}
}
