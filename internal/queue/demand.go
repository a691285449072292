package queue

import "slices"

// needs is what a worker wants and has, as far as its stream knows.
type needs struct {
	want    int  // so many more messages may be handed out
	has     int  // handed out by this stream and not settled
	suspect bool // it has a message that may crash workers, and gets no second one
	queued  bool // it is in subscription.hungry
	gone    bool
}

// wants notes that a worker wants n more messages, or that n which were on their way to it do not come.
func (s *subscription) wants(w *Worker, n int) {
	s.mu.Lock()
	defer s.mu.Unlock()
	w.want = min(w.want+n, maxWant)
	s.enlist(w)
}

// enlist gives a worker its turn, and wakes a queue that waits for one; mu is held.
func (s *subscription) enlist(w *Worker) {
	if w.want == 0 || w.gone {
		return
	}
	if !w.queued {
		w.queued = true
		s.hungry = append(s.hungry, w)
	}
	s.rouse()
	if !w.suspect {
		s.cheer()
	}
}

// rouse wakes one of the queues that found nobody, if somebody wants messages; mu is held. Each passes that on at the end of its turn, so that one message
// wanted does not wake hundreds of partitions.
func (s *subscription) rouse() {
	if len(s.short) == 0 || s.first() == nil {
		return
	}
	for q := range s.short {
		delete(s.short, q)
		signal(q.wake)
		return
	}
}

func (s *subscription) passOn() {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.rouse()
}

// cheer wakes the queues that wait for a worker without a suspect; mu is held.
func (s *subscription) cheer() {
	for q := range s.lonely {
		signal(q.wake)
	}
	clear(s.lonely)
}

// first returns the worker whose turn it is, nil if nobody wants messages; mu is held.
func (s *subscription) first() *Worker {
	for len(s.hungry) > 0 {
		if w := s.hungry[0]; w.want > 0 && !w.gone {
			return w
		}
		s.strike(0)
	}
	return nil
}

func (s *subscription) strike(i int) {
	s.hungry[i].queued = false
	if i == 0 {
		s.hungry[0] = nil
		s.hungry = s.hungry[1:]
		return
	}
	s.hungry = slices.Delete(s.hungry, i, i+1)
}

// reserve finds a worker for up to n of the messages that are ready in q, and takes its share from what it wants, so that all work. nil: nobody wants
// more, and q is woken when somebody does.
func (s *subscription) reserve(q *queue, n int) (*Worker, int) {
	s.mu.Lock()
	defer s.mu.Unlock()
	w := s.first()
	if w == nil {
		s.short[q] = struct{}{}
		return nil, 0
	}
	n = min((n+len(s.hungry)-1)/len(s.hungry), w.want)
	w.want -= n
	w.has += n
	s.strike(0)
	if w.want > 0 { // its next turn is behind the others
		w.queued = true
		s.hungry = append(s.hungry, w)
	}
	return w, n
}

// reserveFrom takes one from what a worker wants, if it does.
func (s *subscription) reserveFrom(w *Worker) bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	if w.want == 0 || w.gone {
		return false
	}
	w.want--
	w.has++
	return true
}

// claim notes that a message which the stream before had is now the worker's on this one.
func (s *subscription) claim(w, before *Worker) {
	if before != nil {
		s.returned(before, 1)
	}
	s.mu.Lock()
	w.has++
	s.mu.Unlock()
}

// share is how many messages a worker may get.
type share struct {
	w *Worker
	n int
}

// waiting shares up to n messages among the workers that wait for some: first one each, then more, so that few messages go to many. It reserves nothing.
func (s *subscription) waiting(n int) (all []share) {
	s.mu.Lock()
	defer s.mu.Unlock()
	for each, given := 1, 0; n > 0; given, each = given+each, 2*each {
		before := n
		for _, w := range s.hungry {
			if m := min(each, w.want-given, n); m > 0 && !w.gone {
				all = append(all, share{w, m})
				n -= m
			}
		}
		if n == before {
			break
		}
	}
	return all
}

// reserveAlone finds a worker for a suspect: one that has no other suspect, so that a crash tells them apart. The worker keeps getting ordinary
// messages. If the result is nil, q is woken when there may be such a worker.
func (s *subscription) reserveAlone(q *queue) *Worker {
	s.mu.Lock()
	defer s.mu.Unlock()
	var best *Worker
	for _, w := range s.hungry {
		if w.want > 0 && !w.suspect && !w.gone && (best == nil || w.has < best.has) {
			best = w
		}
	}
	if best == nil {
		s.lonely[q] = struct{}{}
		return nil
	}
	best.want, best.has, best.suspect = best.want-1, best.has+1, true
	return best
}

// clearSuspect notes that a worker no longer has a suspect.
func (s *subscription) clearSuspect(w *Worker) {
	s.mu.Lock()
	defer s.mu.Unlock()
	w.suspect = false
	s.enlist(w)
}

// unused gives back what was reserved and not handed out.
func (s *subscription) unused(w *Worker, n int) {
	if n == 0 {
		return
	}
	s.returned(w, n)
	s.wants(w, n)
}

// returned notes that n messages which the worker had were settled, or are given to somebody else.
func (s *subscription) returned(w *Worker, n int) {
	s.mu.Lock()
	defer s.mu.Unlock()
	w.has = max(0, w.has-n)
}
