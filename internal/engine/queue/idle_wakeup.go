package queue

import (
	"time"

	"github.com/trunkline/trunkline/internal/wait"
	"github.com/trunkline/trunkline/protocol"
)

// An idle queue does not wake at every append. It sleeps in the logSummary, and one goroutine of the replica follows the
// log. That goroutine wakes a queue at once for a record that is not plain, and all of them passDelay after any other.

// logWatch is the state of that goroutine.
type logWatch struct {
	leadership <-chan struct{} // under which it runs; nil if it does not
	recheck    chan struct{}   // has a token when a queue has fallen asleep behind the end of the log
	sleepers   int
	slowest    protocol.Offset // no sleeper has an earlier position
}

// isIdle reports whether plain records can wait. They are of no use to a queue with a key pattern, and change nothing for
// one that has ready messages and no workers. A queue with open jobs watches the log for transactions that settle them.
func (q *queue) isIdle() bool {
	open, _ := q.st.Jobs()
	return open == 0 && (q.filter != nil || !q.hasWorkers && q.ready.count > 0)
}

// addSleeper makes sure that a queue is woken for the records from its position on. It reports false if the queue must
// examine one now, and otherwise the caller must call removeSleeper.
func (s *logSummary) addSleeper(q *queue) bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	in, w := q.index.interest, &s.watch
	s.keepUpWith(q.p, q.scanPos)
	mustExamine := q.scanPos < in.from || s.nextToExamine(in, q.scanPos) != noOffset
	if mustExamine || q.stopped() { // A queue of an earlier leadership must not replace the goroutine.
		return false
	}
	in.sleepers[q] = struct{}{}
	w.sleepers++
	w.slowest = min(w.slowest, q.scanPos)
	if w.leadership != q.lost {
		w.leadership, w.recheck, w.slowest = q.lost, make(chan struct{}, 1), q.scanPos
		cache, recheck := &batchCache{p: q.p, shared: &q.index.replica.batches}, w.recheck
		q.m.wg.Go(func() { s.follow(q.m.ctx.Done(), q.lost, recheck, cache) })
	} else if _, end := q.p.Bounds(); end > q.scanPos {
		wait.Signal(w.recheck)
	}
	return true
}

func (s *logSummary) removeSleeper(q *queue) {
	s.mu.Lock()
	defer s.mu.Unlock()
	delete(q.index.interest.sleepers, q)
	s.watch.sleepers--
}

// wake wakes the sleepers of an interest, which may be nil; logSummary.mu is held.
func (in *interest) wake() {
	if in == nil || len(in.sleepers) == 0 {
		return
	}
	for q := range in.sleepers {
		wait.Signal(q.wake)
	}
	clear(in.sleepers)
}

// follow runs for as long as queues sleep under a leadership.
func (s *logSummary) follow(closed, lost <-chan struct{}, recheck chan struct{}, cache *batchCache) {
	var due <-chan time.Time
	for {
		appended := cache.p.Appended()
		needed, behind := s.catchUp(recheck, cache)
		cache.clear()
		if !needed {
			return
		}
		if behind && due == nil {
			due = time.After(passDelay * time.Millisecond)
		}
		select {
		case <-appended:
		case <-recheck:
		case <-due:
			due = nil
			s.wakeAll()
		case <-lost:
			return
		case <-closed:
			return
		}
	}
}

// catchUp reads the next part of the log. It reports whether the goroutine with that recheck channel is still needed,
// and whether a sleeper may be behind the end of the log.
func (s *logSummary) catchUp(recheck chan struct{}, cache *batchCache) (needed, behind bool) {
	s.mu.Lock()
	defer s.mu.Unlock()
	w := &s.watch
	if w.recheck != recheck { // a later leadership has its own
		return false, false
	}
	if w.sleepers == 0 {
		w.leadership, w.recheck = nil, nil
		return false, false
	}
	_, end := cache.p.Bounds()
	if s.read(cache, end) && s.end < end {
		wait.Signal(recheck)
	}
	return true, w.slowest < end
}

func (s *logSummary) wakeAll() {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.watch.slowest = noOffset
	for _, in := range s.interests {
		in.wake()
	}
}
