package fakebroker

import (
	"context"

	"github.com/trunkline/trunkline/internal/engine/state"
	"github.com/trunkline/trunkline/internal/engine/topicrules"
	"github.com/trunkline/trunkline/protocol"
	"github.com/trunkline/trunkline/protocol/batch"
)

// publisher writes dead letters, forwards and receipts straight into the shared logs, whichever node leads them.
type publisher struct{ c *Cluster }

// Find implements queue.Publisher.
func (k publisher) Find(topic string, hint uint64) (protocol.TopicPartition, error) {
	k.c.mu.Lock()
	defer k.c.mu.Unlock()
	t := k.c.topics[topic]
	if t == nil || len(t.parts) == 0 {
		return protocol.TopicPartition{}, protocol.Errorf(protocol.CodeTopicNotFound, "there is no topic %q", topic)
	}
	return t.parts[hint%uint64(len(t.parts))].tp, topicrules.CheckDestination(k.c.named(topic))
}

// Open implements queue.Publisher.
func (k publisher) Open(
	_ context.Context, to protocol.TopicPartition, id protocol.ProducerID, epoch protocol.ProducerEpoch,
) (protocol.Sequence, error) {
	k.c.mu.Lock()
	defer k.c.mu.Unlock()
	p, err := k.c.partition(to)
	if err != nil {
		return 0, err
	}
	opened, err := p.do(state.ProducerOpen(id, epoch))
	return protocol.Sequence(opened.A), err
}

// Publish implements queue.Publisher.
func (k publisher) Publish(_ context.Context, to protocol.TopicPartition, b []byte) (protocol.Offset, error) {
	h, err := batch.ParseHeader(b)
	if err != nil {
		return 0, err
	}
	k.c.mu.Lock()
	defer k.c.mu.Unlock()
	p, err := k.c.partition(to)
	if err != nil {
		return 0, err
	}
	ack, err := p.append(b, h)
	return ack.BaseOffset, err
}

// Enabled implements queue.DefaultDeadLetters.
func (publisher) Enabled() bool { return true }

// Create implements queue.DefaultDeadLetters.
func (k publisher) Create(_ context.Context, source protocol.TopicID) error {
	k.c.mu.Lock()
	defer k.c.mu.Unlock()
	t := k.c.topic(source)
	if t.name == "" {
		return protocol.ErrTopicNotFound
	}
	if name := protocol.DefaultDeadLetterTopic(t.name); k.c.topics[name] == nil {
		k.c.createTopic(name, 1).configure(topicrules.DefaultDeadLetterConfig())
		k.c.topics[name].deadLettersOf = source
		k.c.publish()
	}
	return nil
}
