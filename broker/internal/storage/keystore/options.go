package keystore

import (
	"fmt"
	"math"

	"github.com/cockroachdb/pebble/v2"
	"github.com/cockroachdb/pebble/v2/bloom"
)

// separateBytes is the size from which a value goes to a blob file.
const separateBytes = 8 << 10

// pebbleOptions returns the settings of a database, apart from the caches.
func (s *Store) pebbleOptions(fs *fileSystem) *pebble.Options {
	o := &pebble.Options{
		FS: fs, ReadOnly: s.readOnly, DisableWAL: true, Logger: logger{s},
		FormatMajorVersion:  pebble.FormatValueSeparation, // changing it needs a new level, or brokers cannot be downgraded
		MemTableSize:        uint64(s.shared.memTableBytes()),
		MaxManifestFileSize: 64 << 10,
		LBaseMaxBytes:       32 << 20,
		TargetFileSizes:     [7]int64{4 << 20, 4 << 20, 4 << 20, 8 << 20, 16 << 20, 32 << 20, 32 << 20},
		BytesPerSync:        math.MaxInt32, // without a file descriptor, Pebble would fsync each time
		// Pebble's write stalls never end after a failure, so Store.regulate replaces them.
		MemTableStopWritesThreshold: 1 << 10,
		L0StopWritesThreshold:       1 << 20,
		CompactionConcurrencyRange:  func() (int, int) { return 1, maxCompactions },
		EventListener: &pebble.EventListener{
			BackgroundError: func(err error) { _ = s.fail(err) },
			DataCorruption:  func(info pebble.DataCorruptionInfo) { _ = s.fail(info.Details) },
		},
	}
	o.Levels[0].FilterPolicy = bloom.FilterPolicy(10)              // the other levels inherit it
	o.Levels[len(o.Levels)-1].FilterPolicy = pebble.NoFilterPolicy // Get does not read the filters of the last level
	o.Experimental.CompactionScheduler = &schedulerClient{scheduler: &s.shared.scheduler, ctx: s.ctx}
	o.Experimental.ValueSeparationPolicy = s.separationPolicy
	return o
}

// separationPolicy makes compactions leave blob files alone, unless the reclaimer wants their live values rewritten.
// Records are written in the order of their rows, so rewriting would not improve their locality. Pebble's own rewriting
// of blob files is off, because it panics after a failed read.
func (s *Store) separationPolicy() pebble.ValueSeparationPolicy {
	p := pebble.ValueSeparationPolicy{Enabled: true, MinimumSize: separateBytes, MaxBlobReferenceDepth: math.MaxInt32, TargetGarbageRatio: 1}
	if s.reclaimer.rewritesBlobs.Load() {
		p.MaxBlobReferenceDepth = 0
	}
	return p
}

// logger passes Pebble's messages on.
type logger struct{ s *Store }

// Infof implements pebble.Logger.
func (l logger) Infof(format string, args ...any) {
	l.s.log.Debug("key index", "message", fmt.Sprintf(format, args...))
}

// Errorf implements pebble.Logger.
func (l logger) Errorf(format string, args ...any) {
	l.s.log.Warn("key index", "message", fmt.Sprintf(format, args...))
}

// Fatalf implements pebble.Logger. It returns, and the store refuses everything from then on. Pebble calls it when its
// own structures are inconsistent, which a rebuild of the replica cures.
func (l logger) Fatalf(format string, args ...any) {
	_ = l.s.fail(fmt.Errorf("%w: %s", pebble.ErrCorruption, fmt.Sprintf(format, args...)))
}
