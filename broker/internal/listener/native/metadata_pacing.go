package native

import (
	"context"
	"slices"
	"sync"
	"time"

	"golang.org/x/time/rate"

	"github.com/trunkline/trunkline/internal/wait"
	"github.com/trunkline/trunkline/protocol"
)

const (
	// pacingThreshold is the number of clients above which pushes to idle clients are paced.
	pacingThreshold = 100
	// roundDelay is how long an update waits for a round of pushes, so that the related elections finish first.
	roundDelay = time.Second
	// pushesPerSecond is the rate within a round.
	pushesPerSecond = 200
)

// pushPacer spreads metadata pushes to idle clients over time when a broker has many clients.
//
// A broker's failure causes several updates, and each costs every client a packet and its acknowledgement. Pushing them
// to thousands of clients at once would take the processors for seconds from those that wait for a new leader. An idle
// client needs none of them soon, because its streams are relayed. A client that is served late gets all updates in one
// packet, and one that cannot wait gets them with the reply to a ping.
type pushPacer struct {
	more chan struct{} // capacity 1; signals that waiting is not empty

	mu      sync.Mutex
	waiting []*control // each at most once, see control.scheduled; guarded by mu
}

func newPushPacer() *pushPacer { return &pushPacer{more: make(chan struct{}, 1)} }

func (r *pushPacer) add(s *control) {
	r.mu.Lock()
	r.waiting = append(r.waiting, s)
	r.mu.Unlock()
	wait.Signal(r.more)
}

// run performs rounds of pushes until ctx ends.
func (r *pushPacer) run(ctx context.Context) {
	pace := rate.NewLimiter(pushesPerSecond, 1)
	for {
		select {
		case <-ctx.Done():
			return
		case <-r.more:
		}
		wait.For(ctx, roundDelay)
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

// flushControl sends the pending updates of a client that is connected to this broker.
func (c *conn) flushControl() {
	if ctl := c.control.Load(); ctl != nil {
		ctl.flushNow()
	}
}

// flushNow sends the queued frames without waiting for a round.
func (s *control) flushNow() {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.flush()
}

// schedule sends the queued frames at once, or in the next round if the client is paced. Called with mu held.
func (s *control) schedule() {
	switch {
	case !s.c.srv.pacing.Load() || !s.c.idle() || !slices.Contains(s.c.features, protocol.FeatureRelay):
		s.flush()
	case !s.scheduled:
		s.scheduled = true
		s.c.srv.pacer.add(s)
	}
}

// flushScheduled sends the queued frames in a round, and reports whether there were any.
func (s *control) flushScheduled() bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.scheduled = false
	return s.flush()
}
