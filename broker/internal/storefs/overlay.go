package storefs

import (
	"errors"
	"io"
	"io/fs"
	"os"
	"sync"
)

// Overlay returns a file system that reads from base and keeps all writes in memory, so that recovery code can run on files that must not
// change. It only ever calls Open, ReadDir and Stat of base. ReadDir and Stat show base as it is, and a removed file can still be opened.
func Overlay(base FS) FS { return &overlay{base: base, written: map[string]*overlayData{}} }

type overlay struct {
	base FS

	mu      sync.Mutex              // also guards the fields of each overlayData
	written map[string]*overlayData // the files that were opened for writing, by their current name
}

// overlayData is one file: the first baseSize bytes of a file of the base, and the writes on top of them.
type overlayData struct {
	baseName       string
	baseSize, size int64
	writes         []overlayWrite // oldest first
}

type overlayWrite struct {
	off int64
	b   []byte
}

func (o *overlay) OpenFile(name string, flag int) (File, error) {
	o.mu.Lock()
	defer o.mu.Unlock()
	d := o.written[name]
	if d == nil {
		d = &overlayData{baseName: name}
		if info, err := o.base.Stat(name); err == nil {
			d.baseSize, d.size = info.Size(), info.Size()
		} else if flag&os.O_CREATE == 0 || !errors.Is(err, fs.ErrNotExist) {
			return nil, err
		}
	}
	if flag&os.O_TRUNC != 0 {
		*d = overlayData{}
	}
	if flag != os.O_RDONLY {
		o.written[name] = d
	}
	f := &overlayFile{mu: &o.mu, data: d}
	if d.baseSize > 0 {
		var err error
		if f.base, err = o.base.Open(d.baseName); err != nil {
			return nil, err
		}
	}
	return f, nil
}

func (o *overlay) Open(name string) (File, error) { return o.OpenFile(name, os.O_RDONLY) }

func (o *overlay) Create(name string) (File, error) {
	return o.OpenFile(name, os.O_RDWR|os.O_CREATE|os.O_TRUNC)
}

func (o *overlay) Link(oldName, newName string) error {
	f, err := o.OpenFile(oldName, os.O_RDWR)
	if err != nil {
		return err
	}
	o.mu.Lock()
	defer o.mu.Unlock()
	o.written[newName] = o.written[oldName]
	return f.Close()
}

func (o *overlay) Rename(oldName, newName string) error {
	return errors.Join(o.Link(oldName, newName), o.Remove(oldName))
}

func (o *overlay) Remove(name string) error {
	o.mu.Lock()
	defer o.mu.Unlock()
	delete(o.written, name)
	return nil
}

func (o *overlay) ReadDir(dir string) ([]fs.DirEntry, error) { return o.base.ReadDir(dir) }
func (o *overlay) Stat(name string) (fs.FileInfo, error)     { return o.base.Stat(name) }
func (*overlay) MkdirAll(string) error                       { return nil }
func (*overlay) RemoveAll(string) error                      { return nil }
func (*overlay) SyncDir(string) error                        { return nil }

type overlayFile struct {
	mu   *sync.Mutex
	data *overlayData
	base File // nil if no byte comes from the base
	pos  int64
}

func (f *overlayFile) ReadAt(b []byte, off int64) (int, error) {
	f.mu.Lock()
	defer f.mu.Unlock()
	within := func(size int64) []byte { return b[:min(max(size-off, 0), int64(len(b)))] }
	got := within(f.data.size)
	clear(got)
	if old := within(f.data.baseSize); len(old) > 0 {
		if n, err := f.base.ReadAt(old, off); n < len(old) {
			return n, err
		}
	}
	for _, w := range f.data.writes {
		if from := max(off, w.off); from < min(off+int64(len(got)), w.off+int64(len(w.b))) {
			copy(got[from-off:], w.b[from-w.off:])
		}
	}
	if len(got) < len(b) {
		return len(got), io.EOF
	}
	return len(got), nil
}

func (f *overlayFile) WriteAt(b []byte, off int64) (int, error) {
	f.mu.Lock()
	defer f.mu.Unlock()
	f.data.writes = append(f.data.writes, overlayWrite{off, append([]byte(nil), b...)})
	f.data.size = max(f.data.size, off+int64(len(b)))
	return len(b), nil
}

func (f *overlayFile) Write(b []byte) (int, error) {
	n, err := f.WriteAt(b, f.pos)
	f.pos += int64(n)
	return n, err
}

func (f *overlayFile) Truncate(size int64) error {
	f.mu.Lock()
	defer f.mu.Unlock()
	f.data.size, f.data.baseSize = size, min(size, f.data.baseSize)
	for i, w := range f.data.writes {
		f.data.writes[i].b = w.b[:min(max(size-w.off, 0), int64(len(w.b)))]
	}
	return nil
}

func (f *overlayFile) Reserve(size int64) error {
	f.mu.Lock()
	defer f.mu.Unlock()
	f.data.size = max(f.data.size, size)
	return nil
}

func (f *overlayFile) Size() (int64, error) {
	f.mu.Lock()
	defer f.mu.Unlock()
	return f.data.size, nil
}

func (f *overlayFile) Close() error {
	if f.base == nil {
		return nil
	}
	return f.base.Close()
}

func (*overlayFile) Sync() error                     { return nil }
func (*overlayFile) Datasync() error                 { return nil }
func (*overlayFile) StartWriteback(_, _ int64) error { return nil }
func (*overlayFile) DropCache(_, _ int64) error      { return nil }
