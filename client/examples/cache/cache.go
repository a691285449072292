package main

import (
	"context"
	"errors"
	"strings"
	"sync"

	"github.com/trunkline/trunkline/client"
)

// cache holds the keys of a bucket that begin with a prefix in memory. It needs no expiry times and no invalidation,
// because a watch delivers every change.
type cache struct {
	bucket *client.Bucket
	prefix string

	mu       sync.RWMutex // guards the following
	entries  map[string]*client.Entry
	complete bool
}

// openCache returns an empty cache, which keepFresh fills. The nearest replica serves its watch and its reads.
func openCache(ctx context.Context, c *client.Client, bucket, prefix string) (*cache, error) {
	b, err := c.Bucket(ctx, bucket, client.WithConsistency(client.Nearest))
	if err != nil {
		return nil, err
	}
	return &cache{bucket: b, prefix: prefix, entries: make(map[string]*client.Entry)}, nil
}

// keepFresh runs until ctx is done. If the replica fails, the watch continues on another one without a gap.
func (c *cache) keepFresh(ctx context.Context) error {
	w, err := c.bucket.Watch(ctx, client.WithKeys(client.KeyPrefix(c.prefix)))
	if err != nil {
		return err
	}
	defer w.Close(ctx)
	for e, err := range w.Events(ctx) {
		if err != nil {
			return err
		}
		c.apply(e)
	}
	return nil
}

func (c *cache) apply(e *client.WatchEvent) {
	c.mu.Lock()
	defer c.mu.Unlock()
	switch e.Kind {
	case client.WatchPut:
		c.entries[e.Key] = &e.Entry
	case client.WatchDelete:
		delete(c.entries, e.Key)
	case client.WatchCaughtUp, client.WatchCurrent:
		c.complete = true
	case client.WatchStale: // new keys may be missing
		c.complete = false
	case client.WatchReset: // deletions may have been missed, so the current values are sent again
		clear(c.entries)
		c.complete = false
	}
}

// get answers from memory if it can, and otherwise from the nearest replica. Both may lag behind the leader.
func (c *cache) get(ctx context.Context, key string) (*client.Entry, error) {
	c.mu.RLock()
	e, complete := c.entries[key], c.complete
	c.mu.RUnlock()
	switch {
	case e != nil:
		return e, nil
	case complete && strings.HasPrefix(key, c.prefix):
		return nil, client.ErrKeyNotFound
	}
	return c.bucket.Get(ctx, key)
}

// update replaces a key's value with the result of change. It starts from the cached value, which is safe because the
// leader refuses the write if that value is stale. In that case change is called again.
func (c *cache) update(ctx context.Context, key string, change func([]byte) ([]byte, error)) error {
	e, err := c.get(ctx, key)
	for err == nil {
		var value []byte
		if value, err = change(e.Value); err != nil {
			return err
		}
		if _, err = c.bucket.Update(ctx, key, value, e.Revision); !errors.Is(err, client.ErrRevisionMismatch) {
			return err
		}
		e, err = c.bucket.Get(ctx, key, client.WithConsistency(client.Linearizable))
	}
	return err
}
