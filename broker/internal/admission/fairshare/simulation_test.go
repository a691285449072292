package fairshare

import (
	"context"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/trunkline/trunkline/internal/wait"
	"github.com/trunkline/trunkline/protocol"
)

const (
	megabyte   = 1 << 20
	batchBytes = 256 << 10
	recordSize = 1 << 10
	bulkClass  = 16

	// The simulated broker takes this long for one batch.
	appendCost, readCost = 6 * time.Millisecond, 2 * time.Millisecond
	// capacity is how many bytes it appends per second if it does nothing else.
	capacity = batchBytes * float64(time.Second) / float64(appendCost)
)

var testPartition = protocol.TopicPartition{Topic: 1}

// broker simulates a broker with one partition and one processor, which serves its callers in turn. A reader with one
// request at a time therefore gets half as many bytes as two saturating publishers.
type broker struct {
	ctx       context.Context
	wg        sync.WaitGroup
	shares    *Scheduler
	processor chan struct{}
	appended  atomic.Int64 // bytes
	delayedAt atomic.Int64 // when an append last waited for longer than it takes, in Unix nanoseconds
	deposed   atomic.Bool
	follower  atomic.Pointer[client]
}

// client is a publisher, reader or follower.
type client struct {
	bytes  atomic.Int64 // that it has published or read
	waited atomic.Int64 // nanoseconds, for the scheduler
	stop   context.CancelFunc
	reader Reader
}

// simulate runs a test in simulated time, with a log that has some bytes already.
func simulate(t *testing.T, backlog int64, test func(*testing.T, *broker)) {
	t.Helper()
	synctest.Test(t, func(t *testing.T) {
		ctx, cancel := context.WithCancel(t.Context())
		b := &broker{ctx: ctx, processor: make(chan struct{}, 1)}
		b.appended.Store(backlog)
		b.shares = New(Config{
			Logs:       func(visit func(protocol.TopicPartition, Log)) { visit(testPartition, b) },
			Overloaded: func() bool { return time.Since(time.Unix(0, b.delayedAt.Load())) < tick },
		})
		b.wg.Go(func() { b.shares.Run(ctx) })
		defer b.wg.Wait()
		defer cancel()
		test(t, b)
	})
}

func (b *broker) Leads() bool          { return !b.deposed.Load() }
func (b *broker) End() protocol.Offset { return protocol.Offset(b.Bytes() / recordSize) }
func (b *broker) Bytes() int64         { return b.appended.Load() }

func (b *broker) Followers() []Follower {
	if f := b.follower.Load(); f != nil {
		return []Follower{{Broker: 2, Position: f.bytes.Load(), Known: true}}
	}
	return nil
}

// work occupies the processor, and returns how long it has waited for it.
func (b *broker) work(cost time.Duration) time.Duration {
	began := time.Now()
	b.processor <- struct{}{}
	time.Sleep(cost)
	<-b.processor
	return time.Since(began) - cost
}

// start calls step once for each batch, at most at a rate in bytes per second. A rate of 0 is unlimited.
func (b *broker) start(rate float64, step func(context.Context, *client)) *client {
	ctx, stop := context.WithCancel(b.ctx)
	c := &client{stop: stop}
	b.wg.Go(func() {
		for ctx.Err() == nil {
			began := time.Now()
			step(ctx, c)
			if rate > 0 {
				wait.For(ctx, time.Duration(batchBytes/rate*float64(time.Second))-time.Since(began))
			}
		}
	})
	return c
}

func (b *broker) publish(class uint8, rate float64) *client {
	return b.start(rate, func(ctx context.Context, c *client) {
		c.waited.Add(int64(b.shares.AwaitPublish(ctx, testPartition, 1, class, batchBytes)))
		if b.work(appendCost) >= appendCost {
			b.delayedAt.Store(time.Now().UnixNano())
		}
		b.appended.Add(batchBytes)
		c.bytes.Add(batchBytes)
	})
}

// saturate starts publishers that append as fast as they can.
func (b *broker) saturate(publishers int) {
	for range publishers {
		b.publish(bulkClass, 0)
	}
}

// copyBatch moves a reader or follower on by one batch, and reports whether there was one.
func (b *broker) copyBatch(c *client, from int64) bool {
	if from+c.bytes.Load() >= b.Bytes() {
		time.Sleep(readCost)
		return false
	}
	b.work(readCost)
	c.bytes.Add(batchBytes)
	return true
}

// read starts a reader at a position in bytes.
func (b *broker) read(account string, from int64) *client {
	return b.start(0, func(ctx context.Context, c *client) {
		if b.copyBatch(c, from) {
			began := time.Now()
			b.shares.Delivered(&c.reader, account, testPartition, protocol.Offset((from+c.bytes.Load())/recordSize), batchBytes)
			b.shares.AwaitRead(ctx, &c.reader)
			c.waited.Add(int64(time.Since(began)))
		}
	})
}

// replicate starts a follower at the beginning of the log.
func (b *broker) replicate(rate float64) *client {
	c := b.start(rate, func(_ context.Context, c *client) { b.copyBatch(c, 0) })
	b.follower.Store(c)
	return c
}

// observation is what the publishers got in a period.
type observation struct {
	mean, lowest float64 // bytes per second; the lowest is that of one second
	paced        float64 // the part of the time in which they had a limit
	longestPaced time.Duration
}

// observe lets time pass until a limit, or until done returns true. It reports whether that happened.
func (b *broker) observe(limit time.Duration, done func() bool) (o observation, finished bool) {
	began, first, stretch := time.Now(), b.Bytes(), time.Duration(0)
	for o.lowest = capacity; time.Since(began) < limit && !finished; finished = done != nil && done() {
		before := b.Bytes()
		time.Sleep(time.Second)
		o.lowest = min(o.lowest, float64(b.Bytes()-before))
		if stretch += time.Second; b.shares.Cause() == "" {
			stretch = 0
		} else {
			o.paced++
		}
		o.longestPaced = max(o.longestPaced, stretch)
	}
	seconds := time.Since(began).Seconds()
	o.mean, o.paced = float64(b.Bytes()-first)/seconds, o.paced/seconds
	return o, finished
}

// caughtUp reports whether a client that started at the beginning lacks less than half a second of saturated publishing.
func (b *broker) caughtUp(c *client) func() bool {
	return func() bool { return float64(b.Bytes()-c.bytes.Load()) < capacity/2 }
}
