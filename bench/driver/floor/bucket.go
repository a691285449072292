package floor

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"sync"

	"github.com/trunkline/trunkline/bench/driver"
)

// bucket has the least that a put or a linearizable get must send and wait for. The nodes keep no index, so the values
// stay in this process.
type bucket struct {
	puts, gets driver.Producer
	values     *values
}

type values struct {
	mu    sync.Mutex
	byKey map[string]revised
}

type revised struct {
	value    []byte
	revision uint64
}

var _ driver.KeyValueStore = (*system)(nil)

// CreateBucket implements [driver.KeyValueStore].
func (s *system) CreateBucket(ctx context.Context, name string, replicas int) error {
	return s.CreateTopic(ctx, driver.Topic{Name: name, Partitions: 1, Replicas: replicas})
}

// DeleteBucket implements [driver.KeyValueStore].
func (s *system) DeleteBucket(ctx context.Context, name string) error {
	return s.DeleteTopic(ctx, name)
}

// Bucket connects to the first node.
func (s *system) Bucket(ctx context.Context, name string) (driver.Bucket, error) {
	t, err := s.topic(name)
	if err != nil {
		return nil, err
	}
	b := &bucket{values: t.values}
	if b.puts, err = s.producer(ctx, t, driver.ProducerOptions{}); err != nil {
		return nil, err
	}
	t.id = unsavedTopic
	if b.gets, err = s.producer(ctx, t, driver.ProducerOptions{}); err != nil {
		return nil, errors.Join(err, b.puts.Close(ctx))
	}
	return b, nil
}

// commit returns when a majority of the nodes has answered for a payload.
func commit(ctx context.Context, p driver.Producer, payload []byte) error {
	answer := make(chan error, 1)
	p.Send(ctx, &driver.Message{Payload: payload, Done: func(_ *driver.Message, a driver.Ack) { answer <- a.Err }})
	return <-answer
}

// Put implements [driver.Bucket].
func (b *bucket) Put(ctx context.Context, key string, value []byte) (uint64, error) {
	record := slices.Concat([]byte(key), value)
	if err := commit(ctx, b.puts, record); err != nil {
		return 0, err
	}
	b.values.mu.Lock()
	defer b.values.mu.Unlock()
	next := revised{record[len(key):], b.values.byKey[key].revision + 1}
	b.values.byKey[key] = next
	return next.revision, nil
}

// Get implements [driver.Bucket].
func (b *bucket) Get(ctx context.Context, key string) ([]byte, uint64, error) {
	if err := commit(ctx, b.gets, []byte(key)); err != nil {
		return nil, 0, err
	}
	b.values.mu.Lock()
	defer b.values.mu.Unlock()
	latest, exists := b.values.byKey[key]
	if !exists {
		return nil, 0, fmt.Errorf("there is no key %s", key)
	}
	return latest.value, latest.revision, nil
}

// Close implements [driver.Bucket].
func (b *bucket) Close(ctx context.Context) error {
	return errors.Join(b.puts.Close(ctx), b.gets.Close(ctx))
}
