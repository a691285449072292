package keystore

import (
	"cmp"
	"sync"
	"sync/atomic"
	"time"

	"github.com/cockroachdb/pebble/v2"
	"golang.org/x/time/rate"
)

const (
	fileCacheShards = 4

	// compactionBytesPerSecond is lifted for a store whose writes would otherwise have to wait.
	compactionBytesPerSecond = 64 << 20
	throttlePiece            = 1 << 20
)

// Options tunes the stores of a broker. The zero value of a field means its default.
type Options struct {
	// CacheBytes is the memory for cached blocks and rows, and for the growth of memtables (see limitMemTable); default 64 MiB.
	CacheBytes int64
	// OpenFiles bounds the files that stay open between reads; default 1024.
	OpenFiles int
	// ReclaimAfter is how long after deletions their disk space is reclaimed at the earliest; default 10 s.
	ReclaimAfter time.Duration
	// EraseAfter is how long after a bucket's deletion the store begins to erase the value from its files; default 20 min.
	EraseAfter time.Duration
	// IdleAfter is how long a store must be unused before [Store.CloseIfIdle] closes its database; default 1 min.
	IdleAfter time.Duration
	// Disk is the disk of the stores; by default it always has room.
	Disk Disk
}

// Disk reports the free space without blocking. Package pressure documents the methods.
type Disk interface {
	Low() bool
	Fits(bytes uint64) bool
	Borrow(bytes uint64) bool
	Return(bytes uint64)
}

// unlimitedDisk is the default Disk.
type unlimitedDisk struct{}

func (unlimitedDisk) Low() bool          { return false }
func (unlimitedDisk) Fits(uint64) bool   { return true }
func (unlimitedDisk) Borrow(uint64) bool { return true }
func (unlimitedDisk) Return(uint64)      {}

// Shared holds the resources that the stores of a broker have in common. They exist only while a database is open, so
// it needs no Close.
type Shared struct {
	opts      Options
	throttle  *rate.Limiter
	scheduler scheduler
	memTables atomic.Int64 // bytes, as the stores last reported them
	rowCaches atomic.Int64 // bytes
	// busyStores counts the open databases that have been written enough to report their memtables.
	busyStores atomic.Int64

	mu      sync.Mutex
	open    int      // databases; guarded by mu, like the following
	credits []func() // each takes back what one database has added to blocks
	blocks  *pebble.Cache
	files   *pebble.FileCache
}

// NewShared returns the resources for the stores of one broker.
func NewShared(opts Options) *Shared {
	opts.CacheBytes = cmp.Or(opts.CacheBytes, 64<<20)
	opts.OpenFiles = cmp.Or(opts.OpenFiles, 1024)
	opts.ReclaimAfter = cmp.Or(opts.ReclaimAfter, 10*time.Second)
	opts.EraseAfter = cmp.Or(opts.EraseAfter, 20*time.Minute)
	opts.IdleAfter = cmp.Or(opts.IdleAfter, time.Minute)
	opts.Disk = cmp.Or[Disk](opts.Disk, unlimitedDisk{})
	return &Shared{opts: opts, throttle: rate.NewLimiter(compactionBytesPerSecond, throttlePiece)}
}

func (s *Shared) acquireCaches() (*pebble.Cache, *pebble.FileCache) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.open++; s.open == 1 {
		s.blocks, s.files = pebble.NewCache(s.opts.CacheBytes-s.rowCacheLimit()), pebble.NewFileCache(fileCacheShards, s.opts.OpenFiles)
	}
	// Pebble subtracts memtables from the cache, so a few hundred nearly empty databases would leave nothing of it.
	s.credits = append(s.credits, s.blocks.Reserve(-baseMemTableBytes))
	return s.blocks, s.files
}

func (s *Shared) releaseCaches() {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.open--
	s.credits[s.open]()
	if s.credits = s.credits[:s.open]; s.open == 0 {
		s.files.Unref()
		s.blocks.Unref()
		s.blocks, s.files = nil, nil
	}
}

// Used returns the bytes of cached blocks and rows, and of the growth of memtables.
func (s *Shared) Used() int64 {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.blocks == nil {
		return 0
	}
	return s.blocks.Size() + s.memTables.Load() + s.rowCaches.Load()
}
