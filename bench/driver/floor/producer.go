package floor

import (
	"context"
	"errors"
	"sync"

	"github.com/trunkline/trunkline/bench/driver"
)

const (
	fullBatch       = 256 << 10
	defaultInFlight = 50_000
)

// producer sends a batch when it is full, or when no other is in flight.
type producer struct {
	c         *conn
	topic     topic
	partition int32         // of the messages that name neither one nor a key
	room      chan struct{} // has a token for each message in flight
	ended     chan struct{}

	mu       sync.Mutex
	batch    []byte
	open     []*driver.Message
	flight   [][]*driver.Message
	answered uint64 // the number of batches before those in flight
	err      error
}

// Send implements [driver.Producer].
func (p *producer) Send(ctx context.Context, m *driver.Message) {
	select {
	case p.room <- struct{}{}:
	case <-p.ended:
	case <-ctx.Done():
		m.Refuse(ctx.Err())
		return
	}
	p.mu.Lock()
	defer p.mu.Unlock()
	if p.err != nil {
		m.Refuse(p.err)
		return
	}
	if len(p.open) == 0 {
		p.batch = beginBatch(p.batch[:0], p.topic.id)
	}
	p.batch = order.AppendUint32(order.AppendUint32(p.batch, uint32(p.partitionOf(m))), uint32(len(m.Payload)))
	p.batch, p.open = append(p.batch, m.Payload...), append(p.open, m)
	if len(p.flight) == 0 || len(p.batch) >= fullBatch {
		p.flush()
	}
}

func (p *producer) partitionOf(m *driver.Message) int32 {
	switch {
	case m.Partition != driver.AnyPartition:
		return m.Partition
	case m.Key != nil:
		return int32(driver.KeyPartition(m.Key, p.topic.Partitions))
	}
	return p.partition
}

// flush sends the open batch. The caller holds mu.
func (p *producer) flush() {
	sealBatch(p.batch)
	p.flight, p.open = append(p.flight, p.open), make([]*driver.Message, 0, len(p.open))
	_ = p.c.send(p.batch) // The reader notices a lost connection.
}

// readAnswers fails the remaining messages when the connection ends.
func (p *producer) readAnswers() {
	defer close(p.ended)
	err := p.c.eachAcknowledgement(func(batches uint64) {
		p.mu.Lock()
		done := p.flight[:batches-p.answered]
		p.flight, p.answered = p.flight[len(done):], batches
		if len(p.flight) == 0 && len(p.open) > 0 {
			p.flush()
		}
		p.mu.Unlock()
		p.answer(done, nil)
	})
	p.mu.Lock()
	defer p.mu.Unlock()
	p.err = err
	p.answer(append(p.flight, p.open), err)
}

func (p *producer) answer(batches [][]*driver.Message, err error) {
	for _, messages := range batches {
		for _, m := range messages {
			m.Done(m, driver.Ack{Err: err, Partition: p.partitionOf(m), Offset: driver.NoOffset})
			<-p.room
		}
	}
}

// Close implements [driver.Producer].
func (p *producer) Close(ctx context.Context) error {
	for taken := 0; taken < cap(p.room) && ctx.Err() == nil; taken++ { // Having all tokens means that all messages are answered.
		select {
		case p.room <- struct{}{}:
		case <-p.ended:
		case <-ctx.Done():
		}
	}
	err := p.c.Close()
	<-p.ended
	return errors.Join(err, ctx.Err())
}
