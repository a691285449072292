package engine

import (
	"context"
	"fmt"
	"sync"
	"sync/atomic"

	"golang.org/x/sync/errgroup"

	"github.com/trunkline/trunkline/bench/driver"
	"github.com/trunkline/trunkline/bench/workload"
)

// keysAtOnce is how many keys are in flight while a bucket is filled or read back.
const keysAtOnce = 128

// bucket is the bucket of a key/value workload, together with what each of its keys must hold. Puts and gets never overlap,
// so a get must return exactly the acknowledged put with the highest revision. Safe for concurrent use once it is open.
type bucket struct {
	run    *run
	store  driver.KeyValueStore
	name   string
	client driver.Bucket // of the first producer; also fills and reads back
	latest map[string]*latestPut

	verified, stale, wrong atomic.Int64 // gets
}

// latestPut is the latest acknowledged put of a key.
type latestPut struct {
	mu       sync.Mutex
	revision uint64
	header   header
}

// openBucket creates the bucket, connects the producers to it and gives every key a value.
func (r *run) openBucket(ctx context.Context) error {
	store, ok := r.sys.(driver.KeyValueStore)
	if !ok {
		return fmt.Errorf("workload %s needs buckets, which %s does not have", r.w.Name, r.opts.System)
	}
	b := &bucket{run: r, store: store, name: fmt.Sprintf("bench-%08x", r.id), latest: make(map[string]*latestPut)}
	for _, key := range r.keys {
		b.latest[string(key)] = new(latestPut)
	}
	r.opts.Log("create a bucket of %d keys", len(r.keys))
	r.bucket = b
	if err := store.CreateBucket(ctx, b.name, r.w.Replicas); err != nil {
		return fmt.Errorf("create bucket %s: %w", b.name, err)
	}
	for id := range r.w.ProducersPerTopic {
		client, err := store.Bucket(ctx, b.name)
		if err != nil {
			return fmt.Errorf("open client %d of bucket %s: %w", id, b.name, err)
		}
		if id == 0 {
			b.client = client
		}
		r.producers = append(r.producers, r.newProducer(b.newCaller(client), 0))
	}
	err := eachOf(ctx, len(r.keys), keysAtOnce, func(ctx context.Context, i int) error {
		m := &driver.Message{Key: r.keys[i], Payload: make([]byte, r.w.MessageSize), Seq: uint64(i)}
		r.payloads.fill(m)
		write(m, r.id)
		return b.put(ctx, b.client, m)
	})
	if err != nil {
		return fmt.Errorf("fill bucket %s: %w", b.name, err)
	}
	r.sleepUntil(ctx, r.now()+linger) // replicas that answer gets by themselves catch up
	return nil
}

func (b *bucket) put(ctx context.Context, client driver.Bucket, m *driver.Message) error {
	revision, err := client.Put(ctx, string(m.Key), m.Payload)
	if err != nil {
		return err
	}
	v := b.latest[string(m.Key)]
	v.mu.Lock()
	defer v.mu.Unlock()
	if revision > v.revision {
		v.revision = revision
		v.header, _ = read(m.Payload)
	}
	return nil
}

// get reads the key of m and checks the value.
func (b *bucket) get(ctx context.Context, client driver.Bucket, m *driver.Message) error {
	value, revision, err := client.Get(ctx, string(m.Key))
	if err != nil {
		return err
	}
	h, ok := read(value)
	v := b.latest[string(m.Key)]
	v.mu.Lock()
	defer v.mu.Unlock()
	switch {
	case revision < v.revision:
		b.stale.Add(1)
	case !ok || revision > v.revision || h != v.header || !b.run.payloads.intact(h, value):
		b.wrong.Add(1)
	default:
		b.verified.Add(1)
	}
	return nil
}

// readBack checks the final value of every key.
func (b *bucket) readBack(ctx context.Context) {
	r := b.run
	r.opts.Log("read back")
	ctx, cancel := context.WithTimeout(ctx, readMax)
	defer cancel()
	err := eachOf(ctx, len(r.keys), keysAtOnce, func(ctx context.Context, i int) error {
		return b.get(ctx, b.client, &driver.Message{Key: r.keys[i]})
	})
	if err != nil {
		r.notes.fail("reading back failed: %v", err)
	}
}

// caller is a driver.Producer that turns each message into a put or a get of its key, so that key/value workloads are paced
// and measured like all others. It has a goroutine for each call that may be in flight.
type caller struct {
	client driver.Bucket
	calls  chan *driver.Message
	cancel context.CancelFunc
	wg     sync.WaitGroup
}

func (b *bucket) newCaller(client driver.Bucket) *caller {
	call := b.put
	if b.run.w.Operation == workload.Get {
		call = b.get
	}
	ctx, cancel := context.WithCancel(b.run.sending)
	c := &caller{client: client, calls: make(chan *driver.Message), cancel: cancel}
	for range b.run.w.MaxInFlight {
		c.wg.Go(func() {
			for m := range c.calls {
				m.Done(m, driver.Ack{Err: call(ctx, client, m), Offset: driver.NoOffset})
			}
		})
	}
	return c
}

func (c *caller) Send(ctx context.Context, m *driver.Message) {
	select {
	case c.calls <- m:
	case <-ctx.Done():
		m.Refuse(ctx.Err())
	}
}

// Close abandons the calls in flight, for which the run has already waited.
func (c *caller) Close(ctx context.Context) error {
	c.cancel()
	close(c.calls)
	c.wg.Wait()
	return c.client.Close(ctx)
}

// eachOf calls do for 0 to n-1, at most limit at a time, and returns the first error.
func eachOf(ctx context.Context, n, limit int, do func(ctx context.Context, i int) error) error {
	g, ctx := errgroup.WithContext(ctx)
	g.SetLimit(limit)
	for i := range n {
		g.Go(func() error { return do(ctx, i) })
	}
	return g.Wait()
}
