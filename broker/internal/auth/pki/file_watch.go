package pki

import (
	"errors"
	"fmt"
	"log/slog"
	"os"
	"slices"
	"sync"
	"time"

	"github.com/trunkline/trunkline/broker/internal/storage/storefs"
)

// retryEvery bounds how often files that were not usable are tried again. What makes them usable may not show in their size and time:
// another owner or mode, or the start of their validity. Each attempt verifies signatures while handshakes wait.
const retryEvery = 500 * time.Millisecond

// watched is what some files hold. Each call of current looks at the files (a stat of each) and reads them again if they changed. What is
// not usable leaves in place what was read before (Inv4).
type watched[T any] struct {
	fs    storefs.FS
	names []string
	read  func() (T, error)
	log   *slog.Logger

	mu      sync.Mutex // guards the fields below
	seen    []stamp    // the files as they were last tried, good or bad
	tried   time.Time  // when
	failed  string     // why they were not usable, "" if they were
	value   T
	version int // grows with each value
}

// watch reads the files once, so that mistakes show at start.
func watch[T any](fsys storefs.FS, log *slog.Logger, read func() (T, error), names ...string) (*watched[T], error) {
	w := &watched[T]{fs: fsys, names: names, read: read, log: log}
	var err error
	if w.seen, err = w.stat(); err != nil {
		return nil, err
	}
	if w.value, err = read(); err != nil {
		return nil, err
	}
	return w, nil
}

// current returns the newest value that could be read.
func (w *watched[T]) current() T {
	value, _ := w.latest()
	return value
}

// latest returns the version of the value too.
func (w *watched[T]) latest() (T, int) {
	w.mu.Lock()
	defer w.mu.Unlock()
	stamps, err := w.stat()
	same := err == nil && slices.EqualFunc(stamps, w.seen, stamp.equal)
	if same && (w.failed == "" || time.Since(w.tried) < retryEvery) {
		return w.value, w.version
	}
	value := w.value
	if err == nil {
		w.seen = stamps // taken before the files are read: a change in between is found at the next look
		value, err = w.read()
	}
	if err != nil {
		if changed := stamps != nil && !same; changed || w.failed != err.Error() {
			w.log.Warn("changed certificate files are not usable; keeping the loaded ones", "err", err)
		}
		w.tried, w.failed = time.Now(), err.Error()
		return w.value, w.version
	}
	w.failed, w.value = "", value
	w.version++
	w.log.Info("changed certificate files loaded", "files", w.names)
	return w.value, w.version
}

// refusal returns why the files on disk are not usable, or nil.
func (w *watched[T]) refusal() error {
	w.current()
	w.mu.Lock()
	defer w.mu.Unlock()
	if w.failed == "" {
		return nil
	}
	return errors.New(w.failed)
}

func (w *watched[T]) stat() ([]stamp, error) {
	out := make([]stamp, len(w.names))
	for i, name := range w.names {
		info, err := w.fs.Stat(name)
		if err != nil {
			return nil, fmt.Errorf("pki: certificate files: %w", err)
		}
		out[i].info = info
	}
	return out, nil
}

// stamp tells whether a file was replaced or written.
type stamp struct {
	info os.FileInfo
}

func (s stamp) equal(o stamp) bool {
	return storefs.SameFile(s.info, o.info) && s.info.Size() == o.info.Size() && s.info.ModTime().Equal(o.info.ModTime())
}
