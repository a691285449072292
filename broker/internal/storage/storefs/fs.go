package storefs

import (
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"strings"

	"github.com/trunkline/trunkline/internal/failpoint"
	"github.com/trunkline/trunkline/internal/textfile"
)

// FS is the part of the file system that storage packages use. Names are slash-separated paths as package
// os takes them; errors satisfy errors.Is with fs.ErrNotExist and fs.ErrExist.
type FS interface {
	// OpenFile opens name with the flags of package os. A created file has mode 0640.
	OpenFile(name string, flag int) (File, error)
	// Open opens name for reading.
	Open(name string) (File, error)
	// Create opens name for reading and writing, empty, whether it existed or not.
	Create(name string) (File, error)
	MkdirAll(dir string) error
	// Remove deletes one file or empty directory.
	Remove(name string) error
	RemoveAll(name string) error
	// Rename replaces newName, when it exists, in one step.
	Rename(oldName, newName string) error
	// Link gives a file another name, in the same file system. Its bytes stay until the last name is removed.
	Link(oldName, newName string) error
	// ReadDir lists dir, sorted by name.
	ReadDir(dir string) ([]fs.DirEntry, error)
	Stat(name string) (fs.FileInfo, error)
	// SyncDir makes the names in dir durable.
	SyncDir(dir string) error

	// ReadAll returns all of a small file, such as a certificate. Unlike [ReadFile], it also reads a pipe.
	ReadAll(name string) ([]byte, error)
	// Replace is [WriteFileAtomic] for a file that needs its own mode, as secrets do, but the caller must sync the
	// directory; see [ReplaceFile].
	Replace(name string, data []byte, mode fs.FileMode) error
	// MkdirMode is MkdirAll for directories that need their own mode.
	MkdirMode(dir string, mode fs.FileMode) error
	// Lock creates name if necessary, and locks it until the result is closed or the process ends. If the file is locked
	// already, Lock either waits or returns ErrLocked.
	Lock(name string, wait bool) (io.Closer, error)
	// Space describes the volume that holds name.
	Space(name string) (Volume, error)
}

// ErrLocked is wrapped by the error of [FS.Lock] if the file was opened but could not be locked.
var ErrLocked = errors.New("cannot lock the file")

// File is an open file.
type File interface {
	io.Writer
	io.ReaderAt
	io.WriterAt
	io.Closer
	// Truncate sets the length; new bytes are zero.
	Truncate(size int64) error
	Size() (int64, error)
	// Sync makes bytes and length durable.
	Sync() error
	// Datasync makes the bytes durable, and the length if it is needed to read them back. Times and other
	// attributes may stay behind, which saves the file system's journal a write for bytes that overwrite others.
	Datasync() error
	// Reserve takes disk space for the first size bytes, so that writing them cannot find the disk full, and makes
	// the file that long if it is shorter; new bytes are zero. Where the file system cannot, only the length grows.
	Reserve(size int64) error
	// StartWriteback asks the kernel to begin to write n bytes from off on to the disk, without waiting for
	// them and without any promise. It keeps dirty pages few, so that a later Sync is short.
	StartWriteback(off, n int64) error
	// DropCache asks the kernel to forget what it holds of n bytes from off on and has written back, so that the next
	// read of them comes from the disk. If n is 0, the range extends to the end of the file. It promises nothing.
	DropCache(off, n int64) error
}

// Extent is a range of a file.
type Extent struct {
	Name           string
	Offset, Length int64
}

// ReadFile returns all of name, and an error when it is longer than limit bytes.
func ReadFile(fsys FS, name string, limit int64) ([]byte, error) {
	f, err := fsys.Open(name)
	if err != nil {
		return nil, err
	}
	defer f.Close()
	size, err := f.Size()
	if err != nil {
		return nil, err
	}
	if size > limit {
		return nil, fmt.Errorf("storefs: %s has %d bytes, at most %d are expected: %w", name, size, limit, errTooLong)
	}
	b := make([]byte, size)
	if n, err := f.ReadAt(b, 0); err != nil && (!errors.Is(err, io.EOF) || int64(n) < size) {
		return nil, err
	}
	return b, nil
}

// WriteFileAtomic makes name hold exactly data, durably: after a crash it holds the old bytes or the new ones. It
// writes name + ".tmp" first, which a crash may leave behind.
func WriteFileAtomic(fsys FS, name string, data []byte) error {
	temp := name + ".tmp"
	f, err := fsys.Create(temp)
	if err != nil {
		return err
	}
	_, err = f.Write(data)
	if err == nil {
		err = f.Sync()
	}
	if cerr := f.Close(); err == nil {
		err = cerr
	}
	if err == nil {
		err = fsys.Rename(temp, name)
	}
	if err != nil {
		_ = fsys.Remove(temp) // only tidiness: the next call truncates it
		return err
	}
	failpoint.Hit("afterRenameBeforeDirSync")
	return fsys.SyncDir(filepath.Dir(name))
}

// ReplaceFile is WriteFileAtomic for a file that needs its own mode. Only one caller may write the name at a time.
func ReplaceFile(fsys FS, name string, data []byte, mode fs.FileMode) error {
	if err := fsys.Replace(name, data, mode); err != nil {
		return err
	}
	return fsys.SyncDir(filepath.Dir(name))
}

// CreateDir is [FS.MkdirMode], and also makes the new names durable. Without that, a power cut could remove a new
// directory with all the files that were synced in it.
func CreateDir(fsys FS, dir string, mode fs.FileMode) error {
	var parents []string
	for d := filepath.Clean(dir); d != filepath.Dir(d); d = filepath.Dir(d) {
		if _, err := fsys.Stat(d); !errors.Is(err, fs.ErrNotExist) {
			break
		}
		parents = append(parents, filepath.Dir(d))
	}
	if err := fsys.MkdirMode(dir, mode); err != nil {
		return err
	}
	for _, parent := range parents {
		// A directory that may be written but not read cannot be synced.
		if err := fsys.SyncDir(parent); err != nil && !errors.Is(err, fs.ErrPermission) {
			return err
		}
	}
	return nil
}

// ReadText is [textfile.Read] on a file system.
func ReadText(fsys FS, name string) ([]byte, error) {
	text, err := fsys.ReadAll(name)
	return textfile.UTF8(text), err
}

// Glob returns the sorted paths below dir that match a valid pattern. Like [filepath.Glob], it ignores I/O errors.
func Glob(fsys FS, dir, pattern string) (paths []string) {
	first, rest, deeper := strings.Cut(pattern, "/")
	entries, _ := fsys.ReadDir(dir)
	for _, e := range entries {
		switch matches, _ := filepath.Match(first, e.Name()); {
		case matches && deeper:
			paths = append(paths, Glob(fsys, filepath.Join(dir, e.Name()), rest)...)
		case matches:
			paths = append(paths, filepath.Join(dir, e.Name()))
		}
	}
	return paths
}

// SameFile is [os.SameFile] for the results of any [FS.Stat].
func SameFile(a, b fs.FileInfo) bool { return os.SameFile(a, b) || a.Sys() == b.Sys() }

var errTooLong = errors.New("the file is damaged")

// IsDamage reports whether the file system says that what it has stored is damaged, or ReadFile that a file is too long.
func IsDamage(err error) bool {
	return errors.Is(err, errTooLong) || slices.ContainsFunc(damageErrors, func(damage error) bool { return errors.Is(err, damage) })
}
