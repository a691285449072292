package trunkline

import (
	"context"
	"errors"
	"fmt"

	"github.com/trunkline/trunkline/bench/driver"
	"github.com/trunkline/trunkline/client"
	"github.com/trunkline/trunkline/internal/background"
)

var _ driver.KeyValueStore = (*system)(nil)

// Features is what [driver.Has] asks.
func (Driver) Features() []driver.Feature {
	return []driver.Feature{driver.Topics, driver.Buckets, driver.KeyFilters, driver.MQTT}
}

// CreateBucket creates a bucket of one partition.
func (s *system) CreateBucket(ctx context.Context, name string, replicas int) error {
	_, err := s.admin.Admin().CreateBucket(ctx, name, client.BucketSpec{Replicas: replicas})
	return err
}

// DeleteBucket deletes the bucket's topic.
func (s *system) DeleteBucket(ctx context.Context, name string) error {
	return s.DeleteTopic(ctx, name)
}

// bucket is a client with the SDK's defaults.
type bucket struct {
	client *client.Client
	bucket *client.Bucket
}

// Bucket opens a bucket with a client of its own.
func (s *system) Bucket(ctx context.Context, name string) (driver.Bucket, error) {
	c, err := s.connect(ctx, "trunkbench client of "+name)
	if err != nil {
		return nil, err
	}
	b, err := c.Bucket(ctx, name)
	if err != nil {
		return nil, errors.Join(err, c.Close(ctx))
	}
	return bucket{c, b}, nil
}

func (b bucket) Put(ctx context.Context, key string, value []byte) (uint64, error) {
	revision, err := b.bucket.Put(ctx, key, value)
	return uint64(revision), err
}

func (b bucket) Get(ctx context.Context, key string) ([]byte, uint64, error) {
	e, err := b.bucket.Get(ctx, key)
	if err != nil {
		return nil, 0, err
	}
	return e.Value, uint64(e.Revision), nil
}

func (b bucket) Close(ctx context.Context) error { return b.client.Close(ctx) }

// subscriber is a reader of one key, with a client of its own.
type subscriber struct {
	client *client.Client
	stop   func() // ends the deliveries
}

func (s *system) subscriber(ctx context.Context, opts driver.ConsumerOptions) (driver.Consumer, error) {
	c, err := s.connect(ctx, fmt.Sprintf("trunkbench subscriber %d", opts.ID))
	if err != nil {
		return nil, err
	}
	reader, err := c.Reader(ctx, opts.Topic, client.StartAt(client.Latest()), client.WithKeys(client.Key(string(opts.Key))))
	if err != nil {
		return nil, errors.Join(err, c.Close(ctx))
	}
	return subscriber{c, background.Go(context.WithoutCancel(ctx), func(ctx context.Context) {
		for m, err := range reader.Messages(ctx) {
			if err != nil {
				if ctx.Err() == nil {
					opts.Failed(err)
				}
				return
			}
			opts.Deliver(&driver.Delivery{Partition: int32(m.Partition), Offset: int64(m.Offset), Payload: m.Value})
		}
	})}, nil
}

func (s subscriber) Close(ctx context.Context) error {
	s.stop()
	return s.client.Close(ctx)
}
