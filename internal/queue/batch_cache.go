package queue

import (
	"slices"
	"sync"
	"sync/atomic"

	"github.com/trunkline/trunkline/protocol"
	"github.com/trunkline/trunkline/protocol/batch"
	"github.com/trunkline/trunkline/protocol/wire"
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

// parcel is messages of one partition that were handed out by one lease to one worker, in the order of their offsets.
type parcel struct {
	q        *queue
	lease    protocol.Lease
	offsets  []protocol.Offset
	attempts []uint32
	confirm  bool        // a lease of its messages has lapsed, so their starts must be confirmed
	sent     atomic.Bool // set before stale or never, so it is final when the lease ends
	stale    int64       // when it is too late to send it, ms of the queue's own time: the worker must have half of the lease
}

// append passes the messages of a parcel to sink.
func (p *parcel) append(sink Sink, w *Worker) error {
	for first := 0; first < len(p.offsets); {
		from, err := p.q.pages.at(p.offsets[first])
		if err == nil && (from == nil || from.records == nil) {
			err = protocol.Errorf(protocol.CodeInternal, "offset %d is not in the log", p.offsets[first])
		}
		if err != nil {
			return err
		}
		end := first
		for end < len(p.offsets) && p.offsets[end] < from.header.Next() {
			end++
		}
		jobs := wire.Jobs{Partition: p.q.tp.Partition, Lease: p.lease, Offsets: p.offsets[first:end], Attempts: p.attempts[first:end]}
		jobs.Confirm = p.confirm && w.starts
		if jobs.Batch, err = from.pick(jobs.Offsets, w.builder); err != nil {
			return err
		}
		sink.Jobs(&jobs)
		first = end
	}
	return nil
}

// pick returns a batch of some records: the whole one as it is, or a new one.
func (p *page) pick(offsets []protocol.Offset, b *batch.Builder) ([]byte, error) {
	if len(offsets) == len(p.records) {
		return p.raw, nil
	}
	b.Reset()
	for _, o := range offsets {
		if err := b.Add(p.records[o-p.header.BaseOffset]); err != nil {
			return nil, err
		}
	}
	raw, err := b.Build(nil, 0, 0, 0)
	if err != nil {
		return nil, err
	}
	batch.Stamp(raw, offsets[0], p.header.Epoch, p.header.AppendTime)
	return raw, nil
}
