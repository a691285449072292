package leaderclient

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"time"

	"github.com/trunkline/trunkline/broker/internal/peer/routing"
	"github.com/trunkline/trunkline/internal/engine/state"
	"github.com/trunkline/trunkline/protocol"
	"github.com/trunkline/trunkline/protocol/wire"
)

const (
	// retryMin and retryMax bound the backoff between attempts while no newer leader is known.
	retryMin = 10 * time.Millisecond
	retryMax = time.Second
	// attemptTimeout is how long a leader may take to answer. It is a backstop, because a lost leader is detected
	// sooner.
	attemptTimeout = 30 * time.Second
	// deposedGrace is how long a replaced leader may still answer.
	deposedGrace = 20 * time.Millisecond
	// A call that has not succeeded after warnAfter is logged, at most once per warnInterval.
	warnAfter    = 10 * time.Second
	warnInterval = time.Minute
)

// leaderCall is an operation for the leader of a partition, whichever broker that is.
type leaderCall struct {
	to     protocol.TopicPartition
	size   int // bytes in flight during an attempt
	local  func(context.Context, routing.Partition) error
	remote func(context.Context, protocol.BrokerID) error
	// unlimited exempts the call from the limiter. A request may wait for others, which must not wait for its place.
	unlimited bool
	// failsOnFullDisk makes CodeDiskReserve final, unless an earlier attempt may still arrive.
	failsOnFullDisk bool

	started time.Time
	tried   wire.Leader // the leader of the last attempt
}

// callLeader retries a call until it succeeds, fails permanently or ctx ends.
func (c *Client) callLeader(ctx context.Context, e *leaderCall) error {
	ctx, done, err := c.begin(ctx)
	if err != nil {
		return err
	}
	defer done()
	e.started = time.Now()
	finder := c.leaders.Finder(e.to)
	unanswered := false
	for pause := retryMin; ; pause = min(2*pause, retryMax) {
		err := c.try(ctx, e, finder)
		switch {
		case err == nil:
			return nil
		case unanswered && state.IsFull(err):
			return fmt.Errorf("%w (%w)", permanentError(err), state.ErrEarlierAttempt)
		case e.failsOnFullDisk && !unanswered && errors.Is(err, protocol.ErrDiskReserve):
			return err
		case permanentError(err) != nil:
			return permanentError(err)
		case ctx.Err() != nil:
			return fmt.Errorf("leaderclient: partition %s: %w; the last attempt: %v", e.to, context.Cause(ctx), err) //nolint:errorlint // not an answer
		}
		if pe, ok := errors.AsType[*protocol.Error](err); !ok || pe.Code.Outcome() == protocol.Unknown {
			unanswered = true
		}
		c.warnSlow(e, err)
		if errors.Is(err, protocol.ErrNotLeader) {
			finder.Redirect(err)
		}
		if finder.Await(ctx, pause/2+rand.N(pause/2)) {
			pause = retryMin
		}
	}
}

// warnSlow logs why a call is slow. The rate limit is shared by all calls.
func (c *Client) warnSlow(e *leaderCall, err error) {
	now, last := time.Now(), c.lastWarning.Load()
	if now.Sub(e.started) < warnAfter || last != nil && now.Sub(*last) < warnInterval || !c.lastWarning.CompareAndSwap(last, &now) {
		return
	}
	topic, _ := c.cfg.Meta.Topic(e.to.Topic)
	c.cfg.Log.Warn("cannot append to a partition; retrying", "topic", topic.Name, "partition", uint32(e.to.Partition),
		"leader", uint64(e.tried.Leader), "for", now.Sub(e.started), "err", err)
}

// permanentError returns the error that another attempt would get as well, or nil if a retry may succeed.
func permanentError(err error) error {
	var pe *protocol.Error
	if !errors.As(err, &pe) {
		return nil
	}
	switch pe.Code {
	case protocol.CodeOutOfSequence: // nobody will send what is missing: a producer appends one batch after the other
		return protocol.Errorf(protocol.CodeProducerUnknown, "the partition has forgotten batches of the producer: %s", pe.Message)
	case protocol.CodeProducerUnknown:
		return pe
	}
	if pe.Code.Retryable() || pe.Code.Outcome() == protocol.Unknown {
		return nil
	}
	return pe
}

// try makes one attempt on the current leader.
func (c *Client) try(ctx context.Context, e *leaderCall, finder *routing.LeaderFinder) error {
	if !e.unlimited {
		leave, err := c.limiter.acquire(ctx, e.to, e.size)
		if err != nil {
			return err
		}
		defer leave()
	}
	if _, known := c.cfg.Meta.Topic(e.to.Topic); !known && c.cfg.Meta.Deleted(e.to.Topic) {
		return protocol.Errorf(protocol.CodeTopicNotFound, "topic %d was deleted", e.to.Topic)
	}
	e.tried = finder.Next()
	ctx, cancel := context.WithTimeout(ctx, attemptTimeout)
	defer cancel()
	defer c.leaders.After(e.tried, func() { time.AfterFunc(deposedGrace, cancel) })()
	switch e.tried.Leader {
	case 0:
		return protocol.Errorf(protocol.CodeUnavailable, "no known leader")
	case c.cfg.Self:
		if err := c.cfg.Wake(e.to); err != nil {
			return err
		}
		p, ok := c.cfg.Partitions.Partition(e.to)
		if !ok {
			return protocol.Errorf(protocol.CodeUnavailable, "this broker has no replica now")
		}
		return e.local(ctx, p)
	}
	return e.remote(ctx, e.tried.Leader)
}
