package queue

import (
	"cmp"
	"math/bits"
	"slices"
	"time"

	"github.com/trunkline/trunkline/internal/wait"
)

const (
	// overtakesPerOldest is how many messages may overtake less urgent ones before a partition delivers its oldest
	// message, so that urgent messages never starve the rest.
	overtakesPerOldest = 15
	// maxOvertakes bounds one run of overtaking messages, and so the run of old messages that follows it.
	maxOvertakes = 16 * overtakesPerOldest
	// maxTurnWait is how long credit is kept for a queue that does not use its turn, as when it cannot commit.
	maxTurnWait = 250 * time.Millisecond
)

// prioritySet has a bit for each priority.
type prioritySet uint32

// mostUrgent returns the lowest priority in the set, or 32 if the set is empty.
func (s prioritySet) mostUrgent() uint8 { return uint8(bits.TrailingZeros32(uint32(s))) }

// lessUrgentThan reports whether the set has a priority that is less urgent than p.
func (s prioritySet) lessUrgentThan(p uint8) bool { return s>>p>>1 != 0 }

// offers decides which queues of a subscription may use the workers' credit: those with the most urgent messages,
// except when it is one queue's turn to deliver its oldest. Guarded by subscription.mu.
type offers struct {
	offering   []*queue    // the queues with ready messages, in the order of their turns for the oldest
	priorities prioritySet // the union of their offers
	overtakes  int         // messages that have overtaken others and are not made up for yet
	firstTurns uint64      // counts the workers that have had their first turn
	turnTimer  *time.Timer // runs while credit is kept from a queue that wants it
	announced  []*Worker   // the workers that believe this broker to have ready messages
}

// oldestTurn returns the queue that must deliver its oldest messages now, or nil; mu is held.
func (s *subscription) oldestTurn() *queue {
	if s.overtakes < overtakesPerOldest {
		return nil
	}
	top := s.priorities.mostUrgent()
	return s.offering[slices.IndexFunc(s.offering, func(q *queue) bool { return q.offered.lessUrgentThan(top) })]
}

// firstTurn returns the queue that must serve the next worker if that is new, or nil; mu is held. A worker over HTTP is
// new with each request. If the queues raced for its credit, the same one would win nearly every time.
func (s *subscription) firstTurn() (first *queue) {
	if w := s.nextWaiter(); w == nil || w.served || w.partitions != nil {
		return nil
	}
	for _, q := range s.offering {
		if s.hasTurn(q, nil) && (first == nil || q.firstTurn < first.firstTurn) {
			first = q
		}
	}
	return first
}

// soleTurn returns the only queue that may use credit now, or nil if all with the most urgent messages may; mu is held.
func (s *subscription) soleTurn() *queue { return cmp.Or(s.oldestTurn(), s.firstTurn()) }

// hasTurn reports whether a queue may use credit now, given the result of soleTurn; mu is held.
func (s *subscription) hasTurn(q, sole *queue) bool {
	return q == sole || sole == nil && q.offered.mostUrgent() == s.priorities.mostUrgent()
}

// offer records the priorities of a queue's ready messages; mu is held.
func (s *subscription) offer(q *queue, ready prioritySet) {
	switch {
	case ready == q.offered:
		return
	case ready == 0:
		s.offering = slices.DeleteFunc(s.offering, func(other *queue) bool { return other == q })
		delete(s.starved, q)
	case q.offered == 0:
		s.offering = append(s.offering, q)
	}
	q.offered, s.priorities = ready, 0
	for _, other := range s.offering {
		s.priorities |= other.offered
	}
	if !s.contended() {
		s.overtakes = 0
	}
	if s.priorities == 0 {
		s.reportDrained()
	}
}

// contended reports whether messages of more than one priority are ready; mu is held.
func (s *subscription) contended() bool {
	return s.priorities.lessUrgentThan(s.priorities.mostUrgent())
}

// endTurn records that a queue has taken n messages in its turn and has others left. It returns the wire.Jobs.Backlog
// for those it has taken.
func (s *subscription) endTurn(q *queue, t turn, n int, left prioritySet) uint8 {
	s.mu.Lock()
	defer s.mu.Unlock()
	if t.oldest {
		s.overtakes = max(0, s.overtakes-max(n, 1)*overtakesPerOldest)
		if i := slices.Index(s.offering, q); i >= 0 {
			s.offering = append(slices.Delete(s.offering, i, i+1), q)
		}
	} else if s.contended() {
		s.overtakes += n
	}
	s.offer(q, left)
	return s.backlog()
}

// awaitTurn limits how long the queues whose turn it is can keep credit from the others; mu is held.
func (s *subscription) awaitTurn() {
	if s.turnTimer != nil {
		return
	}
	var timer *time.Timer
	timer = time.AfterFunc(maxTurnWait, func() {
		s.mu.Lock()
		defer s.mu.Unlock()
		if s.turnTimer != timer {
			return
		}
		s.turnTimer = nil
		sole := s.soleTurn()
		for _, q := range slices.DeleteFunc(slices.Clone(s.offering), func(q *queue) bool { return !s.hasTurn(q, sole) }) {
			s.offer(q, 0)
			wait.Signal(q.wake) // it offers its messages again as soon as it can deliver them
		}
		s.wakeStarvedLocked()
	})
	s.turnTimer = timer
}

// stopAwaitingTurn notes that a queue has used its turn; mu is held.
func (s *subscription) stopAwaitingTurn() {
	if s.turnTimer != nil {
		s.turnTimer.Stop()
		s.turnTimer = nil
	}
}

// backlog returns the current value of wire.Jobs.Backlog; mu is held.
func (s *subscription) backlog() uint8 {
	if s.priorities == 0 {
		return 0
	}
	return s.priorities.mostUrgent() + 1
}

// announce returns the wire.Jobs.Backlog to send with messages that were chosen when it had the given value. Partitions
// commit independently, so the backlog may have become less urgent since, and a worker must not wait for what is gone.
func (s *subscription) announce(w *Worker, chosen uint8) uint8 {
	if chosen == 0 || w.attached {
		return 0
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.priorities == 0 {
		return 0
	}
	s.addAnnounced(w)
	return max(chosen, s.backlog())
}

// noteReturn records that a worker has returned messages, which it takes for a backlog until it hears otherwise.
func (s *subscription) noteReturn(w *Worker) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.addAnnounced(w)
}

func (s *subscription) addAnnounced(w *Worker) {
	if !w.announced && !w.attached && !w.removed {
		w.announced = true
		s.announced = append(s.announced, w)
	}
}

// reportDrained tells the workers that may wait for this broker's backlog that it has none; mu is held.
func (s *subscription) reportDrained() {
	for _, w := range s.announced {
		w.announced = false
		w.mu.Lock()
		w.drained = true
		w.mu.Unlock()
		wait.Signal(w.wake)
	}
	s.announced = nil
}
