package proxy

import (
	"context"
	"sync"
	"time"

	"github.com/trunkline/trunkline/internal/wait"
)

// delayed is a datagram that is not due yet.
type delayed struct {
	due  time.Time
	data []byte
	of   *client
	way  Direction
}

// delayQueue holds datagrams until they are due. All wait equally long, so they leave in the order in which they came.
// Any goroutine puts, the one that runs it sends.
type delayQueue struct {
	limit int           // bytes
	wake  chan struct{} // the queue is not empty any more

	mu    sync.Mutex
	held  []delayed // guarded by mu like all below
	bytes int
}

func newDelayQueue(limit int) *delayQueue {
	return &delayQueue{limit: limit, wake: make(chan struct{}, 1)}
}

// put takes over a datagram; false: it does not fit.
func (q *delayQueue) put(d delayed) bool {
	q.mu.Lock()
	defer q.mu.Unlock()
	if q.bytes+len(d.data) > q.limit {
		return false
	}
	q.bytes += len(d.data)
	q.held = append(q.held, d)
	if len(q.held) == 1 {
		wait.Signal(q.wake)
	}
	return true
}

// take returns a datagram that is due, or how long it is until the next one is.
func (q *delayQueue) take(now time.Time) (d delayed, wait time.Duration, ok bool) {
	q.mu.Lock()
	defer q.mu.Unlock()
	if len(q.held) == 0 {
		return delayed{}, time.Hour, false
	}
	if wait := q.held[0].due.Sub(now); wait > 0 {
		return delayed{}, wait, false
	}
	d, q.held = q.held[0], q.held[1:]
	q.bytes -= len(d.data)
	return d, 0, true
}

// run sends what is due until ctx ends.
func (q *delayQueue) run(ctx context.Context, send func(delayed)) {
	timer := time.NewTimer(0)
	defer timer.Stop()
	for {
		d, wait, ok := q.take(time.Now())
		if ok {
			send(d)
			continue
		}
		timer.Reset(wait)
		select {
		case <-ctx.Done():
			return
		case <-q.wake:
		case <-timer.C:
		}
	}
}
