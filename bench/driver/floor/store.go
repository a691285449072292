package floor

import (
	"bufio"
	"cmp"
	"errors"
	"os"

	"golang.org/x/sys/unix"
)

const (
	// journalBytes is the size of the file that small rounds overwrite in turn. Its blocks exist, so an fsync there
	// changes no metadata.
	journalBytes = 4 << 20
	// largeRound is the size from which a round is cheaper to fsync where it stays than to write twice.
	largeRound = 64 << 10
	// directBytes is the most that one direct write takes.
	directBytes = 1 << 20
)

// logFile keeps batches for good.
type logFile struct {
	file         *os.File
	buffer       *bufio.Writer
	size, synced int64
}

func createLog(name string) (*logFile, error) {
	f, err := os.Create(name)
	return &logFile{file: f, buffer: bufio.NewWriterSize(f, largeRound)}, err
}

// append leaves an error to the next flush.
func (l *logFile) append(b []byte) {
	_, _ = l.buffer.Write(b)
	l.size += int64(len(b))
}

func (l *logFile) sync() error {
	if l.synced == l.size {
		return nil
	}
	l.synced = l.size
	return errors.Join(l.buffer.Flush(), unix.Fdatasync(int(l.file.Fd())))
}

// directLog keeps batches that nobody reads, and bypasses the page cache, whose pages would only cost processor time.
type directLog struct {
	file   *os.File
	buffer []byte // begins at a page boundary, like all large objects
	dirty  bool
	err    error
}

func createDirectLog(name string) (*directLog, error) {
	f, err := os.OpenFile(name, os.O_WRONLY|os.O_CREATE|os.O_TRUNC|unix.O_DIRECT, 0o600)
	return &directLog{file: f, buffer: make([]byte, 0, directBytes)}, err
}

// append leaves an error to the next sync.
func (l *directLog) append(b []byte) {
	for l.dirty = true; len(b) > 0; {
		n := min(len(b), cap(l.buffer)-len(l.buffer))
		l.buffer, b = append(l.buffer, b[:n]...), b[n:]
		if len(l.buffer) == cap(l.buffer) {
			l.flush()
		}
	}
}

// flush writes whole pages.
func (l *directLog) flush() {
	page := os.Getpagesize()
	_, err := l.file.Write(l.buffer[:(len(l.buffer)+page-1)/page*page])
	l.buffer, l.err = l.buffer[:0], cmp.Or(l.err, err)
}

func (l *directLog) sync() error {
	if !l.dirty {
		return nil
	}
	l.dirty = false
	l.flush()
	return errors.Join(l.err, unix.Fdatasync(int(l.file.Fd())))
}

// store has the files of a node in its working directory. One goroutine uses it.
type store struct {
	led      *logFile
	followed *directLog
	journal  *os.File
	position int64
	round    []byte
}

func openStore() (*store, error) {
	led, ledErr := createLog("led")
	followed, followedErr := createDirectLog("followed")
	journal, err := os.Create("journal")
	if err := errors.Join(ledErr, followedErr, err); err != nil {
		return nil, err
	}
	// Small writes leave small pages in the cache, of which an fsync then writes no more than it must.
	for page, written := make([]byte, os.Getpagesize()), 0; written < journalBytes && err == nil; written += len(page) {
		_, err = journal.Write(page)
	}
	return &store{led: led, followed: followed, journal: journal}, errors.Join(err, journal.Sync())
}

// save makes a round durable.
func (s *store) save(round []entry) error {
	size := 0
	for i, e := range round {
		if order.Uint32(e.batch[batchHeader:]) == unsavedTopic {
			round[i].batch, round[i].end = e.batch[:0], s.led.size
			continue
		}
		if e.led {
			s.led.append(e.batch)
		} else {
			s.followed.append(e.batch)
		}
		round[i].end, size = s.led.size, size+len(e.batch)
	}
	if size == 0 {
		return nil
	}
	if size >= largeRound || s.position+int64(size) > journalBytes {
		s.position = 0 // The logs now have all that the journal had.
		return errors.Join(s.led.sync(), s.followed.sync())
	}
	s.round = s.round[:0]
	for _, e := range round {
		s.round = append(s.round, e.batch...)
	}
	_, err := s.journal.WriteAt(s.round, s.position)
	s.position += int64(size)
	return errors.Join(err, unix.Fdatasync(int(s.journal.Fd())))
}
