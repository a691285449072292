package consume

import (
	"bytes"
	"slices"
	"sort"
	"sync"

	"github.com/trunkline/trunkline/protocol"
	"github.com/trunkline/trunkline/protocol/batch"
)

const (
	// These estimate the memory of a decoded record, one of its headers, and a batch or run, without their contents.
	recordOverhead = 128
	headerOverhead = 48
	batchOverhead  = 128
	// A run ends with the batch that takes it past runBytes. It ends within a batch only if the records' overhead exceeds
	// maxRunOverhead, because a batch of tiny records takes dozens of times its size when it is decoded.
	runBytes       = 1 << 20
	maxRunOverhead = 8 << 20
)

// record is a decoded record of the log.
type record struct {
	batch.Record
	header *batch.Header
	offset protocol.Offset
}

// run holds the records of a range of offsets, apart from those of malformed batches. It is immutable.
type run struct {
	cache       *runCache
	first, next protocol.Offset
	records     []record
	size        int // estimated memory
}

// from returns the records from an offset on.
func (r *run) from(o protocol.Offset) []record {
	return r.records[sort.Search(len(r.records), func(i int) bool { return r.records[i].offset >= o }):]
}

// cachedRuns lists the runs of all partitions, oldest first. Apart from the newest one, they take at most
// Config.CacheBytes.
type cachedRuns struct {
	mu    sync.Mutex // also guards every runCache
	runs  []*run
	bytes int
}

// runCache reads and decodes a partition's log for its dispatcher and for the streams that catch up. It is safe for
// concurrent use, and a read waits only for another one at the same offset.
type runCache struct {
	m      *Manager
	p      Partition
	tp     protocol.TopicPartition
	warned sync.Once

	runs    []*run // by first offset; concurrent reads may have made them overlap
	loading map[protocol.Offset]*runLoad
}

// runLoad is a read in progress.
type runLoad struct {
	done chan struct{}
	run  *run
	err  error
}

// after returns the index of the first run that begins above o.
func (c *runCache) after(o protocol.Offset) int {
	return sort.Search(len(c.runs), func(i int) bool { return c.runs[i].first > o })
}

// get returns a run that contains an offset below the end of the log, and whether this call had to read it.
func (c *runCache) get(o protocol.Offset) (_ *run, loaded bool, _ error) {
	mu := &c.m.cached.mu
	mu.Lock()
	i, until := c.after(o), noEnd
	if i > 0 && o < c.runs[i-1].next {
		defer mu.Unlock()
		return c.runs[i-1], false, nil
	}
	if l := c.loading[o]; l != nil {
		mu.Unlock()
		<-l.done
		return l.run, false, l.err
	}
	if i < len(c.runs) {
		until = c.runs[i].first
	}
	l := &runLoad{done: make(chan struct{})}
	c.loading[o] = l
	mu.Unlock()

	l.run, l.err = c.load(o, until)
	close(l.done)
	mu.Lock()
	defer mu.Unlock()
	if delete(c.loading, o); l.err == nil {
		c.insert(l.run)
	}
	return l.run, true, l.err
}

// insert adds a run, and evicts the oldest ones of any partition.
func (c *runCache) insert(r *run) {
	all := &c.m.cached
	c.runs = slices.Insert(c.runs, c.after(r.first), r)
	all.runs, all.bytes = append(all.runs, r), all.bytes+r.size
	for all.bytes > c.m.cfg.CacheBytes && len(all.runs) > 1 {
		old := all.runs[0]
		all.runs, all.bytes = removeRun(all.runs, 0), all.bytes-old.size
		owner := old.cache
		if i := slices.Index(owner.runs, old); i >= 0 {
			owner.runs = removeRun(owner.runs, i)
		}
	}
}

// removeRun takes constant time for the first run, which is the usual case.
func removeRun(runs []*run, i int) []*run {
	if i > 0 {
		return slices.Delete(runs, i, i+1)
	}
	runs[0] = nil
	return runs[1:]
}

// clear frees the partition's runs.
func (c *runCache) clear() {
	all := &c.m.cached
	all.mu.Lock()
	defer all.mu.Unlock()
	if len(c.runs) == 0 {
		return
	}
	for _, r := range c.runs {
		all.bytes -= r.size
	}
	c.runs, all.runs = nil, slices.DeleteFunc(all.runs, func(r *run) bool { return r.cache == c })
}

// readBuffers holds the buffers that the log is read into. Runs do not point into them, so their size is known.
var readBuffers = sync.Pool{New: func() any { return new([]byte) }}

// load decodes the batches from the one that contains o, but none that begins at until or later.
func (c *runCache) load(o, until protocol.Offset) (*run, error) {
	buf := readBuffers.Get().(*[]byte)
	defer readBuffers.Put(buf)
	raw, err := c.p.Read(o, c.m.cfg.ChunkBytes, (*buf)[:0])
	if err != nil {
		return nil, err
	}
	if cap(raw) <= runBytes {
		*buf = raw
	}
	_, size, _, err := checkBatches(raw, o, until)
	if err != nil {
		return nil, err
	}
	r := &run{cache: c, first: o, next: o, size: batchOverhead}
	for raw = raw[:size]; len(raw) > 0 && r.size < runBytes; {
		var b []byte
		if b, raw, err = batch.Split(raw); err != nil {
			return nil, err
		}
		// The broker verified the checksum when the batch arrived, so a mismatch is damage, which must not be skipped.
		h, err := batch.Check(b, protocol.MaxBatchBytesLimit)
		switch {
		case err != nil:
			return nil, protocol.Errorf(protocol.CodeCorruptLog, "batch at offset %d of the log: %v", r.next, err)
		case h.Sparse && c.p.Compacted() && r.next < c.p.TailStart(): // it comes from the key index, whose contents change
			return nil, protocol.Errorf(protocol.CodeUnavailable, "offset %d has been compacted", r.next)
		}
		c.m.metrics.decoded.Inc()
		if err := r.decode(b, &h); err != nil {
			c.m.metrics.undecodable.Inc()
			c.warned.Do(func() {
				c.m.cfg.Log.Warn("a producer wrote a batch that cannot be decoded, so streams with key filters skip it",
					"partition", c.tp, "offset", h.BaseOffset, "producer", h.Producer, "err", err)
			})
		}
	}
	return r, nil
}

// decode extends the run by a batch. If the batch is malformed, the run covers its offsets but has none of its records.
func (r *run) decode(b []byte, h *batch.Header) error {
	from, kept := r.next, len(r.records)
	if h.Compression == batch.None {
		b = bytes.Clone(b)
	}
	r.next = h.Next()
	r.size += batchOverhead + int(min(h.Unpacked(b), protocol.MaxBatchBytesLimit))
	it, err := batch.Records(b, batch.ReadOptions{Checked: true})
	if err != nil {
		return err
	}
	r.first = min(r.first, h.BaseOffset) // other streams may need the records before the requested one
	overhead := 0
	for rec, ok := it.Next(); ok; rec, ok = it.Next() { // always to the end, so that all runs agree on what is malformed
		switch o := it.Offset(); {
		case overhead <= maxRunOverhead:
		case o <= from: // the requested record is in a later part of the batch
			r.records, r.first, overhead = nil, o, 0
		default:
			r.next = min(r.next, o)
			continue
		}
		r.records = append(r.records, record{rec, h, it.Offset()})
		overhead += recordOverhead + headerOverhead*len(rec.Headers)
	}
	if it.Err() != nil {
		r.records, r.next = slices.Clone(r.records[:kept]), h.Next()
		return it.Err()
	}
	r.size += overhead
	return nil
}
