package client

import (
	"context"
	"fmt"
	"slices"

	"github.com/trunkline/trunkline/protocol"
)

// pendingCommit is what one call of Commit waits for.
type pendingCommit struct {
	s       *consumer
	targets []commitTarget // not decided yet
	lost    bool           // something was acknowledged and will not be committed
}

// commitTarget is how far a turn is to be committed.
type commitTarget struct {
	t  *assignment
	to protocol.Offset
}

// Commit waits until everything acknowledged before the call, and contiguous, is committed on a majority.
// It returns ErrPartitionLost if some of it can not be any more, because the partition went to another
// consumer first. It does so when the rest is committed, and tells each loss once, also one from before the
// call.
func (s *Subscription) Commit(ctx context.Context) error {
	c := s.s.beginCommit()
	for {
		changed := c.poll()
		switch {
		case len(c.targets) > 0:
		case c.lost:
			return ErrPartitionLost
		default:
			return nil
		}
		select {
		case <-changed:
		case <-s.s.ctx.Done():
			return c.abortError(context.Cause(s.s.ctx))
		case <-ctx.Done():
			return c.abortError(contextErr(ctx))
		}
	}
}

// beginCommit has everything committed that is acknowledged, and returns what that is.
func (s *consumer) beginCommit() *pendingCommit {
	s.mu.Lock()
	defer s.mu.Unlock()
	c := &pendingCommit{s: s}
	for _, pc := range s.partitions {
		f := pc.mode.(*subscriptionPartition)
		c.lost = c.lost || f.lost != 0
		f.lost = 0
		for _, t := range []*assignment{f.assignment, f.last} {
			if t != nil && t.win.Prefix() > t.committed {
				c.targets = append(c.targets, commitTarget{t, t.win.Prefix()})
				f.ackNow = true
				f.wakeWriter()
			}
		}
	}
	return c
}

// poll takes out the targets that are decided and returns what is closed when there is news of the others.
func (c *pendingCommit) poll() <-chan struct{} {
	c.s.mu.Lock()
	defer c.s.mu.Unlock()
	c.targets = slices.DeleteFunc(c.targets, func(x commitTarget) bool {
		committed := x.t.committed >= x.to
		if !committed && x.t.final {
			c.lost = true
			if f := x.t.f; f.lost == x.t.activation {
				f.lost = 0
			}
		}
		return committed || x.t.final
	})
	return c.s.changed
}

// abortError is the error of a commit that ends before everything is decided.
func (c *pendingCommit) abortError(cause error) error {
	if c.lost {
		return fmt.Errorf("trunkline: commit: %w (%w)", cause, ErrPartitionLost)
	}
	return fmt.Errorf("trunkline: commit: %w", cause)
}
