package queue

import (
	"slices"
	"sort"
	"sync"
	"weak"

	"github.com/trunkline/trunkline/protocol"
	"github.com/trunkline/trunkline/protocol/batch"
)

// maxSharedBatches bounds the entries of a sharedBatches.
const maxSharedBatches = 4 * maxCachedBatches

// sharedBatches lets the queues of a replica find the batches that another one has decoded. It keeps no batch alive, so
// only the queues' caches, which are charged, hold memory. It is safe for concurrent use, and a nil one shares nothing.
type sharedBatches struct {
	mu      sync.Mutex
	entries []sharedBatch // by offset, without overlaps
}

type sharedBatch struct {
	from, to protocol.Offset
	batch    weak.Pointer[decodedBatch]
}

// find returns the index of the first entry that ends above o; mu is held.
func (s *sharedBatches) find(o protocol.Offset) int {
	return sort.Search(len(s.entries), func(i int) bool { return s.entries[i].to > o })
}

// get returns the batch that contains an offset, or nil.
func (s *sharedBatches) get(o protocol.Offset) *decodedBatch {
	if s == nil {
		return nil
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	if i := s.find(o); i < len(s.entries) && s.entries[i].from <= o {
		return s.entries[i].batch.Value()
	}
	return nil
}

// decode is decodeBatch, unless another queue has read the same batch meanwhile.
func (s *sharedBatches) decode(raw []byte) *decodedBatch {
	if s == nil {
		return decodeBatch(raw)
	}
	h, _ := batch.ParseHeader(raw) // batch.Split has checked it
	s.mu.Lock()
	defer s.mu.Unlock()
	first := s.find(h.BaseOffset)
	end := first
	for ; end < len(s.entries) && s.entries[end].from < h.Next(); end++ {
		if p := s.entries[end].batch.Value(); p != nil && p.header == h {
			return p
		}
	}
	p := decodeBatch(raw)
	s.entries = slices.Replace(s.entries, first, end, sharedBatch{h.BaseOffset, h.Next(), weak.Make(p)})
	if len(s.entries) > maxSharedBatches {
		s.entries = s.entries[1:]
	}
	return p
}

// prune drops the entries of the batches that have been collected.
func (s *sharedBatches) prune() {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.entries = slices.DeleteFunc(s.entries, func(e sharedBatch) bool { return e.batch.Value() == nil })
	if len(s.entries) == 0 {
		s.entries = nil
	}
}
