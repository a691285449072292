package keystore

import (
	"bytes"

	"github.com/trunkline/trunkline/internal/engine/keyindex"
)

const (
	// rowCacheShare is the part of Options.CacheBytes that the row caches of all stores may use.
	rowCacheShare = 16
	// cachedRowBytes estimates what a row costs in a map, beside its key and value.
	cachedRowBytes = 80
)

// rowCache holds the k rows that Pebble has got lately. Every write first reads the row that it replaces, and looking
// that up in Pebble would be about 40% of the cost of applying it. Store.tableLock guards the cache.
type rowCache struct {
	shared *Shared
	rows   map[string][]byte
	bytes  int64 // never falls before clear, because a map does not shrink
}

// cachedReader is the writer's reader of Pebble.
type cachedReader struct{ reader }

// Get implements keyindex.Reader.
func (r cachedReader) Get(key []byte) ([]byte, error) {
	if value, cached := r.s.recent.rows[string(key)]; cached {
		return bytes.Clone(value), nil
	}
	return r.reader.Get(key)
}

// update records the new value of a row, which is nil if the row is deleted and must not change.
func (c *rowCache) update(key string, value []byte) {
	if !keyindex.IsKeyRow([]byte(key)) {
		return
	}
	if value == nil {
		delete(c.rows, key)
		return
	}
	growth := int64(len(key) + len(value) + cachedRowBytes)
	if old, cached := c.rows[key]; cached {
		growth = max(0, int64(len(value)-len(old)))
	}
	if c.bytes += growth; c.shared.rowCaches.Add(growth) > c.shared.rowCacheLimit() {
		c.clear()
		return
	}
	if c.rows == nil {
		c.rows = map[string][]byte{}
	}
	c.rows[key] = value
}

func (c *rowCache) clear() {
	c.shared.rowCaches.Add(-c.bytes)
	c.rows, c.bytes = nil, 0
}

func (s *Shared) rowCacheLimit() int64 { return s.opts.CacheBytes / rowCacheShare }
