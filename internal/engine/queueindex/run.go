package queueindex

import (
	"cmp"
	"encoding/binary"
	"fmt"
	"hash/crc32"
	"math/rand/v2"
	"slices"

	"github.com/trunkline/trunkline/protocol"
)

// A run consists of blocks of sorted entries, and optionally a trailer. Each of them is a list of little-endian 64-bit
// words followed by a CRC32C. The CRC also covers the run's random ID and the position, so that no other file can pass
// for it after a crash.
const (
	runEntries   = 32 << 10
	blockEntries = 256
	entryBytes   = 16
	blockBytes   = blockEntries*entryBytes + crc32.Size
)

var castagnoli = crc32.MakeTable(crc32.Castagnoli)

// entry is a timer or a key entry. Fields here and in run are exported for the manifest's encoding.
type entry struct {
	Key   uint64 // a time in Unix ms, or the hash of a key
	Value uint64 // twice the offset, plus 1 if the message expires at that time
}

func (e entry) offset() protocol.Offset { return protocol.Offset(e.Value >> 1) }

func (e entry) expiry() bool { return e.Value&1 != 0 }

func compareEntries(a, b entry) int {
	if a.Key != b.Key {
		return cmp.Compare(a.Key, b.Key)
	}
	return cmp.Compare(a.Value, b.Value)
}

// run describes one file of entries.
type run struct {
	ID          uint64
	Entries     int
	First, Last protocol.Offset // the lowest and the highest offset of its entries

	// Fired is how many timers of the run have fired, and NextTime is the time of the next one.
	Fired    int
	NextTime uint64

	block   []entry  // the rest of the block of the next timer, if it has been read
	trailer []uint64 // of a run of keys, if it has been read
}

func (x *Index) runName(r *run) string { return fmt.Sprintf("%s.%016x", x.name, r.ID) }

func (r *run) checksum(position int, b []byte) uint32 {
	return crc32.Update(uint32(r.ID)^uint32(position), castagnoli, b)
}

func (r *run) blocks() int { return (r.Entries + blockEntries - 1) / blockEntries }

// writeRun writes entries, which must be sorted, and a trailer unless that is empty.
func (x *Index) writeRun(entries []entry, trailer []uint64) (*run, error) {
	le := binary.LittleEndian
	r := &run{ID: rand.Uint64(), Entries: len(entries), First: entries[0].offset(), NextTime: entries[0].Key}
	b := make([]byte, 0, r.blocks()*blockBytes+8*len(trailer)+crc32.Size)
	for block := range slices.Chunk(entries, blockEntries) {
		start := len(b)
		for _, e := range block {
			b = le.AppendUint64(le.AppendUint64(b, e.Key), e.Value)
			r.First, r.Last = min(r.First, e.offset()), max(r.Last, e.offset())
		}
		b = le.AppendUint32(b, r.checksum(start, b[start:]))
	}
	if start := len(b); len(trailer) > 0 {
		for _, word := range trailer {
			b = le.AppendUint64(b, word)
		}
		b = le.AppendUint32(b, r.checksum(start, b[start:]))
	}
	if err := x.files.WriteFile(x.runName(r), b); err != nil {
		_ = x.files.Remove(x.runName(r)) // the file may not exist
		return nil, err
	}
	return r, nil
}

// readWords reads and verifies a block or a trailer.
func (x *Index) readWords(r *run, position, count int) ([]uint64, error) {
	b := make([]byte, 8*count+crc32.Size)
	if err := x.files.ReadAt(x.runName(r), b, int64(position)); err != nil {
		return nil, err
	}
	if binary.LittleEndian.Uint32(b[8*count:]) != r.checksum(position, b[:8*count]) {
		return nil, fmt.Errorf("%s is damaged at byte %d", x.runName(r), position)
	}
	words := make([]uint64, count)
	for i := range words {
		words[i] = binary.LittleEndian.Uint64(b[8*i:])
	}
	return words, nil
}

// readBlock returns the entries of block n.
func (x *Index) readBlock(r *run, n int) ([]entry, error) {
	words, err := x.readWords(r, n*blockBytes, 2*min(blockEntries, r.Entries-n*blockEntries))
	entries := make([]entry, len(words)/2)
	for i := range entries {
		entries[i] = entry{words[2*i], words[2*i+1]}
	}
	return entries, err
}
