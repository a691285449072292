package archive

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"sync"
	"time"

	"github.com/trunkline/trunkline/internal/objectstore"
)

const (
	// stallAfter is how long a request may go without progress.
	stallAfter = 10 * time.Second

	// Buffers in the kernel and in proxies hide the progress of up to several megabytes. A request therefore also gets the
	// time that its bytes so far would take at a low rate, up to maxBufferDelay. That rate is higher while the link is known
	// to be fast, so that a dead connection delays the archive only briefly.
	slowBytesPerSecond = 16 << 10
	fastBytesPerSecond = 256 << 10
	maxBufferDelay     = 5 * time.Minute
	// A link is fast if its last transfer of at least sampleBytes had fastMargin times the rate above.
	sampleBytes = 128 << 10
	fastMargin  = 4
)

var errStalled = fmt.Errorf("the store has stopped answering: %w", context.DeadlineExceeded)

type direction int

const (
	download direction = iota
	upload
)

// link watches a process's requests to one store, and ends those that have stopped making progress.
type link struct {
	mu     sync.Mutex
	active []*transfer // oldest first
	fast   [2]bool     // by direction
}

// transfer is a request in progress. The link's mutex guards it.
type transfer struct {
	direction
	began, deadline time.Time
	bytes           int64
	timer           *time.Timer
}

// request runs f, which makes one call of the store about the given name.
func (l *link) request(ctx context.Context, d direction, name string, f func(context.Context) error) error {
	if err := context.Cause(ctx); err != nil {
		return &ObjectError{name, err}
	}
	watched, cancel := context.WithCancelCause(ctx)
	defer cancel(nil)
	t := l.begin(d, func() { cancel(errStalled) })
	err := f(objectstore.WithProgress(watched, func(bytes int) { l.advance(t, bytes) }))
	answered := err == nil || errors.Is(err, ErrMissing) || errors.Is(err, objectstore.ErrExists)
	if l.end(t, answered); answered {
		objectstore.ReportProgress(ctx, 0)
	} else if errors.Is(err, context.Canceled) && watched.Err() != nil {
		err = context.Cause(watched)
	}
	if err != nil {
		return &ObjectError{name, err}
	}
	return nil
}

func (l *link) begin(d direction, abandon func()) *transfer {
	now := time.Now()
	t := &transfer{direction: d, began: now, deadline: now.Add(stallAfter)}
	l.mu.Lock()
	defer l.mu.Unlock()
	l.active = append(l.active, t)
	t.timer = time.AfterFunc(stallAfter, func() {
		if l.stalled(t) {
			abandon()
		}
	})
	return t
}

// stalled reports whether a request is overdue, and otherwise looks again later. A request may be queued behind any earlier
// one, so it is not overdue before they are. Later ones do not count, or steady traffic would keep a dead request for ever.
func (l *link) stalled(t *transfer) bool {
	l.mu.Lock()
	defer l.mu.Unlock()
	at := slices.Index(l.active, t)
	if at < 0 {
		return false
	}
	latest := slices.MaxFunc(l.active[:at+1], func(a, b *transfer) int { return a.deadline.Compare(b.deadline) })
	if left := time.Until(latest.deadline); left > 0 {
		t.timer.Reset(min(left, stallAfter))
		return false
	}
	l.fast[t.direction] = false
	return true
}

func (l *link) advance(t *transfer, bytes int) {
	l.mu.Lock()
	defer l.mu.Unlock()
	rate := int64(slowBytesPerSecond)
	if l.fast[t.direction] {
		rate = fastBytesPerSecond
	}
	t.bytes += int64(bytes)
	t.extend(stallAfter + min(time.Duration(t.bytes/rate)*time.Second, maxBufferDelay))
}

func (t *transfer) extend(d time.Duration) {
	if until := time.Now().Add(d); until.After(t.deadline) {
		t.deadline = until
	}
}

func (l *link) end(t *transfer, answered bool) {
	l.mu.Lock()
	defer l.mu.Unlock()
	t.timer.Stop()
	at := slices.Index(l.active, t)
	if l.active = slices.Delete(l.active, at, at+1); !answered {
		return
	}
	for _, later := range l.active[at:] { // their turn may begin only now
		later.extend(stallAfter)
	}
	if t.bytes >= sampleBytes {
		l.fast[t.direction] = float64(t.bytes) >= time.Since(t.began).Seconds()*fastBytesPerSecond*fastMargin
	}
}
