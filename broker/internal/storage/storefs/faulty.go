package storefs

import (
	"io"
	"io/fs"
)

// Op names an operation for a fault hook.
type Op string

// The operations. OpenFile, Open and Create are all OpOpen.
const (
	OpOpen      Op = "open"
	OpMkdir     Op = "mkdir"
	OpRemove    Op = "remove"
	OpRename    Op = "rename"
	OpLink      Op = "link"
	OpReadDir   Op = "readdir"
	OpStat      Op = "stat"
	OpSyncDir   Op = "syncdir"
	OpRead      Op = "read"
	OpWrite     Op = "write"
	OpTruncate  Op = "truncate"
	OpSync      Op = "sync"
	OpDatasync  Op = "datasync"
	OpReserve   Op = "reserve"
	OpWriteback Op = "writeback"
	OpClose     Op = "close"
	OpReadAll   Op = "readall"
	OpReplace   Op = "replace"
	OpLock      Op = "lock"
	OpSpace     Op = "space"
)

// Faulty is base with faults for tests: hook is asked before each operation and its error, when not nil, is the
// operation's result. A failed write has written the first half of its bytes; a failed sync of a file in Mem has made
// nothing durable, nor does a later one, of what was not written again; everything else that fails did nothing, except close,
// which closes. The hook may be called by several goroutines at once, and may block to model
// a stalled disk.
func Faulty(base FS, hook func(op Op, name string) error) FS {
	return &faultyFS{base: base, hook: hook}
}

type faultyFS struct {
	base FS
	hook func(Op, string) error
}

func (f *faultyFS) open(name string, open func() (File, error)) (File, error) {
	if err := f.hook(OpOpen, name); err != nil {
		return nil, err
	}
	file, err := open()
	if err != nil {
		return nil, err
	}
	return &faultyFile{File: file, name: name, hook: f.hook}, nil
}

func (f *faultyFS) OpenFile(name string, flag int) (File, error) {
	return f.open(name, func() (File, error) { return f.base.OpenFile(name, flag) })
}

func (f *faultyFS) Open(name string) (File, error) {
	return f.open(name, func() (File, error) { return f.base.Open(name) })
}

func (f *faultyFS) Create(name string) (File, error) {
	return f.open(name, func() (File, error) { return f.base.Create(name) })
}

func (f *faultyFS) MkdirAll(dir string) error {
	if err := f.hook(OpMkdir, dir); err != nil {
		return err
	}
	return f.base.MkdirAll(dir)
}

func (f *faultyFS) Remove(name string) error {
	if err := f.hook(OpRemove, name); err != nil {
		return err
	}
	return f.base.Remove(name)
}

func (f *faultyFS) RemoveAll(name string) error {
	if err := f.hook(OpRemove, name); err != nil {
		return err
	}
	return f.base.RemoveAll(name)
}

func (f *faultyFS) Rename(oldName, newName string) error {
	if err := f.hook(OpRename, newName); err != nil {
		return err
	}
	return f.base.Rename(oldName, newName)
}

func (f *faultyFS) Link(oldName, newName string) error {
	if err := f.hook(OpLink, newName); err != nil {
		return err
	}
	return f.base.Link(oldName, newName)
}

func (f *faultyFS) ReadDir(dir string) ([]fs.DirEntry, error) {
	if err := f.hook(OpReadDir, dir); err != nil {
		return nil, err
	}
	return f.base.ReadDir(dir)
}

func (f *faultyFS) Stat(name string) (fs.FileInfo, error) {
	if err := f.hook(OpStat, name); err != nil {
		return nil, err
	}
	return f.base.Stat(name)
}

func (f *faultyFS) SyncDir(dir string) error {
	if err := f.hook(OpSyncDir, dir); err != nil {
		return err
	}
	return f.base.SyncDir(dir)
}

func (f *faultyFS) ReadAll(name string) ([]byte, error) {
	if err := f.hook(OpReadAll, name); err != nil {
		return nil, err
	}
	return f.base.ReadAll(name)
}

func (f *faultyFS) Replace(name string, data []byte, mode fs.FileMode) error {
	if err := f.hook(OpReplace, name); err != nil {
		return err
	}
	return f.base.Replace(name, data, mode)
}

func (f *faultyFS) MkdirMode(name string, mode fs.FileMode) error {
	if err := f.hook(OpMkdir, name); err != nil {
		return err
	}
	return f.base.MkdirMode(name, mode)
}

func (f *faultyFS) Lock(name string, wait bool) (io.Closer, error) {
	if err := f.hook(OpLock, name); err != nil {
		return nil, err
	}
	return f.base.Lock(name, wait)
}

func (f *faultyFS) Space(name string) (Volume, error) {
	if err := f.hook(OpSpace, name); err != nil {
		return Volume{}, err
	}
	return f.base.Space(name)
}

type faultyFile struct {
	File
	name string
	hook func(Op, string) error
}

func (f *faultyFile) ReadAt(b []byte, off int64) (int, error) {
	if err := f.hook(OpRead, f.name); err != nil {
		return 0, err
	}
	return f.File.ReadAt(b, off)
}

func (f *faultyFile) Write(b []byte) (int, error) {
	if err := f.hook(OpWrite, f.name); err != nil {
		n, _ := f.File.Write(b[:len(b)/2])
		return n, err
	}
	return f.File.Write(b)
}

func (f *faultyFile) WriteAt(b []byte, off int64) (int, error) {
	if err := f.hook(OpWrite, f.name); err != nil {
		n, _ := f.File.WriteAt(b[:len(b)/2], off)
		return n, err
	}
	return f.File.WriteAt(b, off)
}

func (f *faultyFile) Truncate(size int64) error {
	if err := f.hook(OpTruncate, f.name); err != nil {
		return err
	}
	return f.File.Truncate(size)
}

func (f *faultyFile) Sync() error {
	if err := f.hook(OpSync, f.name); err != nil {
		f.failSync()
		return err
	}
	return f.File.Sync()
}

func (f *faultyFile) Datasync() error {
	if err := f.hook(OpDatasync, f.name); err != nil {
		f.failSync()
		return err
	}
	return f.File.Datasync()
}

// failSync tells the file below, if it knows what that means.
func (f *faultyFile) failSync() {
	if base, ok := f.File.(interface{ failSync() }); ok {
		base.failSync()
	}
}

func (f *faultyFile) Reserve(size int64) error {
	if err := f.hook(OpReserve, f.name); err != nil {
		return err
	}
	return f.File.Reserve(size)
}

func (f *faultyFile) StartWriteback(off, n int64) error {
	if err := f.hook(OpWriteback, f.name); err != nil {
		return err
	}
	return f.File.StartWriteback(off, n)
}

func (f *faultyFile) Close() error {
	err := f.File.Close()
	if herr := f.hook(OpClose, f.name); herr != nil {
		return herr
	}
	return err
}
