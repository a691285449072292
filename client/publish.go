package client

import (
	"context"
	"errors"
	"sync"
)

// Publish publishes one record to a topic and waits for its result, as Producer.Publish does, by a producer that the client keeps for the topic.
// A topic that was deleted and created again is found again.
func (c *Client) Publish(ctx context.Context, topic string, r Record) (Receipt, error) {
	for first := true; ; first = false {
		p, err := c.producerOf(ctx, topic)
		if err != nil {
			return Receipt{}, &PublishError{Outcome: NotAppended, Topic: topic, Err: err}
		}
		receipt, err := p.Publish(ctx, r)
		var pe *PublishError
		gone := errors.Is(err, ErrTopicNotFound) || errors.Is(err, ErrClosed)
		if gone {
			c.dropProducer(ctx, topic, p)
		}
		if !gone || !first || !errors.As(err, &pe) || pe.Outcome != NotAppended {
			return receipt, err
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
	p, err := c.Producer(ctx, topic)
	if err != nil {
		return nil, err
	}
	c.mu.Lock()
	other := c.producers[topic]
	if other == nil {
		c.producers[topic] = p
	}
	c.mu.Unlock()
	if other != nil { // another call was faster
		return other, p.Close(ctx)
	}
	return p, nil
}

// dropProducer forgets a producer whose topic is gone.
func (c *Client) dropProducer(ctx context.Context, topic string, p *Producer) {
	c.mu.Lock()
	mine := c.producers[topic] == p
	if mine {
		delete(c.producers, topic)
	}
	c.mu.Unlock()
	if mine {
		_ = p.Close(ctx) // it has failed already
	}
}

// PublishResult is what became of one record: a receipt, or a *PublishError.
type PublishResult struct {
	Receipt
	Err error
}

// PublishResults are the results of several records, in their order.
type PublishResults []PublishResult

// FirstErr returns the error of the first record that failed, nil if none did.
func (r PublishResults) FirstErr() error {
	for i := range r {
		if r[i].Err != nil {
			return r[i].Err
		}
	}
	return nil
}

// PublishAll publishes records, as many at a time as the buffer takes, and waits for all results. Some may fail while others are committed.
func (p *Producer) PublishAll(ctx context.Context, records ...Record) PublishResults {
	results := make(PublishResults, len(records))
	var wg sync.WaitGroup
	wg.Add(len(records))
	for i := range records {
		done := func(r Receipt, err error) {
			results[i] = PublishResult{r, err}
			wg.Done()
		}
		if err := p.Send(ctx, records[i], done); err != nil {
			done(Receipt{}, err)
		}
	}
	for _, l := range *p.partitions.Load() {
		l.skipLinger()
	}
	wg.Wait()
	return results
}
