package mux

import (
	"context"
	"time"
)

// pings is the state of a session's own pings. Session.mu guards it. One is in flight at a time, because go-yamux drops
// those that exceed its backlog.
type pings struct {
	sent, answered uint32
	wanted         bool          // another is to follow the one in flight
	answer         chan struct{} // closed by the next answer; nil while nobody waits
	firstSent      time.Time
	first          time.Duration // the round trip of the ping at the start of the session
	keepAlive      *time.Timer
}

// ping returns the number of a ping that is sent now, or after the answer to the one in flight.
func (s *Session) ping() uint32 {
	s.mu.Lock()
	p := &s.pings
	n, inFlight := p.sent+1, p.answered < p.sent
	p.wanted = inFlight
	if !inFlight {
		p.sent = n
	}
	s.mu.Unlock()
	if !inFlight {
		s.out.send(appendHeader(nil, typePing, flagSYN, 0, n))
	}
	return n
}

func (s *Session) receivePing(h header) {
	if h.flags&flagSYN != 0 {
		s.out.send(appendHeader(nil, typePing, flagACK, 0, h.length))
		return
	}
	if another := s.pingAnswered(h.length); another {
		s.ping()
	}
}

// pingAnswered reports whether the next ping is due.
func (s *Session) pingAnswered(n uint32) bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	p := &s.pings
	if n != p.sent {
		return false
	}
	if p.answered == 0 {
		p.first = time.Since(p.firstSent)
	}
	p.answered = n
	if p.answer != nil {
		close(p.answer)
		p.answer = nil
	}
	return p.wanted
}

// nextAnswer returns a channel that is closed by the next answer, or nil if ping n has been answered.
func (s *Session) nextAnswer(n uint32) <-chan struct{} {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.pings.answered >= n {
		return nil
	}
	if s.pings.answer == nil {
		s.pings.answer = make(chan struct{})
	}
	return s.pings.answer
}

// keepAlive pings a silent peer within Config.KeepAlive, and ends the session if the silence lasts for another
// Config.Timeout. Received has been returning before for the time silent.
func (s *Session) keepAlive(before uint64, silent time.Duration) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.ended.Load() {
		return
	}
	interval := s.cfg.KeepAlive / 2
	s.pings.keepAlive = time.AfterFunc(interval, func() {
		now := s.Received()
		silent += interval
		switch {
		case now != before:
			silent = 0
		case silent >= s.cfg.KeepAlive+s.cfg.Timeout:
			s.end(lost(errIdle))
		case silent == interval:
			s.ping()
		}
		s.keepAlive(now, silent)
	})
}

// Sync waits until the peer has received what was written so far, and what it had written by then has arrived here. It
// gives up when ctx or the session ends, or when [Session.Unanswered] reaches silence.
func (s *Session) Sync(ctx context.Context, silence time.Duration) {
	n := s.ping()
	for left := silence - s.Unanswered(); left > 0; left = silence - s.Unanswered() {
		answer := s.nextAnswer(n)
		if answer == nil {
			return
		}
		select {
		case <-answer:
		case <-time.After(left):
		case <-ctx.Done():
			return
		case <-s.ctx.Done():
			return
		}
	}
}

// RTT holds round-trip times.
type RTT struct{ Min, Smoothed, Deviation time.Duration }

// RTT returns what the kernel has measured, where it tells, and otherwise the time of the first ping.
func (s *Session) RTT() RTT {
	s.mu.Lock()
	ping := s.pings.first
	s.mu.Unlock()
	rtt := kernelRTT(s.socket.raw)
	if rtt.Smoothed == 0 {
		return RTT{Min: ping, Smoothed: ping, Deviation: ping / 2}
	}
	// The kernel measures only the way to a proxy, if there is one. The ping goes all the way, but may have met a busy
	// process.
	const farthest = 250 * time.Millisecond
	rtt.Smoothed = max(rtt.Smoothed, min(ping, farthest))
	return rtt
}
