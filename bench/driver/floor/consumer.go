package floor

import (
	"context"
	"errors"
	"net"
	"sync"

	"github.com/trunkline/trunkline/bench/driver"
)

// consumer reads all that some nodes have led, and stores no position.
type consumer struct {
	opts    driver.ConsumerOptions
	topic   uint32
	conns   []*conn
	readers sync.WaitGroup

	mu sync.Mutex // serialises deliveries, because several nodes can have records of one partition
}

func (c *consumer) read(from *conn) {
	b, err := readBatch(from, nil)
	for ; err == nil; b, err = readBatch(from, b) {
		if order.Uint32(b[batchHeader:]) == c.topic {
			c.deliver(b[batchHeader+topicBytes:])
		}
	}
	if !errors.Is(err, net.ErrClosed) {
		c.opts.Failed(err)
	}
}

func (c *consumer) deliver(records []byte) {
	c.mu.Lock()
	defer c.mu.Unlock()
	for d := (&driver.Delivery{Offset: driver.NoOffset}); len(records) > 0; {
		end := recordHeader + int(order.Uint32(records[4:]))
		d.Partition, d.Payload = int32(order.Uint32(records)), records[recordHeader:end]
		c.opts.Deliver(d)
		records = records[end:]
	}
}

// Close implements [driver.Consumer].
func (c *consumer) Close(context.Context) (err error) {
	for _, from := range c.conns {
		err = errors.Join(err, from.Close())
	}
	c.readers.Wait()
	return err
}
