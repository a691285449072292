package queue

import (
	"slices"
	"sync"

	"github.com/trunkline/trunkline/protocol"
	"github.com/trunkline/trunkline/protocol/batch"
)

const (
	// readBytes is what is read from the log at once, keptPages how many batches stay decoded: those that are being scanned are handed out
	// a moment later, to several workers.
	readBytes        = 128 << 10
	maxCachedBatches = 1024
	maxCachedBytes   = 1 << 20
)

// decodedBatch is one batch of the log, decoded. It never changes.
type decodedBatch struct {
	header  batch.Header
	raw     []byte
	records []batch.Record // nil if they cannot be read
}

// size is about what a page takes in memory.
func (p *decodedBatch) size() int { return batch.HeaderSize + int(p.header.Unpacked(p.raw)) }

// batchCache reads the partition's log batch by batch. It may be used from any goroutine.
type batchCache struct {
	p Partition

	mu      sync.Mutex
	batches []*decodedBatch // by offset
	bytes   int
}

// get returns the batch that has an offset, nil if the log ends before.
func (r *batchCache) get(o protocol.Offset) (*decodedBatch, error) {
	r.mu.Lock()
	defer r.mu.Unlock()
	if i := r.find(o); i < len(r.batches) && r.batches[i].header.BaseOffset <= o {
		return r.batches[i], nil
	}
	if _, next := r.p.Bounds(); o >= next {
		return nil, nil
	}
	raw, err := r.p.Read(o, readBytes, nil)
	if err != nil {
		return nil, err
	}
	var found *decodedBatch
	for size := 0; len(raw) > 0 && size < readBytes; { // compressed batches are larger than what was read
		var one []byte
		if one, raw, err = batch.Split(raw); err != nil {
			return nil, err
		}
		p := decodeBatch(one)
		if found == nil {
			found = p
		}
		size += p.size()
		r.insert(p)
	}
	r.evict(o)
	return found, nil
}

// find returns the first kept page that ends above o.
func (r *batchCache) find(o protocol.Offset) int {
	i, _ := slices.BinarySearchFunc(r.batches, o, func(p *decodedBatch, o protocol.Offset) int {
		if p.header.Next() > o {
			return 1
		}
		return -1
	})
	return i
}

// insert keeps a page, once.
func (r *batchCache) insert(p *decodedBatch) {
	i := r.find(p.header.BaseOffset)
	if i < len(r.batches) && r.batches[i].header.BaseOffset <= p.header.BaseOffset {
		return
	}
	r.batches = slices.Insert(r.batches, i, p)
	r.bytes += p.size()
}

// evict lets go of pages beyond the bounds: of the oldest ones, but not of the one that has an offset.
func (r *batchCache) evict(o protocol.Offset) {
	for len(r.batches) > 1 && (len(r.batches) > maxCachedBatches || r.bytes > maxCachedBytes) {
		if first := r.batches[0]; first.header.Next() <= o {
			r.bytes -= first.size()
			r.batches[0] = nil
			r.batches = r.batches[1:]
			continue
		}
		last := len(r.batches) - 1
		r.bytes -= r.batches[last].size()
		r.batches = slices.Delete(r.batches, last, last+1)
	}
}

// clear lets go of all pages: nothing waits.
func (r *batchCache) clear() {
	r.mu.Lock()
	r.batches, r.bytes = nil, 0
	r.mu.Unlock()
}

// decodeBatch reads a batch whose header is right.
func decodeBatch(raw []byte) *decodedBatch {
	p := &decodedBatch{raw: raw}
	p.header, _ = batch.ParseHeader(raw) // batch.Split has checked it
	it, err := batch.Records(raw, batch.ReadOptions{Checked: true})
	if err != nil {
		return p
	}
	records := make([]batch.Record, 0, p.header.Count)
	for r, ok := it.Next(); ok; r, ok = it.Next() {
		records = append(records, r)
	}
	if it.Err() == nil {
		p.records = records
	}
	return p
}
