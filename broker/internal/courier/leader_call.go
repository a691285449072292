package courier

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"time"

	"github.com/trunkline/trunkline/broker/internal/backend"
	"github.com/trunkline/trunkline/protocol"
	"github.com/trunkline/trunkline/protocol/wire"
)

const (
	// retryMin and retryMax are between attempts while no newer leader is known.
	retryMin = 10 * time.Millisecond
	retryMax = time.Second
	// attemptTimeout is how long a leader may take to answer. It is a backstop: one that is lost is known sooner.
	attemptTimeout = 30 * time.Second
	// deposedGrace is how long a leader that was replaced may still answer what it had.
	deposedGrace = 20 * time.Millisecond
	// warnAfter is when an errand that does not succeed is worth a line in the log, complainEvery how often there is one.
	warnAfter    = 10 * time.Second
	warnInterval = time.Minute
)

// leaderCall is one thing to be done by the leader of a partition, whoever that is.
type leaderCall struct {
	to     protocol.TopicPartition
	size   int // bytes that it takes while it is tried
	local  func(context.Context, backend.Partition) error
	remote func(context.Context, protocol.BrokerID) error

	started time.Time
	asked   wire.Leader // whom it was tried on last
	hint    wire.Leader // the newest leader that another broker named
}

// callLeader tries an errand until there is an answer that lasts, or ctx ends.
func (c *Courier) callLeader(ctx context.Context, e *leaderCall) error {
	ctx, done, err := c.begin(ctx)
	if err != nil {
		return err
	}
	defer done()
	e.started = time.Now()
	for pause := retryMin; ; pause = min(2*pause, retryMax) {
		err := c.try(ctx, e)
		switch {
		case err == nil:
			return nil
		case permanentError(err) != nil:
			return permanentError(err)
		case ctx.Err() != nil:
			return fmt.Errorf("courier: partition %s: %w; the last attempt: %v", e.to, context.Cause(ctx), err) //nolint:errorlint // not an answer
		}
		c.warnSlow(e, err)
		if e.learn(err) || c.await(ctx, e, pause) {
			pause = retryMin
		}
	}
}

// warnSlow logs why an errand takes long, for one of all that do.
func (c *Courier) warnSlow(e *leaderCall, err error) {
	now, last := time.Now(), c.lastWarning.Load()
	if now.Sub(e.started) < warnAfter || last != nil && now.Sub(*last) < warnInterval || !c.lastWarning.CompareAndSwap(last, &now) {
		return
	}
	topic, _ := c.cfg.Meta.Topic(e.to.Topic)
	c.cfg.Log.Warn("cannot append to a partition; retrying", "topic", topic.Name, "partition", uint32(e.to.Partition),
		"leader", uint64(e.asked.Leader), "for", now.Sub(e.started), "err", err)
}

// permanentError returns the answer that another attempt would get as well, nil if err is none.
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
	case protocol.CodeUnauthorized: // its tokens are being replaced
		return nil
	}
	if pe.Code.Retryable() || pe.Code.Outcome() == protocol.Unknown {
		return nil
	}
	return pe
}

// try asks whoever leads now.
func (c *Courier) try(ctx context.Context, e *leaderCall) error {
	leave, err := c.limiter.acquire(ctx, e.to, e.size)
	if err != nil {
		return err
	}
	defer leave()
	if _, known := c.cfg.Meta.Topic(e.to.Topic); !known && c.cfg.Meta.Deleted(e.to.Topic) {
		return protocol.Errorf(protocol.CodeTopicNotFound, "topic %d was deleted", e.to.Topic)
	}
	e.asked = wire.Leader{Topic: e.to.Topic, Partition: e.to.Partition}
	e.asked.Leader, e.asked.Epoch = c.cfg.Leaders.Leader(e.to)
	if e.hint.Epoch > e.asked.Epoch {
		e.asked.Leader, e.asked.Epoch = e.hint.Leader, e.hint.Epoch
	}
	ctx, cancel := context.WithTimeout(ctx, attemptTimeout)
	defer cancel()
	defer c.leaders.After(e.asked, func() { time.AfterFunc(deposedGrace, cancel) })()
	switch e.asked.Leader {
	case 0:
		return protocol.Errorf(protocol.CodeUnavailable, "no known leader")
	case c.cfg.Self:
		p, ok := c.cfg.Partitions.Partition(e.to)
		if !ok {
			return protocol.Errorf(protocol.CodeUnavailable, "this broker has no replica now")
		}
		return e.local(ctx, p)
	}
	return e.remote(ctx, e.asked.Leader)
}

// learn reports whether a broker that does not lead has named a newer leader than the one that was asked.
func (e *leaderCall) learn(err error) bool {
	var pe *protocol.Error
	if !errors.As(err, &pe) || pe.Code != protocol.CodeNotLeader || pe.Leader == 0 || pe.Epoch <= e.asked.Epoch {
		return false
	}
	e.hint.Leader, e.hint.Epoch = pe.Leader, pe.Epoch
	return true
}

// await waits until there is a newer leader than the one that was asked, which it reports, or until pause is over.
func (c *Courier) await(ctx context.Context, e *leaderCall, pause time.Duration) bool {
	moved := make(chan struct{})
	defer c.leaders.After(wire.Leader{Topic: e.to.Topic, Partition: e.to.Partition, Epoch: e.asked.Epoch}, func() { close(moved) })()
	timer := time.NewTimer(pause/2 + rand.N(pause/2))
	defer timer.Stop()
	select {
	case <-moved:
		return true
	case <-timer.C:
	case <-ctx.Done():
	}
	return false
}
