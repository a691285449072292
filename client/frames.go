package client

import (
	"math/bits"
	"sync"
)

// Frames of 4 KiB to 1 MiB use the memory of those that were answered: new memory has to be cleared, and keeps the collector busy.
const (
	minPooledClass = 12 // as powers of two
	maxPooledClass = 20
)

// framePools has at index i memory of 1<<i bytes.
var framePools [maxPooledClass + 1]sync.Pool

// frameClass returns the least power of two that holds size bytes, and whether such memory is used again.
func frameClass(size int) (int, bool) {
	class := bits.Len(uint(size - 1))
	return class, minPooledClass <= class && class <= maxPooledClass
}

// newFrame returns an empty slice with room for size bytes, and for less than twice as many.
func newFrame(size int) []byte {
	class, reused := frameClass(size)
	if !reused {
		return make([]byte, 0, size)
	}
	if f, ok := framePools[class].Get().(*[]byte); ok {
		return *f
	}
	return make([]byte, 0, 1<<class)
}

// freeFrame takes back a frame that nobody reads any more.
func freeFrame(f []byte) {
	if class, reused := frameClass(cap(f)); reused && cap(f) == 1<<class {
		framePools[class].Put(new(f[:0]))
	}
}

// shrinkFrame moves a frame that packing has made much smaller to less memory: it is kept until it is answered.
func shrinkFrame(f []byte) []byte {
	if len(f) > cap(f)/2 {
		return f
	}
	defer freeFrame(f)
	return append(newFrame(len(f)), f...)
}
