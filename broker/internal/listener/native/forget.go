package native

import (
	"context"
	"time"

	"github.com/trunkline/trunkline/internal/state"
	"github.com/trunkline/trunkline/protocol"
)

const (
	// settledFor is how long a leader must have led before it forgets a subscription: its consumers have come by then, if it has any.
	settledFor = time.Minute
	// forgetTimeout bounds forgetting one.
	forgetTimeout = 5 * time.Second
)

// UseSubscription notes that a subscription is in use on a partition that is led here. It does not wait.
func (s *Server) UseSubscription(tp protocol.TopicPartition, subscription string) {
	p, err := s.cfg.Find(tp)
	if err != nil {
		return
	}
	if c, ok := p.Cursor(subscription); ok { // if it is deleted in this moment, its consumers begin it anew where it was
		p.Propose(state.CursorOpen(subscription, c.Offset), func(state.Result, error) {}) // there will be another use, or there is none
	}
}

// ForgetSubscription deletes a subscription on a partition that is led here if nobody has used it since a time, and nobody does.
func (s *Server) ForgetSubscription(ctx context.Context, tp protocol.TopicPartition, subscription string, since time.Time) {
	p, err := s.cfg.Find(tp)
	if err != nil || p.LedFor() < settledFor {
		return
	}
	ctx, cancel := context.WithTimeout(ctx, forgetTimeout)
	defer cancel()
	unlock, err := s.registry.Lock(ctx, tp.Topic, subscription)
	if err != nil {
		return
	}
	defer unlock()
	release, err := s.reserve(tp, subscription)
	if err != nil {
		return
	}
	defer release()
	var r state.Result
	if err = s.registry.Remove(ctx, tp.Topic, subscription); err == nil { // any cursor that stays restores the record
		r, err = p.Do(ctx, state.CursorForget(subscription, since.UnixMilli()))
	}
	switch {
	case err != nil:
		s.cfg.Log.Debug("deleting an unused subscription failed", "partition", tp, "subscription", subscription, "err", err)
	case r.A == 1:
		s.cfg.Log.Info("unused subscription deleted", "partition", tp, "subscription", subscription, "since", since)
	}
}
