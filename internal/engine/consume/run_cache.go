package consume

import (
	"slices"
	"sort"
	"sync"

	"github.com/trunkline/trunkline/internal/engine/keyscan"
	"github.com/trunkline/trunkline/protocol"
)

// maxPooledBytes is the largest read buffer that is kept.
const maxPooledBytes = 1 << 20

// run is a cached part of a partition's log. It is immutable.
type run struct {
	keyscan.Run
	cache *runCache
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
	return sort.Search(len(c.runs), func(i int) bool { return c.runs[i].First > o })
}

// has reports whether an offset is cached.
func (c *runCache) has(o protocol.Offset) bool {
	c.m.cached.mu.Lock()
	defer c.m.cached.mu.Unlock()
	i := c.after(o)
	return i > 0 && o < c.runs[i-1].Next
}

// get returns a run that contains an offset below the end of the log, and whether this call had to read it.
func (c *runCache) get(o protocol.Offset, maxBytes int) (_ *run, loaded bool, _ error) {
	mu := &c.m.cached.mu
	mu.Lock()
	i, until := c.after(o), noEnd
	if i > 0 && o < c.runs[i-1].Next {
		defer mu.Unlock()
		return c.runs[i-1], false, nil
	}
	if l := c.loading[o]; l != nil {
		mu.Unlock()
		<-l.done
		return l.run, false, l.err
	}
	if i < len(c.runs) {
		until = c.runs[i].First
	}
	l := &runLoad{done: make(chan struct{})}
	c.loading[o] = l
	mu.Unlock()

	l.run, l.err = c.load(o, until, maxBytes)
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
	c.runs = slices.Insert(c.runs, c.after(r.First), r)
	all.runs, all.bytes = append(all.runs, r), all.bytes+r.Size
	for all.bytes > c.m.cfg.CacheBytes && len(all.runs) > 1 {
		old := all.runs[0]
		all.runs, all.bytes = removeRun(all.runs, 0), all.bytes-old.Size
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
		all.bytes -= r.Size
	}
	c.runs, all.runs = nil, slices.DeleteFunc(all.runs, func(r *run) bool { return r.cache == c })
}

// readBuffers holds the buffers that the log is read into. Runs do not point into them, so their size is known.
var readBuffers = sync.Pool{New: func() any { return new([]byte) }}

// load decodes the batches from the one that contains o, but none that begins at until or later.
func (c *runCache) load(o, until protocol.Offset, maxBytes int) (*run, error) {
	buf := readBuffers.Get().(*[]byte)
	defer readBuffers.Put(buf)
	raw, err := c.p.Read(o, maxBytes, (*buf)[:0])
	if err != nil {
		return nil, err
	}
	if cap(raw) <= maxPooledBytes {
		*buf = raw
	}
	_, size, _, err := checkBatches(raw, o, until)
	if err != nil {
		return nil, err
	}
	if c.p.Compacted() && o < c.p.TailStart() { // the batches may come from the key index, whose contents change
		return nil, protocol.Errorf(protocol.CodeUnavailable, "offset %d has been compacted", o)
	}
	r := &run{cache: c}
	if err := r.Decode(raw[:size], o); err != nil {
		return nil, err
	}
	c.m.metrics.decoded.Add(float64(r.Batches))
	for _, err := range r.Malformed {
		c.m.metrics.undecodable.Inc()
		c.warned.Do(func() {
			c.m.cfg.Log.Warn("a producer wrote a batch that cannot be decoded, so streams with key filters skip it", "partition", c.tp, "err", err)
		})
	}
	return r, nil
}
