package queue

import (
	"cmp"
	"slices"
	"sync"
	"sync/atomic"
	"unsafe"

	"github.com/trunkline/trunkline/protocol"
	"github.com/trunkline/trunkline/protocol/batch"
)

const (
	// readBytes is the size of a sequential read from the log. maxCachedBatches and maxCachedBytes bound the batches
	// that stay decoded, because a batch that was just scanned is delivered a moment later, to several workers.
	readBytes        = 128 << 10
	maxCachedBatches = 1024
	maxCachedBytes   = 1 << 20
)

// decodedBatch is one batch of the log with its records. It is immutable.
type decodedBatch struct {
	header  batch.Header
	raw     []byte
	records []batch.Record
	offsets []protocol.Offset // of the records, if the batch is sparse
	memory  int

	unreadable bool
}

// record returns the record at an offset of the batch, or nil if there is none. A sparse batch without records stands
// for an aborted one.
func (b *decodedBatch) record(o protocol.Offset) *batch.Record {
	n, found := int(o-b.header.BaseOffset), !b.unreadable
	if b.header.Sparse {
		n, found = slices.BinarySearch(b.offsets, o)
	}
	if !found {
		return nil
	}
	return &b.records[n]
}

// all yields the records with their offsets.
func (b *decodedBatch) all(yield func(protocol.Offset, *batch.Record) bool) {
	for n := range b.records {
		o := b.header.BaseOffset + protocol.Offset(n)
		if b.header.Sparse {
			o = b.offsets[n]
		}
		if !yield(o, &b.records[n]) {
			return
		}
	}
}

// size returns the size without compression, which measures the work of decoding.
func (b *decodedBatch) size() int { return batch.HeaderSize + int(b.header.Unpacked(b.raw)) }

// measure returns the memory that the batch keeps alive. A short record takes many times its size once it is decoded.
func (b *decodedBatch) measure() int {
	n := int(unsafe.Sizeof(*b)) + len(b.raw) + cap(b.records)*int(unsafe.Sizeof(batch.Record{})) + 8*cap(b.offsets)
	if b.size() > len(b.raw) {
		n += b.size()
	}
	for i := range b.records {
		headers := b.records[i].Headers
		n += cap(headers) * int(unsafe.Sizeof(batch.HeaderField{}))
		for _, h := range headers {
			n += len(h.Key)
		}
	}
	return n
}

// batchCache reads the partition's log and caches as many decoded batches as its reservation covers. It is safe for
// concurrent use.
type batchCache struct {
	p         Partition
	bytesRead atomic.Int64 // decoded
	records   recordCache

	mu       sync.Mutex
	shared   *sharedBatches
	reserved reservation
	batches  []*decodedBatch // by offset
	bytes    int
	latest   protocol.Offset // for which the log was last read
}

// get returns the batch that contains offset o, or nil if the log ends before it.
func (c *batchCache) get(o protocol.Offset) (*decodedBatch, error) {
	p, _, err := c.fetch(o)
	return p, err
}

// getRecords is like get for the first of some ascending offsets, but may return only a part of the batch.
func (c *batchCache) getRecords(offsets ...protocol.Offset) (*decodedBatch, error) {
	if p := c.records.get(offsets...); p != nil {
		return p, nil
	}
	return c.get(offsets[0])
}

// fetch is like get, and also reports whether it had to decode the batch.
func (c *batchCache) fetch(o protocol.Offset) (p *decodedBatch, decoded bool, err error) {
	c.mu.Lock()
	defer c.mu.Unlock()
	i := c.find(o)
	if i < len(c.batches) && c.batches[i].header.BaseOffset <= o {
		return c.batches[i], false, nil
	}
	start, next := c.p.Bounds()
	if o >= next {
		return nil, false, nil
	}
	if p = c.shared.get(o); p != nil && o >= start {
		c.insert(p)
	} else {
		most := 1 // one batch, because scheduled and held messages are scattered
		if i > 0 && c.batches[i-1].header.Next() == o {
			most = readBytes
		}
		p, err = c.read(o, most)
		decoded = err == nil
	}
	c.latest = o
	c.evict(maxCachedBytes, 1)
	if !c.reserved.cover(c.bytes) { // Until the next garbage collection, shared still has the batches.
		c.evict(c.reserved.held, 0)
	}
	return p, decoded, err
}

// read caches the batches from an offset on, and returns the first.
func (c *batchCache) read(o protocol.Offset, most int) (first *decodedBatch, _ error) {
	raw, err := c.p.Read(o, most, nil)
	if err != nil {
		return nil, err
	}
	for size := 0; len(raw) > 0 && size < readBytes; { // compressed batches are larger than what was read
		var one []byte
		if one, raw, err = batch.Split(raw); err != nil {
			return nil, err
		}
		p := c.shared.decode(one)
		first = cmp.Or(first, p)
		size += p.size()
		c.bytesRead.Add(int64(p.size()))
		c.insert(p)
	}
	return first, nil
}

// find returns the index of the first cached batch that ends above o.
func (c *batchCache) find(o protocol.Offset) int {
	i, _ := slices.BinarySearchFunc(c.batches, o, func(p *decodedBatch, o protocol.Offset) int {
		if p.header.Next() > o {
			return 1
		}
		return -1
	})
	return i
}

// insert caches a batch unless it is cached already.
func (c *batchCache) insert(p *decodedBatch) {
	i := c.find(p.header.BaseOffset)
	if i < len(c.batches) && c.batches[i].header.BaseOffset <= p.header.BaseOffset {
		return
	}
	c.batches = slices.Insert(c.batches, i, p)
	c.bytes += p.memory
}

// evict drops batches until the cache is within its bounds or has only keep of them, oldest first. The one that was read
// last goes last.
func (c *batchCache) evict(maxBytes, keep int) {
	for len(c.batches) > keep && (len(c.batches) > maxCachedBatches || c.bytes > maxBytes) {
		if first := c.batches[0]; first.header.Next() <= c.latest {
			c.bytes -= first.memory
			c.batches[0] = nil
			c.batches = c.batches[1:]
			continue
		}
		last := len(c.batches) - 1
		c.bytes -= c.batches[last].memory
		c.batches = slices.Delete(c.batches, last, last+1)
	}
}

// use empties the cache, and sets whom it charges and with whom it shares.
func (c *batchCache) use(r reservation, shared *sharedBatches) {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.reserved.resize(0)
	c.batches, c.bytes, c.reserved, c.shared = nil, 0, r, shared
}

// resizeReservation returns to the pool what the cache does not use.
func (c *batchCache) resizeReservation() {
	if c.mu.TryLock() { // the event loop must not wait for a worker's read
		defer c.mu.Unlock()
		c.reserved.resize(c.bytes)
	}
}

// clear drops the decoded batches.
func (c *batchCache) clear() {
	c.mu.Lock()
	c.batches, c.bytes = nil, 0
	c.mu.Unlock()
}

// batchReader keeps the batch that it read last. Two goroutines that read distant offsets evict each other's batches
// from a full cache, so one that reads record by record would otherwise decode a whole batch for each.
type batchReader struct {
	cache *batchCache
	last  *decodedBatch
}

// get is like [batchCache.getRecords].
func (r *batchReader) get(o protocol.Offset) (_ *decodedBatch, err error) {
	if r.last == nil || o < r.last.header.BaseOffset || o >= r.last.header.Next() {
		r.last, err = r.cache.getRecords(o)
	}
	return r.last, err
}

// decodeBatch decodes a batch whose header is valid.
func decodeBatch(raw []byte) *decodedBatch {
	p := &decodedBatch{raw: raw}
	defer func() { p.memory = p.measure() }()
	p.header, _ = batch.ParseHeader(raw) // batch.Split has checked it
	it, err := batch.Records(raw, batch.ReadOptions{Checked: true})
	p.unreadable = err != nil
	if p.unreadable {
		return p
	}
	if !p.header.Sparse {
		p.records = make([]batch.Record, 0, p.header.Count)
	}
	for r, ok := it.Next(); ok; r, ok = it.Next() {
		p.records = append(p.records, r)
		if p.header.Sparse {
			p.offsets = append(p.offsets, it.Offset())
		}
	}
	p.unreadable = it.Err() != nil
	if p.unreadable {
		p.records, p.offsets = nil, nil
	}
	return p
}
