package queue

import (
	"context"
	"errors"
	"sync"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/trunkline/trunkline/internal/engine/consume/consumetest"
	"github.com/trunkline/trunkline/internal/engine/state"
	"github.com/trunkline/trunkline/protocol"
	"github.com/trunkline/trunkline/protocol/batch"
)

// fakePublisher is a Publisher for topics with one partition.
type fakePublisher struct {
	mu            sync.Mutex
	topics        map[string]*consumetest.Partition
	lostReplies   int // so many answers of Append
	maxBatchBytes int // bytes of a batch; 0: any
}

func (p *fakePublisher) Find(topic string, _ uint64) (protocol.TopicPartition, error) {
	p.mu.Lock()
	defer p.mu.Unlock()
	if p.topics[topic] == nil {
		return protocol.TopicPartition{}, protocol.ErrTopicNotFound
	}
	return protocol.TopicPartition{Topic: protocol.TopicID(len(topic))}, nil
}

func (p *fakePublisher) at(to protocol.TopicPartition) *consumetest.Partition {
	for name, log := range p.topics {
		if protocol.TopicID(len(name)) == to.Topic {
			return log
		}
	}
	return nil
}

func (p *fakePublisher) Open(ctx context.Context, to protocol.TopicPartition, id protocol.ProducerID, epoch protocol.ProducerEpoch) (protocol.Sequence, error) {
	p.mu.Lock()
	defer p.mu.Unlock()
	r, err := p.at(to).Do(ctx, state.ProducerOpen(id, epoch))
	return protocol.Sequence(r.A), err
}

func (p *fakePublisher) Publish(_ context.Context, to protocol.TopicPartition, b []byte) (protocol.Offset, error) {
	p.mu.Lock()
	defer p.mu.Unlock()
	if p.maxBatchBytes > 0 && len(b) > p.maxBatchBytes {
		return 0, protocol.Errorf(protocol.CodeBatchTooLarge, "%d bytes", len(b))
	}
	first, _, err := p.at(to).Put(b)
	if p.lostReplies > 0 && err == nil {
		p.lostReplies--
		return 0, errors.New("the answer was lost")
	}
	return first, err
}

// records returns the records of a topic, with their headers as a map.
func (p *fakePublisher) records(t *testing.T, topic string) (all []map[string]string) {
	p.mu.Lock()
	defer p.mu.Unlock()
	raw, err := p.topics[topic].Read(0, 1<<20, nil)
	require.NoError(t, err)
	for len(raw) > 0 {
		var one []byte
		one, raw, err = batch.Split(raw)
		require.NoError(t, err)
		it, err := batch.Records(one, batch.ReadOptions{})
		require.NoError(t, err)
		for r, ok := it.Next(); ok; r, ok = it.Next() {
			m := map[string]string{"": string(r.Value)}
			for _, h := range r.Headers {
				m[h.Key] = string(h.Value)
			}
			all = append(all, m)
		}
	}
	return all
}
