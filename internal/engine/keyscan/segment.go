package keyscan

import (
	"encoding/binary"
	"errors"
	"hash/crc32"
	"math"
	"slices"
	"sort"
	"sync"
	"sync/atomic"

	"github.com/trunkline/trunkline/protocol"
)

const (
	postingBytes = 8
	maxPostings  = 1 << 20
	// maxSpan bounds the offsets of a segment, because a posting has 32 bits for its distance from the first.
	maxSpan = math.MaxUint32
	// A file is read in blocks of at least blockPostings, of which it has at most maxBlocks.
	blockPostings = 512
	maxBlocks     = 256
)

var (
	castagnoli = crc32.MakeTable(crc32.Castagnoli)
	errDamaged = errors.New("a block has the wrong checksum")
)

// postings are ascending 64-bit numbers, each with a hash in its upper half and a distance in its lower half.
type postings []byte

func (p postings) len() int { return len(p) / postingBytes }

func (p postings) at(i int) uint64 { return binary.LittleEndian.Uint64(p[i*postingBytes:]) }

func (p postings) append(v uint64) postings { return binary.LittleEndian.AppendUint64(p, v) }

// mergePostings adds shift to the distances of b.
func mergePostings(a, b postings, shift uint64) postings {
	merged := make(postings, 0, len(a)+len(b))
	for len(b) > 0 {
		if v := b.at(0) + shift; len(a) == 0 || v < a.at(0) {
			merged, b = merged.append(v), b[postingBytes:]
		} else {
			merged, a = merged.append(a.at(0)), a[postingBytes:]
		}
	}
	return append(merged, a...)
}

// segment has the postings of the offsets from first up to next.
type segment struct {
	first, next protocol.Offset
	count       int
	memory      postings // if it has no file
	file        string
	lasts       []uint64 // the last posting of each block
	checksums   []uint32
	unreadable  atomic.Bool
}

func newSegment(first, next protocol.Offset, p postings) *segment {
	s := &segment{first: first, next: next, count: p.len(), memory: p}
	for block := range slices.Chunk(p, s.blockBytes()) {
		s.lasts, s.checksums = append(s.lasts, block.at(block.len()-1)), append(s.checksums, crc32.Checksum(block, castagnoli))
	}
	return s
}

func (s *segment) blockBytes() int {
	return max(blockPostings, (s.count+maxBlocks-1)/maxBlocks) * postingBytes
}

// read returns the blocks from one up to another. It uses buf if that is large enough.
func (s *segment) read(files Files, from, to int, buf []byte) (postings, error) {
	size := s.blockBytes()
	start, end := from*size, min(to*size, s.count*postingBytes)
	if s.file == "" {
		return s.memory[start:end], nil
	}
	buf = slices.Grow(buf[:0], end-start)[:end-start]
	err := files.ReadAt(s.file, buf, int64(start))
	for block := range slices.Chunk(buf, size) {
		if err == nil && crc32.Checksum(block, castagnoli) != s.checksums[from] {
			err = errDamaged
		}
		from++
	}
	if err != nil {
		s.unreadable.Store(true)
	}
	return buf, err
}

type blockBuffer [maxPostings / maxBlocks * postingBytes]byte

var blockBuffers = sync.Pool{New: func() any { return new(blockBuffer) }}

// search adds the offsets with one of the ascending hashes to a plan, from an offset of the segment up to plan.Next.
func (s *segment) search(files Files, hashes []uint32, from protocol.Offset, plan *Plan, limit int) (err error) {
	buf := blockBuffers.Get().(*blockBuffer)
	defer blockBuffers.Put(buf)
	var block postings
	loaded := -1
nextHash:
	for _, hash := range hashes {
		lowest := uint64(hash)<<32 | uint64(from-s.first)
		for b, _ := slices.BinarySearch(s.lasts, lowest); b < len(s.lasts); b++ {
			if b != loaded {
				if block, err = s.read(files, b, b+1, buf[:]); err != nil {
					return err
				}
				loaded, plan.ReadBytes = b, plan.ReadBytes+len(block)
			}
			for i := sort.Search(block.len(), func(i int) bool { return block.at(i) >= lowest }); i < block.len(); i++ {
				offset := s.first + protocol.Offset(uint32(block.at(i)))
				if uint32(block.at(i)>>32) != hash || offset >= plan.Next {
					continue nextHash
				}
				if plan.Offsets = append(plan.Offsets, offset); len(plan.Offsets) > 2*limit {
					plan.truncate(limit)
				}
			}
		}
	}
	return nil
}
