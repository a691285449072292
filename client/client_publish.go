package client

import (
	"context"
	"errors"
	"slices"

	"github.com/trunkline/trunkline/internal/xslices"
	"github.com/trunkline/trunkline/protocol"
)

// Publish publishes one record to a topic and waits for the result, like [Producer.Publish], using a producer that the
// client keeps for that topic. If the topic has been deleted and re-created, the record goes to the new topic.
func (c *Client) Publish(ctx context.Context, topic string, r Record) (Receipt, error) {
	for first := true; ; first = false {
		p, err := c.producerOf(ctx, topic)
		if err != nil {
			return Receipt{}, &PublishError{Outcome: NotAppended, Topic: topic, Err: err}
		}
		receipt, err := p.Publish(ctx, r)
		if isProducerGone(err) {
			c.dropProducer(ctx, topic, p)
		}
		if !first || !needsNewProducer(err) {
			return receipt, err
		}
	}
}

// isProducerGone reports whether an error says that a producer is closed, or that its topic has been deleted.
func isProducerGone(err error) bool {
	return errors.Is(err, ErrTopicNotFound) || errors.Is(err, ErrClosed)
}

// needsNewProducer reports whether a record failed because its producer is gone, and is certainly not in the log.
// Another producer can then publish it without the risk of a duplicate.
func needsNewProducer(err error) bool {
	pe, ok := errors.AsType[*PublishError](err)
	return ok && pe.Outcome == NotAppended && isProducerGone(pe)
}

// PublishAll is [Producer.PublishAll] with the producer that [Client.Publish] uses.
func (c *Client) PublishAll(ctx context.Context, topic string, records ...Record) PublishResults {
	for first := true; ; first = false {
		p, err := c.producerOf(ctx, topic)
		if err != nil {
			return slices.Repeat(PublishResults{{Err: &PublishError{Outcome: NotAppended, Topic: topic, Err: err}}}, len(records))
		}
		results := p.PublishAll(ctx, records...)
		n := xslices.Count(results, func(r PublishResult) bool { return needsNewProducer(r.Err) })
		if n > 0 {
			c.dropProducer(ctx, topic, p)
		}
		if n < len(results) || !first {
			return results
		}
	}
}

// producerOf returns the client's own producer for a topic.
func (c *Client) producerOf(ctx context.Context, topic string) (*Producer, error) {
	c.mu.Lock()
	p := c.producers[topic]
	c.mu.Unlock()
	if p != nil {
		return p, nil
	}
	p, err := c.Producer(ctx, topic, WithOverloadPolicy(c.overloadPolicy), func(cfg *producerConfig) { cfg.keptByClient = true })
	if err != nil {
		return nil, err
	}
	c.mu.Lock()
	other := c.producers[topic]
	if other == nil && !p.dropped.Load() {
		c.producers[topic] = p
	}
	c.mu.Unlock()
	if other != nil { // another call was faster
		return other, p.Close(ctx)
	}
	return p, nil
}

// dropProducer forgets and closes one of the client's own producers, whose topic is gone.
func (c *Client) dropProducer(ctx context.Context, topic string, p *Producer) {
	c.mu.Lock()
	first := !p.dropped.Swap(true)
	if c.producers[topic] == p {
		delete(c.producers, topic)
	}
	c.mu.Unlock()
	if first {
		_ = p.Close(ctx) // Each of its records has a caller, who gets the error.
	}
}

// closedErr returns why a producer that is closing takes no record.
func (p *Producer) closedErr() error {
	if p.dropped.Load() {
		return protocol.Errorf(protocol.CodeTopicNotFound, "topic %q was deleted", p.topic)
	}
	return ErrClosed
}
