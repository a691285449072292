package jetstream

import (
	"context"
	"fmt"

	"github.com/nats-io/nats.go"
	"github.com/nats-io/nats.go/jetstream"

	"github.com/trunkline/trunkline/bench/driver"
)

// bucketPrefix begins the name of the stream that holds a bucket.
const bucketPrefix = "KV_"

var _ driver.KeyValueStore = (*system)(nil)

// Features is what [driver.Has] asks.
func (Driver) Features() []driver.Feature {
	return []driver.Feature{driver.Topics, driver.Buckets, driver.KeyFilters, driver.MQTT}
}

// CreateBucket creates a NATS KV bucket. It is named like a topic's first partition, so that leader finds its stream.
func (s *system) CreateBucket(ctx context.Context, name string, replicas int) error {
	cfg := jetstream.KeyValueConfig{Bucket: streamName(name, 0), Storage: jetstream.FileStorage, Replicas: replicas}
	if err := persist(ctx, func(ctx context.Context) error { _, err := s.js.CreateKeyValue(ctx, cfg); return err }); err != nil {
		return err
	}
	return s.await(ctx, bucketPrefix+cfg.Bucket, replicas)
}

// DeleteBucket deletes a bucket.
func (s *system) DeleteBucket(ctx context.Context, name string) error {
	return s.js.DeleteKeyValue(ctx, streamName(name, 0))
}

type bucket struct {
	conn *nats.Conn
	kv   jetstream.KeyValue
}

// Bucket opens a bucket on a connection of its own to the leader.
func (s *system) Bucket(ctx context.Context, name string) (driver.Bucket, error) {
	conn, err := s.dialAny(max(s.leader(ctx, streamName(bucketPrefix+name, 0)), 1)-1, "trunkbench client of "+name)
	if err != nil {
		return nil, err
	}
	b := bucket{conn: conn}
	js, err := jetstream.New(conn)
	if err == nil {
		b.kv, err = js.KeyValue(ctx, streamName(name, 0))
	}
	if err != nil {
		conn.Close()
		return nil, err
	}
	return b, nil
}

func (b bucket) Put(ctx context.Context, key string, value []byte) (uint64, error) {
	return b.kv.Put(ctx, key, value)
}

func (b bucket) Get(ctx context.Context, key string) ([]byte, uint64, error) {
	e, err := b.kv.Get(ctx, key)
	if err != nil {
		return nil, 0, err
	}
	return e.Value(), e.Revision(), nil
}

func (b bucket) Close(context.Context) error {
	b.conn.Close()
	return nil
}

func keySubject(topic string, partition int, key []byte) string {
	return subject(topic, partition) + "." + string(key)
}

// subscriber is an ordered consumer of one key. That is JetStream's cheapest consumer and the counterpart of a Trunkline
// reader: it is not replicated, is kept in memory, and takes no acknowledgements.
type subscriber struct {
	conn *nats.Conn
	pull jetstream.ConsumeContext
}

func (s *system) subscriber(ctx context.Context, opts driver.ConsumerOptions) (driver.Consumer, error) {
	// The connection has the library's defaults, because the frequent pings of the others would cost thousands of subscribers
	// more than their messages do.
	conn, err := nats.Connect(s.servers[opts.ID%len(s.servers)].url(), s.secure()...)
	if err != nil {
		return nil, fmt.Errorf("connect: %w", err)
	}
	pull, err := consumeKey(ctx, conn, opts)
	if err != nil {
		conn.Close()
		return nil, err
	}
	return subscriber{conn, pull}, nil
}

func consumeKey(ctx context.Context, conn *nats.Conn, opts driver.ConsumerOptions) (jetstream.ConsumeContext, error) {
	js, err := jetstream.New(conn)
	if err != nil {
		return nil, err
	}
	cfg := jetstream.OrderedConsumerConfig{FilterSubjects: []string{keySubject(opts.Topic, 0, opts.Key)}}
	ordered, err := js.OrderedConsumer(ctx, streamName(opts.Topic, 0), cfg)
	if err != nil {
		return nil, err
	}
	return ordered.Consume(func(m jetstream.Msg) {
		meta, err := m.Metadata()
		if err != nil {
			opts.Failed(err)
			return
		}
		opts.Deliver(&driver.Delivery{Offset: int64(meta.Sequence.Stream), Payload: m.Data()})
	})
}

func (s subscriber) Close(ctx context.Context) error {
	defer s.conn.Close()
	closed := s.pull.Closed()
	s.pull.Stop()
	select {
	case <-closed:
		return nil
	case <-ctx.Done():
		return fmt.Errorf("close subscriber: a delivery has not ended: %w", ctx.Err())
	}
}
