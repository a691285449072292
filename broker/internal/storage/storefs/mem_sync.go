package storefs

import (
	"bytes"
	"slices"
)

const pageSize = 4096

// page returns the bytes of a page that b has.
func page(b []byte, i int) []byte {
	return b[min(i*pageSize, len(b)):min((i+1)*pageSize, len(b))]
}

// dirty notes that the pages of [low, high), at least that of low, are to be written by the next sync.
func (n *node) dirty(low, high int) {
	for i := low / pageSize; i <= max(low, high-1)/pageSize; i++ {
		delete(n.clean, i)
	}
}

// sync makes the length and the dirty pages durable.
func (n *node) sync() {
	synced := slices.Clone(n.data)
	for i := range n.clean {
		to := page(synced, i)
		clear(to[copy(to, page(n.synced, i)):])
	}
	n.synced = synced
}

// failSync makes all dirty pages clean, without writing them.
func (n *node) failSync() {
	if n.clean == nil {
		n.clean = map[int]struct{}{}
	}
	for i := range (len(n.data) + pageSize - 1) / pageSize {
		if !bytes.Equal(page(n.data, i), page(n.synced, i)) {
			n.clean[i] = struct{}{}
		}
	}
}
