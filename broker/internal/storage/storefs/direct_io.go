package storefs

import "sync"

// BlockBytes is the alignment of [WriteDirect].
const BlockBytes = 4096

// directBuffer is aligned, because Go begins a large object at a page boundary.
type directBuffer [1 << 20]byte

var directBuffers = sync.Pool{New: func() any { return new(directBuffer) }}

// WriteDirect writes pieces one behind the other from a block boundary on, and fills the last block with zeros. Where the
// file system allows it, the bytes bypass the page cache. They still need a sync.
func WriteDirect(f File, pieces [][]byte, off int64) error {
	buffer := directBuffers.Get().(*directBuffer)
	defer directBuffers.Put(buffer)
	write, filled := f.WriteAt, 0
	if plain, ok := f.(osFile); ok {
		write = plain.writeDirect
	}
	for _, piece := range pieces {
		for len(piece) > 0 {
			if filled == len(buffer) {
				if _, err := write(buffer[:], off); err != nil {
					return err
				}
				off, filled = off+int64(filled), 0
			}
			n := copy(buffer[filled:], piece)
			piece, filled = piece[n:], filled+n
		}
	}
	end := (filled + BlockBytes - 1) &^ (BlockBytes - 1)
	clear(buffer[filled:end])
	_, err := write(buffer[:end], off)
	return err
}
