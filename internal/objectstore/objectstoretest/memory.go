// Package objectstoretest provides object stores for tests.
package objectstoretest

import (
	"bytes"
	"context"
	"slices"
	"strings"
	"sync"

	"github.com/trunkline/trunkline/internal/objectstore"
)

// Memory is an [objectstore.Store] that works in simulated time. The zero value is empty.
type Memory struct {
	mu      sync.Mutex
	objects map[string][]byte
}

// Put implements [objectstore.Store].
func (m *Memory) Put(_ context.Context, name string, data []byte) error {
	return m.write(name, data, true)
}

// Create implements [objectstore.Store].
func (m *Memory) Create(_ context.Context, name string, data []byte) error {
	return m.write(name, data, false)
}

func (m *Memory) write(name string, data []byte, replace bool) error {
	m.mu.Lock()
	defer m.mu.Unlock()
	if _, exists := m.objects[name]; exists && !replace {
		return objectstore.ErrExists
	}
	if m.objects == nil {
		m.objects = map[string][]byte{}
	}
	m.objects[name] = bytes.Clone(data)
	return nil
}

// Get implements [objectstore.Store].
func (m *Memory) Get(_ context.Context, name string, offset, length int64) ([]byte, error) {
	m.mu.Lock()
	defer m.mu.Unlock()
	data, ok := m.objects[name]
	if !ok {
		return nil, objectstore.ErrNotFound
	}
	if size := int64(len(data)); length > 0 {
		data = data[min(offset, size):min(offset+length, size)]
	}
	return bytes.Clone(data), nil
}

// List implements [objectstore.Store].
func (m *Memory) List(_ context.Context, dir, after string, limit int) ([]string, error) {
	names := slices.DeleteFunc(m.Names(dir), func(name string) bool { return name <= after })
	return names[:min(limit, len(names))], nil
}

// Delete implements [objectstore.Store].
func (m *Memory) Delete(_ context.Context, name string) error {
	m.mu.Lock()
	defer m.mu.Unlock()
	delete(m.objects, name)
	return nil
}

// Names returns the sorted names that begin with prefix.
func (m *Memory) Names(prefix string) (names []string) {
	m.mu.Lock()
	defer m.mu.Unlock()
	for name := range m.objects {
		if strings.HasPrefix(name, prefix) {
			names = append(names, name)
		}
	}
	slices.Sort(names)
	return names
}
