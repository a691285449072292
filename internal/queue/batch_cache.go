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
	readBytes = 128 << 10
	keptPages = 1024
	keptBytes = 1 << 20
)

// page is one batch of the log, decoded. It never changes.
type page struct {
	header  batch.Header
	raw     []byte
	records []batch.Record // nil if they cannot be read
}

// size is about what a page takes in memory.
func (p *page) size() int { return batch.HeaderSize + int(p.header.Unpacked(p.raw)) }

// pages reads the partition's log batch by batch. It may be used from any goroutine.
type pages struct {
	p Partition

	mu    sync.Mutex
	kept  []*page // by offset
	bytes int
}

// at returns the batch that has an offset, nil if the log ends before.
func (r *pages) at(o protocol.Offset) (*page, error) {
	r.mu.Lock()
	defer r.mu.Unlock()
	if i := r.find(o); i < len(r.kept) && r.kept[i].header.BaseOffset <= o {
		return r.kept[i], nil
	}
	if _, next := r.p.Bounds(); o >= next {
		return nil, nil
	}
	raw, err := r.p.Read(o, readBytes, nil)
	if err != nil {
		return nil, err
	}
	var found *page
	for size := 0; len(raw) > 0 && size < readBytes; { // compressed batches are larger than what was read
		var one []byte
		if one, raw, err = batch.Split(raw); err != nil {
			return nil, err
		}
		p := decode(one)
		if found == nil {
			found = p
		}
		size += p.size()
		r.keep(p)
	}
	r.trim(o)
	return found, nil
}

// find returns the first kept page that ends above o.
func (r *pages) find(o protocol.Offset) int {
	i, _ := slices.BinarySearchFunc(r.kept, o, func(p *page, o protocol.Offset) int {
		if p.header.Next() > o {
			return 1
		}
		return -1
	})
	return i
}

// keep keeps a page, once.
func (r *pages) keep(p *page) {
	i := r.find(p.header.BaseOffset)
	if i < len(r.kept) && r.kept[i].header.BaseOffset <= p.header.BaseOffset {
		return
	}
	r.kept = slices.Insert(r.kept, i, p)
	r.bytes += p.size()
}

// trim lets go of pages beyond the bounds: of the oldest ones, but not of the one that has an offset.
func (r *pages) trim(o protocol.Offset) {
	for len(r.kept) > 1 && (len(r.kept) > keptPages || r.bytes > keptBytes) {
		if first := r.kept[0]; first.header.Next() <= o {
			r.bytes -= first.size()
			r.kept[0] = nil
			r.kept = r.kept[1:]
			continue
		}
		last := len(r.kept) - 1
		r.bytes -= r.kept[last].size()
		r.kept = slices.Delete(r.kept, last, last+1)
	}
}

// forget lets go of all pages: nothing waits.
func (r *pages) forget() {
	r.mu.Lock()
	r.kept, r.bytes = nil, 0
	r.mu.Unlock()
}

// decode reads a batch whose header is right.
func decode(raw []byte) *page {
	p := &page{raw: raw}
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
