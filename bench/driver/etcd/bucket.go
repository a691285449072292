package etcd

import (
	"context"
	"errors"
	"fmt"

	clientv3 "go.etcd.io/etcd/client/v3"

	"github.com/trunkline/trunkline/bench/driver"
)

var _ driver.KeyValueStore = (*system)(nil)

// CreateBucket only checks the number of replicas, because a prefix needs no preparation and every member stores it.
func (s *system) CreateBucket(_ context.Context, _ string, replicas int) error {
	if replicas != len(s.addrs) {
		return fmt.Errorf("etcd stores every key on all %d members, not on %d", len(s.addrs), replicas)
	}
	return nil
}

// DeleteBucket deletes the keys with the bucket's prefix.
func (s *system) DeleteBucket(ctx context.Context, name string) error {
	b, err := s.bucket(ctx, name)
	if err != nil {
		return err
	}
	_, err = b.client.Delete(ctx, b.prefix, clientv3.WithPrefix())
	return errors.Join(err, b.Close(ctx))
}

type bucket struct {
	client *clientv3.Client
	prefix string
}

// Bucket connects a client to the leader.
func (s *system) Bucket(ctx context.Context, name string) (driver.Bucket, error) {
	return s.bucket(ctx, name)
}

func (s *system) bucket(ctx context.Context, name string) (bucket, error) {
	addr, _, err := s.leader(ctx)
	if err != nil {
		return bucket{}, err
	}
	c, err := connect(addr)
	return bucket{c, name + "/"}, err
}

func (b bucket) Put(ctx context.Context, key string, value []byte) (uint64, error) {
	resp, err := b.client.Put(ctx, b.prefix+key, string(value))
	if err != nil {
		return 0, err
	}
	return uint64(resp.Header.Revision), nil
}

func (b bucket) Get(ctx context.Context, key string) ([]byte, uint64, error) {
	resp, err := b.client.Get(ctx, b.prefix+key)
	if err != nil {
		return nil, 0, err
	}
	if len(resp.Kvs) == 0 {
		return nil, 0, fmt.Errorf("key %q not found", key)
	}
	return resp.Kvs[0].Value, uint64(resp.Kvs[0].ModRevision), nil
}

func (b bucket) Close(context.Context) error { return b.client.Close() }
