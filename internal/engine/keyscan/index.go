package keyscan

import (
	"cmp"
	"log/slog"
	"slices"
	"sort"
	"strconv"
	"sync"
	"sync/atomic"
	"time"

	"github.com/trunkline/trunkline/protocol"
)

const (
	maxTables   = 16
	maxSegments = 8192
	// minIdle is how long a table must have been unused before another shape may take its place.
	minIdle = 10 * time.Minute
	// failurePause is how long nothing is built after a file has failed.
	failurePause = time.Minute
	// A new segment absorbs the neighbours that are at most mergeRatio times its size.
	mergeRatio = 4
)

// Files is a directory that belongs to one index, and is empty at first.
type Files interface {
	WriteFile(name string, data []byte) error
	ReadAt(name string, p []byte, position int64) error
	Remove(name string) error
}

// Index is the filter index of one replica; see the package comment. It is safe for concurrent use.
type Index struct {
	files       Files
	log         *slog.Logger
	pausedUntil atomic.Pointer[time.Time]

	// writer is held for every change. It is a channel, because a read of the log may wait for a repair by another broker.
	writer  chan struct{}
	written int // counts the files

	mu     sync.RWMutex // guards the tables against those who do not hold writer; read-locked during a search
	tables map[tableID]*table
}

type tableID struct {
	shape
	keys bool // the table covers the key index, and not the log
}

type table struct {
	segments []*segment   // ascending, and without overlaps
	usedAt   atomic.Int64 // Unix seconds
	wasted   atomic.Int64 // counts the offsets that lookups have found without a record
}

// NewIndex returns an empty index. If files is nil, it keeps everything in memory, which suits only tests.
func NewIndex(files Files, log *slog.Logger) *Index {
	return &Index{files: files, log: log, writer: make(chan struct{}, 1)}
}

// after returns the position of the first segment that ends above an offset.
func (t *table) after(o protocol.Offset) int {
	return sort.Search(len(t.segments), func(i int) bool { return t.segments[i].next > o })
}

// find returns the readable segment that covers an offset, or nil. The table may be nil.
func (t *table) find(o protocol.Offset) *segment {
	if t == nil {
		return nil
	}
	if i := t.after(o); i < len(t.segments) && t.segments[i].first <= o && !t.segments[i].unreadable.Load() {
		return t.segments[i]
	}
	return nil
}

func (x *Index) fail(err error) {
	if !x.paused() {
		x.pausedUntil.Store(new(time.Now().Add(failurePause)))
		x.log.Warn("cannot use a file of the filter index, so filtered readers may be slower", "err", err)
	}
}

func (x *Index) paused() bool {
	until := x.pausedUntil.Load()
	return until != nil && time.Now().Before(*until)
}

// Trim frees what covers only offsets below the start of the partition, or below the tail of its log. It does nothing
// while the index is being extended, so that it never waits for the log.
func (x *Index) Trim(start, tail protocol.Offset) {
	select {
	case x.writer <- struct{}{}:
		x.trim(start, tail)
		<-x.writer
	default:
	}
}

// The callers of the remaining methods hold x.writer.

func (x *Index) trim(start, tail protocol.Offset) {
	for id, t := range x.tables {
		if id.keys {
			x.replace(t, 0, t.after(start))
		} else {
			x.replace(t, 0, t.after(tail))
		}
	}
}

// replace exchanges the segments from position i up to j for others, and deletes their files.
func (x *Index) replace(t *table, i, j int, with ...*segment) {
	if i == j && len(with) == 0 {
		return
	}
	old := slices.Clone(t.segments[i:j])
	x.mu.Lock()
	t.segments = slices.Replace(t.segments, i, j, with...)
	x.mu.Unlock()
	for _, s := range old {
		if s.file != "" {
			_ = x.files.Remove(s.file) // the next start of the replica deletes the whole directory
		}
	}
}

// table returns a table, which it creates if necessary. It returns nil if there is no room for it.
func (x *Index) table(id tableID) *table {
	if x.tables[id] == nil {
		if len(x.tables) == maxTables && !x.evict() {
			return nil
		}
		x.mu.Lock()
		if x.tables == nil {
			x.tables = map[tableID]*table{}
		}
		x.tables[id] = &table{}
		x.mu.Unlock()
	}
	x.tables[id].usedAt.Store(time.Now().Unix())
	return x.tables[id]
}

// evict drops the least recently used table, and reports false if even that one is in use.
func (x *Index) evict() bool {
	var oldest *table
	var oldestID tableID
	for id, t := range x.tables {
		if oldest == nil || t.usedAt.Load() < oldest.usedAt.Load() {
			oldest, oldestID = t, id
		}
	}
	if time.Since(time.Unix(oldest.usedAt.Load(), 0)) < minIdle {
		return false
	}
	x.replace(oldest, 0, len(oldest.segments))
	x.mu.Lock()
	defer x.mu.Unlock()
	delete(x.tables, oldestID)
	return true
}

// merging bounds the memory of all merges in the process.
var merging sync.Mutex

// insert adds the postings of a range that the table does not cover yet, and merges them with their neighbours.
func (x *Index) insert(t *table, first, next protocol.Offset, p postings) error {
	i := t.after(first)
	j, count, low, high := i, p.len(), first, next
	absorbs := func(s *segment) bool {
		return (s.next == low || s.first == high) && s.count <= mergeRatio*max(count, 1) && s.count+count <= maxPostings &&
			max(high, s.next)-min(low, s.first) <= maxSpan && !s.unreadable.Load()
	}
	at := i
	for ; i > 0 && absorbs(t.segments[i-1]); i-- {
		count, low = count+t.segments[i-1].count, t.segments[i-1].first
	}
	for ; j < len(t.segments) && absorbs(t.segments[j]); j++ {
		count, high = count+t.segments[j].count, t.segments[j].next
	}
	if count > stepRecords {
		merging.Lock()
		defer merging.Unlock()
	}
	var failed error
	read := func(s *segment) postings {
		all, err := s.read(x.files, 0, len(s.lasts), nil)
		failed = cmp.Or(failed, err)
		return all
	}
	for _, s := range slices.Backward(t.segments[i:at]) {
		p = mergePostings(read(s), p, uint64(s.next-s.first))
	}
	for _, s := range t.segments[at:j] {
		p = mergePostings(p, read(s), uint64(s.first-low))
	}
	merged := newSegment(low, high, p)
	if failed == nil && x.files != nil && count > blockPostings {
		x.written++
		merged.memory, merged.file = nil, strconv.Itoa(x.written)
		failed = x.files.WriteFile(merged.file, p)
	}
	if failed == nil {
		x.replace(t, i, j, merged)
	}
	return failed
}
