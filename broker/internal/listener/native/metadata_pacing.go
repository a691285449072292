package native

import (
	"context"
	"slices"
	"sync"
	"time"

	"golang.org/x/time/rate"

	"github.com/trunkline/trunkline/protocol"
)

const (
	// pacingThreshold is how many clients a broker may have and tell all of them news at once.
	pacingThreshold = 100
	// roundDelay is how long news waits for a round: the elections that come with it are over then.
	roundDelay = time.Second
	// pushesPerSecond is the pace of a round.
	pushesPerSecond = 200
)

// pushPacer tells news to the resting clients of a crowd one after the other.
//
// A broker's death is several pieces of news, and each costs every client a packet and its acknowledgement. Told to thousands at once, they
// would take the processors for seconds from those who wait for a new leader. A resting client needs none of them soon, since its streams
// are relayed; whose turn comes late is told all in one packet, and who cannot wait gets it with the answer to a ping.
type pushPacer struct {
	more chan struct{} // holds one: somebody waits

	mu      sync.Mutex
	waiting []*control // each at most once, see control.scheduled; guarded by mu
}

func newPushPacer() *pushPacer { return &pushPacer{more: make(chan struct{}, 1)} }

func (r *pushPacer) add(s *control) {
	r.mu.Lock()
	r.waiting = append(r.waiting, s)
	r.mu.Unlock()
	select {
	case r.more <- struct{}{}:
	default:
	}
}

// run tells until ctx ends.
func (r *pushPacer) run(ctx context.Context) {
	pace := rate.NewLimiter(pushesPerSecond, 1)
	for {
		select {
		case <-ctx.Done():
			return
		case <-r.more:
		}
		wait(ctx.Done(), roundDelay)
		r.mu.Lock()
		round := r.waiting
		r.waiting = nil
		r.mu.Unlock()
		for _, s := range round {
			if s.flushScheduled() && pace.Wait(ctx) != nil {
				return
			}
		}
	}
}

// flushControl has the client told what waits for it, if it is connected to this broker.
func (c *conn) flushControl() {
	if ctl := c.control.Load(); ctl != nil {
		ctl.flushNow()
	}
}

// flushNow has what is queued sent out of turn.
func (s *control) flushNow() {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.flush()
}

// schedule has what is queued sent at once, or in the client's turn. Called with mu held.
func (s *control) schedule() {
	switch {
	case !s.c.srv.pacing.Load() || !s.c.idle() || !slices.Contains(s.c.features, protocol.FeatureRelay):
		s.flush()
	case !s.scheduled:
		s.scheduled = true
		s.c.srv.pacer.add(s)
	}
}

// flushScheduled has what is queued sent, and reports whether there was anything.
func (s *control) flushScheduled() bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.scheduled = false
	return s.flush()
}
