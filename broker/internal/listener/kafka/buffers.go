package kafka

import (
	"math/bits"
	"sync"
)

// bodyBuffers holds the memory of Produce requests that have been copied, by the power of two of its capacity. A request
// therefore never holds more than twice what it is charged for.
var bodyBuffers [24]sync.Pool

// newBody returns size bytes with arbitrary contents.
func newBody(size int) []byte {
	class := bits.Len(uint(size - 1))
	if class >= len(bodyBuffers) {
		return make([]byte, size)
	}
	if b, ok := bodyBuffers[class].Get().(*[]byte); ok {
		return (*b)[:size]
	}
	return make([]byte, size, 1<<class)
}

// recycleBody takes back a result of newBody, to which nothing may refer any more.
func recycleBody(b []byte) {
	if class := bits.Len(uint(cap(b) - 1)); class < len(bodyBuffers) {
		bodyBuffers[class].Put(&b)
	}
}
