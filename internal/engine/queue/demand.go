package queue

import (
	"slices"

	"github.com/trunkline/trunkline/internal/wait"
	"github.com/trunkline/trunkline/protocol"
)

// demand is a worker's flow-control state on its current stream.
type demand struct {
	credit      int  // how many more messages may be delivered
	outstanding int  // delivered on this stream and not settled
	hasSuspect  bool // it holds a message that may crash workers, and gets no second one
	queued      bool // it is in subscription.waiters
	announced   bool // it is in subscription.announced
	served      bool // it has had a turn
	removed     bool

	partitions map[protocol.Partition]bool // to which a poll is limited; nil: all
}

// addCredit lets a worker receive n more messages, because it asked for them or because n reserved ones were not sent.
func (s *subscription) addCredit(w *Worker, n int) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if w.betweenPolls.Load() {
		return
	}
	w.credit = min(w.credit+n, maxCredit)
	s.enqueueWaiter(w)
}

// enqueueWaiter adds a worker that has credit to the waiters and wakes a starved queue; mu is held.
func (s *subscription) enqueueWaiter(w *Worker) {
	if w.credit == 0 || w.removed {
		return
	}
	if !w.queued {
		w.queued = true
		s.waiters = append(s.waiters, w)
	}
	s.wakeUnwanted(w)
	s.wakeStarvedLocked()
	if !w.hasSuspect {
		s.wakeStarvedSuspects()
	}
}

// wakeStarvedLocked wakes one starved queue whose turn it is, if a worker has credit; mu is held. Each queue wakes the
// next at the end of its iteration, so that credit for one message does not wake hundreds of partitions.
func (s *subscription) wakeStarvedLocked() {
	if len(s.starved) == 0 || s.nextWaiter() == nil {
		return
	}
	sole := s.soleTurn()
	for q := range s.starved {
		if s.hasTurn(q, sole) {
			delete(s.starved, q)
			wait.Signal(q.wake)
			return
		}
	}
	s.awaitTurn()
}

func (s *subscription) wakeStarved() {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.wakeStarvedLocked()
}

// wakeStarvedSuspects wakes the queues that wait for a worker without a suspect; mu is held.
func (s *subscription) wakeStarvedSuspects() {
	for q := range s.starvedSuspects {
		wait.Signal(q.wake)
	}
	clear(s.starvedSuspects)
}

// nextWaiter returns the next worker that has credit, or nil; mu is held.
func (s *subscription) nextWaiter() *Worker {
	for len(s.waiters) > 0 {
		if w := s.waiters[0]; w.credit > 0 && !w.removed {
			return w
		}
		s.removeWaiter(0)
	}
	return nil
}

func (s *subscription) removeWaiter(i int) {
	s.waiters[i].queued = false
	if i == 0 {
		s.waiters[0] = nil
		s.waiters = s.waiters[1:]
		return
	}
	s.waiters = slices.Delete(s.waiters, i, i+1)
}

// turn permits a queue to grant up to n messages to a worker.
type turn struct {
	allotment
	oldest bool // the messages are to be the oldest, and not the most urgent
}

// reserve offers the ready messages of q, of which urgent are loaded and have the most urgent priority. If q may
// deliver, reserve picks a worker and debits its credit by a fair share, so that all workers stay busy; the caller must
// then call endTurn. If q lacks credit or the turn, it is woken when it has both.
func (s *subscription) reserve(q *queue, ready prioritySet, urgent int) (t turn, ok bool) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.offer(q, ready)
	if ready == 0 {
		return turn{}, false
	}
	idle, at, oldest := s.nextWaiter() != nil, s.waiterFor(q), s.oldestTurn()
	if idle && at < 0 { // the other partitions must not wait for this one
		s.offer(q, 0)
		s.unwanted[q.tp.Partition] = struct{}{}
		return turn{}, false
	}
	if !idle || !s.hasTurn(q, s.soleTurn()) {
		s.starved[q] = struct{}{}
		return turn{}, false
	}
	delete(s.starved, q)
	s.stopAwaitingTurn()
	w := s.waiters[at]
	if !w.served {
		s.firstTurns++
		w.served, q.firstTurn = true, s.firstTurns
	}
	n := min((urgent+len(s.waiters)-1)/len(s.waiters), w.credit)
	if q == oldest {
		n = min(s.overtakes/overtakesPerOldest, w.credit)
	} else if s.contended() {
		n = min(n, maxOvertakes)
	}
	w.credit -= n
	w.outstanding += n
	s.removeWaiter(at)
	if w.credit > 0 { // its next turn is behind the others
		w.queued = true
		s.waiters = append(s.waiters, w)
	}
	return turn{allotment{w, n}, q == oldest}, true
}

// reserveFrom debits a worker's credit by one for a message of the given priority. It reports false if the worker has
// none, or if a more urgent message is waiting for it.
func (s *subscription) reserveFrom(w *Worker, q *queue, priority uint8) bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	if !w.wants(q) || s.priorities.mostUrgent() < priority {
		return false
	}
	w.credit--
	w.outstanding++
	return true
}

// transferLease counts a message for w that was delivered on an earlier stream.
func (s *subscription) transferLease(w, before *Worker) {
	s.mu.Lock()
	w.outstanding++
	s.noteDetached(w, before)
	s.mu.Unlock()
	s.leasesEnded(before, 1)
}

// allotment is how many messages a worker may get.
type allotment struct {
	w *Worker
	n int
}

// allot divides up to n messages among the waiters: one each at first and then more, so that a few messages spread over
// many workers. It reserves nothing.
func (s *subscription) allot(n int) (all []allotment) {
	s.mu.Lock()
	defer s.mu.Unlock()
	for each, given := 1, 0; n > 0; given, each = given+each, 2*each {
		before := n
		for _, w := range s.waiters {
			if m := min(each, w.credit-given, n); m > 0 && !w.removed {
				all = append(all, allotment{w, m})
				n -= m
			}
		}
		if n == before {
			break
		}
	}
	return all
}

// reserveForSuspect picks a worker that holds no other suspect, so that a crash identifies the message. The worker
// keeps getting ordinary messages. If the result is nil, q is woken when there may be such a worker.
func (s *subscription) reserveForSuspect(q *queue) *Worker {
	s.mu.Lock()
	defer s.mu.Unlock()
	var best *Worker
	for _, w := range s.waiters {
		eligible := w.wants(q) && !w.hasSuspect
		if eligible && (best == nil || w.outstanding < best.outstanding) {
			best = w
		}
	}
	if best == nil {
		s.starvedSuspects[q] = struct{}{}
		return nil
	}
	best.credit, best.outstanding, best.hasSuspect = best.credit-1, best.outstanding+1, true
	return best
}

// clearSuspect notes that a worker no longer has a suspect.
func (s *subscription) clearSuspect(w *Worker) {
	s.mu.Lock()
	defer s.mu.Unlock()
	w.hasSuspect = false
	s.enqueueWaiter(w)
}

// unreserve refunds credit that was reserved and not used.
func (s *subscription) unreserve(w *Worker, n int) {
	if n == 0 {
		return
	}
	s.leasesEnded(w, n)
	s.addCredit(w, n)
}

// leasesEnded records that a worker no longer holds n messages. The worker is nil if it is unknown.
func (s *subscription) leasesEnded(w *Worker, n int) {
	if w == nil {
		return
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	w.outstanding = max(0, w.outstanding-n)
	if w.outstanding == 0 {
		delete(s.detached, w)
	}
}
