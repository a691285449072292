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
	n.touch(low, high)
	for i := low / pageSize; i <= max(low, high-1)/pageSize; i++ {
		delete(n.clean, i)
	}
}

// touch widens the range that the next sync examines.
func (n *node) touch(low, high int) {
	if n.high == 0 {
		n.low = low
	}
	n.low, n.high = min(n.low, low), max(n.high, high, low+1)
}

// sync makes the length and the dirty pages durable.
func (n *node) sync() {
	kept := n.synced[:min(len(n.synced), len(n.data))]
	if n.shared {
		kept, n.shared = slices.Clone(kept), false
	}
	n.synced = append(kept, make([]byte, len(n.data)-len(kept))...)
	for i := n.low / pageSize; i*pageSize < n.high; i++ {
		if _, clean := n.clean[i]; !clean {
			copy(page(n.synced, i), page(n.data, i))
		}
	}
	n.low, n.high = 0, 0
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
