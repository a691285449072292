package raftnode

import (
	"errors"
	"io"
	"io/fs"
	"math"
	"os"
	"path/filepath"
	"strings"

	"github.com/lni/vfs"

	"github.com/trunkline/trunkline/broker/internal/storage/storefs"
	"github.com/trunkline/trunkline/internal/xslices"
)

// adaptedFS implements Dragonboat's vfs.FS on a file system other than the operating system's. A storefs.FS has no
// symbolic links, so the adapter itself resolves the one that pinHostname needs.
type adaptedFS struct {
	fs           storefs.FS
	link, target string
}

func (a adaptedFS) resolve(name string) string {
	name = filepath.Clean(name)
	if rest, ok := strings.CutPrefix(name+"/", a.link+"/"); ok {
		return filepath.Join(a.target, rest)
	}
	return name
}

func (a adaptedFS) open(name string, flag int) (vfs.File, error) {
	name = a.resolve(name)
	f, err := a.fs.OpenFile(name, flag)
	if err != nil {
		return nil, err
	}
	return adaptedFile{File: f, ReadSeeker: io.NewSectionReader(f, 0, math.MaxInt64), fs: a.fs, name: name}, nil
}

func (a adaptedFS) Create(name string) (vfs.File, error) {
	return a.open(name, os.O_RDWR|os.O_CREATE|os.O_TRUNC)
}

func (a adaptedFS) Open(name string, _ ...vfs.OpenOption) (vfs.File, error) {
	return a.open(name, os.O_RDONLY)
}

func (a adaptedFS) OpenForAppend(name string) (vfs.File, error) {
	return a.open(name, os.O_RDWR|os.O_APPEND)
}

func (a adaptedFS) List(dir string) ([]string, error) {
	entries, err := a.fs.ReadDir(a.resolve(dir))
	return xslices.Map(entries, fs.DirEntry.Name), err
}

func (a adaptedFS) GetDiskUsage(path string) (vfs.DiskUsage, error) {
	v, err := a.fs.Space(a.resolve(path))
	return vfs.DiskUsage{AvailBytes: v.Free, TotalBytes: v.Total, UsedBytes: v.Total - v.Free}, err
}

// ReuseForWrite is called only by Dragonboat's own log storage, which the journal replaces.
func (adaptedFS) ReuseForWrite(_, _ string) (vfs.File, error) { return nil, errors.ErrUnsupported }

func (a adaptedFS) OpenDir(name string) (vfs.File, error)    { return a.Open(name) }
func (a adaptedFS) Link(from, to string) error               { return a.fs.Link(a.resolve(from), a.resolve(to)) }
func (a adaptedFS) Rename(from, to string) error             { return a.fs.Rename(a.resolve(from), a.resolve(to)) }
func (a adaptedFS) Remove(name string) error                 { return a.fs.Remove(a.resolve(name)) }
func (a adaptedFS) RemoveAll(name string) error              { return a.fs.RemoveAll(a.resolve(name)) }
func (a adaptedFS) MkdirAll(dir string, _ fs.FileMode) error { return a.fs.MkdirAll(a.resolve(dir)) }
func (a adaptedFS) Lock(name string) (io.Closer, error)      { return a.fs.Lock(a.resolve(name), false) }
func (a adaptedFS) Stat(name string) (fs.FileInfo, error)    { return a.fs.Stat(a.resolve(name)) }
func (adaptedFS) PathBase(path string) string                { return filepath.Base(path) }
func (adaptedFS) PathDir(path string) string                 { return filepath.Dir(path) }
func (adaptedFS) PathJoin(elem ...string) string             { return filepath.Join(elem...) }

// adaptedFile is an open file or directory. Reads and writes have separate positions; Dragonboat never mixes them.
type adaptedFile struct {
	storefs.File
	io.ReadSeeker
	fs   storefs.FS
	name string
}

// Read reports the end of the file only when it returns no bytes, as os.File does.
func (f adaptedFile) Read(b []byte) (int, error) {
	n, err := f.ReadSeeker.Read(b)
	if n > 0 && errors.Is(err, io.EOF) {
		err = nil
	}
	return n, err
}

func (f adaptedFile) Stat() (fs.FileInfo, error) { return f.fs.Stat(f.name) }

func (f adaptedFile) Sync() error {
	if info, err := f.Stat(); err == nil && info.IsDir() {
		return f.fs.SyncDir(f.name)
	}
	return f.File.Sync()
}
