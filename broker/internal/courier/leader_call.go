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
	// attemptLimit is how long a leader may take to answer. It is a backstop: one that is lost is known sooner.
	attemptLimit = 30 * time.Second
	// lastWords is how long a leader that was replaced may still answer what it had.
	lastWords = 20 * time.Millisecond
	// complainAfter is when an errand that does not succeed is worth a line in the log, complainEvery how often there is one.
	complainAfter = 10 * time.Second
	complainEvery = time.Minute
)

// errand is one thing to be done by the leader of a partition, whoever that is.
type errand struct {
	to    protocol.TopicPartition
	size  int // bytes that it takes while it is tried
	here  func(context.Context, backend.Partition) error
	there func(context.Context, protocol.BrokerID) error

	begun time.Time
	asked wire.Leader // whom it was tried on last
	hint  wire.Leader // the newest leader that another broker named
}

// carry tries an errand until there is an answer that lasts, or ctx ends.
func (c *Courier) carry(ctx context.Context, e *errand) error {
	ctx, done, err := c.begin(ctx)
	if err != nil {
		return err
	}
	defer done()
	e.begun = time.Now()
	for pause := retryMin; ; pause = min(2*pause, retryMax) {
		err := c.try(ctx, e)
		switch {
		case err == nil:
			return nil
		case lasting(err) != nil:
			return lasting(err)
		case ctx.Err() != nil:
			return fmt.Errorf("courier: partition %s: %w; the last attempt: %v", e.to, context.Cause(ctx), err) //nolint:errorlint // not an answer
		}
		c.complain(e, err)
		if e.learn(err) || c.await(ctx, e, pause) {
			pause = retryMin
		}
	}
}

// complain logs why an errand takes long, for one of all that do.
func (c *Courier) complain(e *errand, err error) {
	now, last := time.Now(), c.complained.Load()
	if now.Sub(e.begun) < complainAfter || last != nil && now.Sub(*last) < complainEvery || !c.complained.CompareAndSwap(last, &now) {
		return
	}
	topic, _ := c.cfg.Meta.Topic(e.to.Topic)
	c.cfg.Log.Warn("cannot append to a partition; retrying", "topic", topic.Name, "partition", uint32(e.to.Partition),
		"leader", uint64(e.asked.Leader), "for", now.Sub(e.begun), "err", err)
}

// lasting returns the answer that another attempt would get as well, nil if err is none.
func lasting(err error) error {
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
func (c *Courier) try(ctx context.Context, e *errand) error {
	leave, err := c.rooms.enter(ctx, e.to, e.size)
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
	ctx, cancel := context.WithTimeout(ctx, attemptLimit)
	defer cancel()
	defer c.moves.After(e.asked, func() { time.AfterFunc(lastWords, cancel) })()
	switch e.asked.Leader {
	case 0:
		return protocol.Errorf(protocol.CodeUnavailable, "no known leader")
	case c.cfg.Self:
		p, ok := c.cfg.Partitions.Partition(e.to)
		if !ok {
			return protocol.Errorf(protocol.CodeUnavailable, "this broker has no replica now")
		}
		return e.here(ctx, p)
	}
	return e.there(ctx, e.asked.Leader)
}

// learn reports whether a broker that does not lead has named a newer leader than the one that was asked.
func (e *errand) learn(err error) bool {
	var pe *protocol.Error
	if !errors.As(err, &pe) || pe.Code != protocol.CodeNotLeader || pe.Leader == 0 || pe.Epoch <= e.asked.Epoch {
		return false
	}
	e.hint.Leader, e.hint.Epoch = pe.Leader, pe.Epoch
	return true
}

// await waits until there is a newer leader than the one that was asked, which it reports, or until pause is over.
func (c *Courier) await(ctx context.Context, e *errand, pause time.Duration) bool {
	moved := make(chan struct{})
	defer c.moves.After(wire.Leader{Topic: e.to.Topic, Partition: e.to.Partition, Epoch: e.asked.Epoch}, func() { close(moved) })()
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
