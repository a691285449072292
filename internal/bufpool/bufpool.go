// Package bufpool reuses the memory of batches. New memory has to be cleared, and keeps the garbage collector busy.
//
// All functions are safe for concurrent use. The collector frees the buffers that stay unused.
package bufpool

import (
	"math/bits"
	"sync"
)

// Buffers of more than 1<<minBits and up to 1<<maxBits bytes are reused. Each doubling has 1<<stepBits sizes, so that a
// buffer is at most an eighth larger than a memory budget assumes.
const (
	minBits, maxBits = 11, 21
	stepBits         = 3
)

var pools [maxBits - minBits][1 << stepBits]sync.Pool

// poolFor returns the pool for n bytes and the capacity of its buffers, or nil if that size is not reused.
func poolFor(n int) (*sync.Pool, int) {
	if n <= 1<<minBits || n > 1<<maxBits {
		return nil, n
	}
	power := bits.Len(uint(n-1)) - 1
	steps := (n - 1) >> (power - stepBits)
	return &pools[power-minBits][steps-1<<stepBits], (steps + 1) << (power - stepBits)
}

// Get returns n bytes with arbitrary contents, which the caller must overwrite.
func Get(n int) []byte {
	pool, capacity := poolFor(n)
	if pool != nil {
		if b, ok := pool.Get().(*[]byte); ok {
			return (*b)[:n]
		}
	}
	return make([]byte, n, capacity)
}

// Put takes back a buffer to which nothing refers any more.
func Put(b []byte) {
	if pool, capacity := poolFor(cap(b)); pool != nil && cap(b) == capacity {
		pool.Put(new(b))
	}
}
