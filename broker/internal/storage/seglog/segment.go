package seglog

import (
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"strconv"
	"strings"
	"sync"
	"sync/atomic"

	"github.com/trunkline/trunkline/internal/engine/offsetset"
	"github.com/trunkline/trunkline/protocol"
)

const (
	logSuffix   = ".log"
	indexSuffix = ".idx"
	timesSuffix = ".tix"
	refSuffix   = ".ref"
	linkSuffix  = ".bulk"
	nameDigits  = 20
)

// maxOpenSealed bounds the files of sealed segments that a log keeps open between reads.
const maxOpenSealed = 4

// segment is one file of batches. A sealed one never changes, but for what Repair puts right.
type segment struct {
	base protocol.Offset

	next     protocol.Offset // guarded by Log.mu, like the two below
	size     int64
	lastTime int64 // append time of the last batch; meaningless while size is 0

	firstTime int64      // append time of the first batch, 0 if not known; guarded by Log.mu
	dating    segmentAge // guarded by Log.mu
	garbage   int64      // bytes of removed records, as far as they are measured; guarded by Log.mu
	// unfiltered has the base offsets of the batches in which a rewrite has left removed records, because that took less
	// space. Those count as garbage again when more of the batch is removed. Log.measuring guards it.
	unfiltered offsetset.Set

	links uint32 // its linked files have numbers below this; guarded by Log.writer
	// strays are the companions of missing segments behind this one. They are deleted with it.
	strays []string

	// pins counts reads in progress. It grows only under Log.mu (read-locked), so under the write lock a 0 stays 0:
	// then the file may be closed or deleted.
	pins atomic.Int32
	used atomic.Uint64 // Log.clock at the last read

	fileMu  sync.Mutex
	file    *segmentFile // nil until used; guarded by fileMu; the pointed-to file is valid while pinned
	counted bool         // in Options.Files; guarded by fileMu

	indexMu sync.RWMutex // searching the .idx file, against rewriting it
	timesMu sync.Mutex   // serialises additions to the .tix file
}

func fileName(dir string, base protocol.Offset, suffix string) string {
	return filepath.Join(dir, fmt.Sprintf("%0*d%s", nameDigits, base, suffix))
}

func linkName(dir string, base protocol.Offset, link uint32) string {
	return fileName(dir, base, "."+strconv.FormatUint(uint64(link), 10)+linkSuffix)
}

// parseLinkName returns the base offset and the number in the name of a linked file.
func parseLinkName(name string) (base protocol.Offset, link uint32, ok bool) {
	rest, linked := strings.CutSuffix(name, linkSuffix)
	digits, number, _ := strings.Cut(rest, ".")
	base, ok = parseFileName(digits, "")
	n, err := strconv.ParseUint(number, 10, 31)
	return base, uint32(n), linked && ok && err == nil
}

// parseFileName returns the base offset in a file's name, false for files that are not ours.
func parseFileName(name, suffix string) (protocol.Offset, bool) {
	digits, ok := strings.CutSuffix(name, suffix)
	if !ok || len(digits) != nameDigits {
		return 0, false
	}
	base, err := strconv.ParseUint(digits, 10, 64)
	return protocol.Offset(base), err == nil
}

// open returns the segment's file. The segment is pinned, or active and used by the writer.
func (l *Log) open(s *segment, active bool) (*segmentFile, error) {
	s.fileMu.Lock()
	defer s.fileMu.Unlock()
	if s.file != nil {
		return s.file, nil
	}
	flag := os.O_RDONLY
	if active {
		flag = os.O_RDWR // readers and the writer share it
	}
	f, err := openSegment(l.fs, l.dir, s.base, flag, allRefs)
	if errors.Is(err, os.ErrNotExist) {
		return nil, &CorruptionError{fileName(l.dir, s.base, logSuffix), 0, "the file is missing"}
	}
	if err != nil {
		return nil, fmt.Errorf("seglog: open segment: %w", err)
	}
	s.file = f
	l.openFiles.Add(1)
	l.opts.Files.count(s, !active)
	return f, nil
}

// closeFile closes the segment's file. Nobody uses it: mu is write-locked and the segment not pinned, or the log is
// closing.
func (l *Log) closeFile(s *segment) error {
	s.fileMu.Lock()
	defer s.fileMu.Unlock()
	if s.file == nil {
		return nil
	}
	err := s.file.Close()
	s.file = nil
	l.openFiles.Add(-1)
	l.opts.Files.count(s, false)
	return err
}

// closeIdleFiles brings the number of open files back to its bound, the longest unused first. mu is write-locked.
func (l *Log) closeIdleFiles() {
	sealed := l.segments[:len(l.segments)-1]
	for l.openFiles.Load() > maxOpenSealed+1 || l.opts.Files.exceeded() {
		var oldest *segment
		for _, s := range sealed {
			if s.pins.Load() == 0 && s.isOpen() && (oldest == nil || s.used.Load() < oldest.used.Load()) {
				oldest = s
			}
		}
		if oldest == nil {
			return // all in use; the next read comes here again
		}
		_ = l.closeFile(oldest) // nothing was written through it since its fsync
	}
}

func (s *segment) isOpen() bool {
	s.fileMu.Lock()
	defer s.fileMu.Unlock()
	return s.file != nil
}
