package keystore

import (
	"errors"
	"maps"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"sync/atomic"

	"github.com/trunkline/trunkline/broker/internal/storage/storefs"
)

func isTable(name string) bool    { return strings.HasSuffix(name, ".sst") }
func isDataFile(name string) bool { return isTable(name) || strings.HasSuffix(name, ".blob") }

// dataFiles tracks the tables and blob files in a store's directory, and delays the removal of those that are pinned.
type dataFiles struct {
	fs  storefs.FS
	dir string

	tableBytes    atomic.Int64
	obsoleteBytes atomic.Int64 // of the files that only pins keep

	mu     sync.Mutex
	byName map[string]*dataFile // guarded by mu; nil after close
}

type dataFile struct {
	size     int64
	pins     int
	obsolete bool // Pebble has removed it
}

func (d *dataFiles) path(name string) string { return filepath.Join(d.dir, name) }

// add records a complete file.
func (d *dataFiles) add(name string, size int64) {
	d.mu.Lock()
	defer d.mu.Unlock()
	d.byName[name] = &dataFile{size: size}
	d.countTable(name, size)
}

func (d *dataFiles) countTable(name string, size int64) {
	if isTable(name) {
		d.tableBytes.Add(size)
	}
}

func (d *dataFiles) names() []string {
	d.mu.Lock()
	defer d.mu.Unlock()
	return slices.Collect(maps.Keys(d.byName))
}

// pin keeps a file until unpin, and returns its size. It reports false if there is no such file.
func (d *dataFiles) pin(name string) (int64, bool) {
	d.mu.Lock()
	defer d.mu.Unlock()
	f := d.byName[name]
	if f == nil {
		return 0, false
	}
	f.pins++
	return f.size, true
}

// unpin releases the files of a checkpoint.
func (d *dataFiles) unpin(m *manifest) (err error) {
	d.mu.Lock()
	defer d.mu.Unlock()
	for name := range m.data {
		if f := d.byName[name]; f != nil {
			f.pins--
			err = errors.Join(err, d.removeIfUnused(name, f))
		}
	}
	return err
}

func (d *dataFiles) remove(name string) error {
	d.mu.Lock()
	defer d.mu.Unlock()
	f := d.byName[name]
	if f == nil { // it was never completed
		return d.fs.Remove(d.path(name))
	}
	if !f.obsolete {
		f.obsolete = true
		d.obsoleteBytes.Add(f.size)
	}
	return d.removeIfUnused(name, f)
}

func (d *dataFiles) removeIfUnused(name string, f *dataFile) error {
	if !f.obsolete || f.pins > 0 {
		return nil
	}
	delete(d.byName, name)
	d.countTable(name, -f.size)
	d.obsoleteBytes.Add(-f.size)
	return d.fs.Remove(d.path(name))
}

// close keeps a late unpin from removing a file, because the directory may then belong to another store.
func (d *dataFiles) close() {
	d.mu.Lock()
	defer d.mu.Unlock()
	d.byName = nil
}
