package queueindex

import (
	"errors"
	"io"
	"io/fs"
	"maps"
	"slices"
	"strings"
	"sync"
)

// Files is the directory that holds the indexes of one replica. It is safe for concurrent use.
type Files interface {
	// WriteFile creates or replaces a file. After a crash, the file may have any content.
	WriteFile(name string, data []byte) error
	ReadFile(name string) ([]byte, error)
	// ReadAt fills p from a position of a file.
	ReadAt(name string, p []byte, position int64) error
	Remove(name string) error
	List() ([]string, error)
}

// Prune deletes the files of all indexes whose names keep does not report.
func Prune(files Files, keep func(name string) bool) error {
	return removeFiles(files, func(file string) bool {
		name, _, _ := strings.Cut(file, ".")
		return !keep(name)
	})
}

func removeFiles(files Files, selected func(file string) bool) error {
	all, err := files.List()
	for _, file := range all {
		if selected(file) {
			err = errors.Join(err, files.Remove(file))
		}
	}
	return err
}

// MemFiles keeps files in memory, for brokers without a disk. The zero value is empty.
type MemFiles struct {
	mu    sync.Mutex
	files map[string][]byte
}

// WriteFile implements Files.
func (m *MemFiles) WriteFile(name string, data []byte) error {
	m.mu.Lock()
	defer m.mu.Unlock()
	if m.files == nil {
		m.files = map[string][]byte{}
	}
	m.files[name] = slices.Clone(data)
	return nil
}

// ReadFile implements Files. The caller must not change the result.
func (m *MemFiles) ReadFile(name string) ([]byte, error) {
	m.mu.Lock()
	defer m.mu.Unlock()
	data, ok := m.files[name]
	if !ok {
		return nil, fs.ErrNotExist
	}
	return data, nil
}

// ReadAt implements Files.
func (m *MemFiles) ReadAt(name string, p []byte, position int64) error {
	data, err := m.ReadFile(name)
	if err == nil && copy(p, data[min(position, int64(len(data))):]) < len(p) {
		err = io.ErrUnexpectedEOF
	}
	return err
}

// Remove implements Files.
func (m *MemFiles) Remove(name string) error {
	m.mu.Lock()
	defer m.mu.Unlock()
	delete(m.files, name)
	return nil
}

// List implements Files.
func (m *MemFiles) List() ([]string, error) {
	m.mu.Lock()
	defer m.mu.Unlock()
	return slices.Sorted(maps.Keys(m.files)), nil
}
