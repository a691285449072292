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

	// compactionBytesPerSecond is lifted when writes would otherwise have to wait.
	compactionBytesPerSecond = 64 << 20
	throttlePiece            = 1 << 20
)

// Options tunes the stores of a broker. The zero value of a field means its default.
type Options struct {
	// CacheBytes is the memory for cached blocks and rows, of which memtables may take half; default 64 MiB.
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
	memTables atomic.Int64 // bytes beyond baseMemTableBytes, as the stores last reported them
	rowCaches atomic.Int64 // bytes
	writeBack atomic.Int64 // bytes
	stalled   atomic.Int64 // stores whose commit is waiting

	mu           sync.Mutex
	open         int    // databases; guarded by mu, like the following
	revokeCredit func() // takes back what updateCredit has added to blocks
	blocks       *pebble.Cache
	files        *pebble.FileCache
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
		s.blocks, s.files = pebble.NewCache(s.opts.CacheBytes-s.rowCacheLimit()-s.writeBackLimit()), pebble.NewFileCache(fileCacheShards, s.opts.OpenFiles)
		s.revokeCredit = func() {}
	}
	s.updateCredit()
	return s.blocks, s.files
}

func (s *Shared) releaseCaches() {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.open--
	if s.updateCredit(); s.open == 0 {
		s.files.Unref()
		s.blocks.Unref()
		s.blocks, s.files = nil, nil
	}
}

func (s *Shared) addMemTables(bytes int64) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.memTables.Add(bytes)
	s.updateCredit()
}

// updateCredit enlarges the block cache by the memtables that must not displace blocks. Pebble subtracts all of them from
// the cache, so a few busy databases or a few hundred nearly empty ones would leave nothing of it. The caller holds mu.
func (s *Shared) updateCredit() {
	// The credit has whole units, because Pebble panics when it releases one of a byte per shard.
	excess := max(0, s.memTables.Load()-s.opts.CacheBytes/2) / baseMemTableBytes
	revoke := s.revokeCredit
	s.revokeCredit = s.blocks.Reserve(-(s.open + int(excess)) * baseMemTableBytes)
	revoke()
}

// Used returns the bytes of cached blocks and rows, of write-back tables, and of the growth of memtables.
func (s *Shared) Used() int64 {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.blocks == nil {
		return 0
	}
	return s.blocks.Size() + s.memTables.Load() + s.rowCaches.Load() + s.writeBack.Load()
}
