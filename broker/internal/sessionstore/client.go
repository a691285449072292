package sessionstore

import (
	"context"
	"maps"
	"slices"
	"sync"
	"time"

	"github.com/trunkline/trunkline/internal/wait"
	"github.com/trunkline/trunkline/protocol"
	"github.com/trunkline/trunkline/protocol/wire"
)

const (
	renewInterval = 2 * time.Second
	// giveUpAfter is how long a request may take, and how long a broker keeps connections that it cannot renew.
	giveUpAfter = 8 * time.Second

	// maxRequests is the number of requests with changes that may be in flight to one partition.
	maxRequests = 3
	// A request takes further changes up to these sizes.
	requestChanges = 1000
	requestBytes   = 1 << 20
)

// Change is a change that waits for a request. Its methods must not block.
type Change interface {
	// Build returns the change. It is called once, and as late as possible.
	Build() wire.SessionChange
	// Done reports the outcome. If the result is nil, the change may or may not have been applied.
	Done(*wire.SessionResult, error)
}

// Holder is a connection that has a session.
type Holder interface {
	// Lost reports that the connection has lost the session, or soon will. It must not block.
	Lost(error)
}

// Client combines the changes of all sessions on a broker into few requests, and renews their leases. It is safe for
// concurrent use. The queue of a partition has at most one change for each connection.
type Client struct {
	self protocol.BrokerID
	send func(context.Context, *wire.UpdateSessions) (*wire.SessionsUpdated, error)
	ctx  context.Context // ends with Close
	stop context.CancelFunc
	wg   sync.WaitGroup

	partitions [Partitions]clientPartition
}

type clientPartition struct {
	mu       sync.Mutex // guards the following
	queue    []Change
	senders  int
	holders  map[uint64]Holder
	renewing bool
}

// NewClient returns a client. The function send takes a request to its coordinator, and retries until its context ends.
// The caller must close the client after all sessions.
func NewClient(self protocol.BrokerID, send func(context.Context, *wire.UpdateSessions) (*wire.SessionsUpdated, error)) *Client {
	c := &Client{self: self, send: send}
	c.ctx, c.stop = context.WithCancel(context.Background())
	return c
}

// Abandon fails the changes that wait, and all later ones.
func (c *Client) Abandon() { c.stop() }

// Close fails the changes that wait, and waits for the client's goroutines.
func (c *Client) Close() {
	c.stop()
	c.wg.Wait()
}

// Submit queues a change to a session in a partition. A connection must wait for its outcome before it submits another.
func (c *Client) Submit(partition protocol.Partition, change Change) {
	p := &c.partitions[partition]
	p.mu.Lock()
	defer p.mu.Unlock()
	if p.queue = append(p.queue, change); p.senders < maxRequests {
		p.senders++
		c.wg.Go(func() {
			for changes, built := p.next(); len(changes) > 0; changes, built = p.next() {
				c.update(partition, changes, built)
			}
		})
	}
}

// next builds the changes of a request. If there are none, the sender has ended.
func (p *clientPartition) next() (changes []Change, built []wire.SessionChange) {
	for size := 0; size < requestBytes && len(changes) < requestChanges; {
		p.mu.Lock()
		if len(p.queue) == 0 {
			if p.queue = nil; len(changes) == 0 {
				p.senders--
			}
			p.mu.Unlock()
			break
		}
		change := p.queue[0]
		p.queue[0], p.queue = nil, p.queue[1:]
		p.mu.Unlock()
		b := change.Build()
		changes, built, size = append(changes, change), append(built, b), size+sizeOf(&b)
	}
	return changes, built
}

func sizeOf(c *wire.SessionChange) int {
	size := len(c.ID) + len(c.State)
	for _, m := range c.Publish {
		size += len(m.Record)
	}
	if c.Open != nil && c.Open.Will != nil {
		size += len(c.Open.Will.Record)
	}
	return size
}

// update sends changes, and repeats those that the coordinator has no room for.
func (c *Client) update(partition protocol.Partition, changes []Change, built []wire.SessionChange) {
	ctx, cancel := context.WithTimeout(c.ctx, giveUpAfter)
	defer cancel()
	for len(changes) > 0 {
		resp, err := c.send(ctx, &wire.UpdateSessions{Partition: partition, Broker: c.self, Changes: built})
		left := 0
		for i, change := range changes {
			switch {
			case err != nil:
				change.Done(nil, err)
			case resp.Results[i].Error == nil:
				change.Done(&resp.Results[i], nil)
			case resp.Results[i].Error.Code == protocol.CodeOverloaded && ctx.Err() == nil:
				changes[left], built[left] = change, built[i]
				left++
			default:
				change.Done(&resp.Results[i], resp.Results[i].Error.Err())
			}
		}
		if changes, built = changes[:left], built[:left]; left > 0 {
			wait.For(ctx, retryPause)
		}
	}
}

// Hold renews the lease of a connection until Release is called.
func (c *Client) Hold(partition protocol.Partition, connection uint64, h Holder) {
	p := &c.partitions[partition]
	p.mu.Lock()
	defer p.mu.Unlock()
	if !p.renewing {
		p.renewing, p.holders = true, map[uint64]Holder{}
		c.wg.Go(func() { c.renew(partition) })
	}
	p.holders[connection] = h
}

// Release undoes Hold.
func (c *Client) Release(partition protocol.Partition, connection uint64) {
	p := &c.partitions[partition]
	p.mu.Lock()
	defer p.mu.Unlock()
	delete(p.holders, connection)
}

// renew runs while a partition has holders.
func (c *Client) renew(partition protocol.Partition) {
	p := &c.partitions[partition]
	for wait.For(c.ctx, renewInterval) {
		p.mu.Lock()
		held := slices.AppendSeq(make([]uint64, 0, len(p.holders)), maps.Keys(p.holders))
		p.renewing = len(held) > 0
		if p.mu.Unlock(); len(held) == 0 {
			return
		}
		ctx, cancel := context.WithTimeout(c.ctx, giveUpAfter)
		resp, err := c.send(ctx, &wire.UpdateSessions{Partition: partition, Broker: c.self, Renew: held})
		if cancel(); err == nil {
			held, err = resp.Lost, errFenced
		} else {
			err = protocol.Errorf(protocol.CodeUnavailable, "this broker cannot reach the coordinator of the session")
		}
		for _, connection := range held {
			p.mu.Lock()
			h := p.holders[connection]
			if p.mu.Unlock(); h != nil {
				h.Lost(err)
			}
		}
	}
}
