package kafkagroup

import (
	"context"
	"sync"
	"time"

	"github.com/trunkline/trunkline/broker/internal/kafkagroup/grouprecord"
	"github.com/trunkline/trunkline/internal/wait"
	"github.com/trunkline/trunkline/protocol"
)

// Coordinator serves the groups of the partitions that this broker leads. It is safe for concurrent use.
type Coordinator struct {
	cfg  Config
	ctx  context.Context // ends with Close
	stop context.CancelFunc
	wg   sync.WaitGroup

	mu     sync.Mutex // guards stores, and orders the start of a store before Close
	stores [grouprecord.Partitions]*store
}

// New starts a coordinator. The caller must close it.
func New(cfg Config) *Coordinator {
	c := &Coordinator{cfg: cfg}
	c.ctx, c.stop = context.WithCancel(context.Background())
	c.wg.Go(c.maintain)
	return c
}

// Close fails the calls that wait, and waits for the coordinator's goroutines.
func (c *Coordinator) Close() {
	c.mu.Lock()
	c.stop()
	c.mu.Unlock()
	c.wg.Wait()
}

func notCoordinator(p protocol.Partition) error {
	return protocol.Errorf(protocol.CodeNotLeader, "this broker does not lead partition %d of %s", p, protocol.GroupsTopic)
}

func abandoned(ctx context.Context) error {
	return protocol.Errorf(protocol.CodeTimeout, "gave up waiting for the group: %v", context.Cause(ctx))
}

// leading returns a partition that this broker leads, and the channel that is closed when that leadership ends.
func (c *Coordinator) leading(p protocol.Partition) (Partition, <-chan struct{}, error) {
	if part, ok := c.cfg.Partition(p); ok && c.ctx.Err() == nil {
		if _, lost, ok := part.Leading(); ok {
			return part, lost, nil
		}
	}
	return nil, nil, notCoordinator(p)
}

// store returns the loaded store of a partition's current leadership.
func (c *Coordinator) store(ctx context.Context, p protocol.Partition) (*store, error) {
	c.mu.Lock()
	part, lost, err := c.leading(p) // under the lock, so that a stale leadership cannot replace the store of a newer one
	s := c.stores[p]
	switch {
	case err != nil:
		c.mu.Unlock()
		return nil, err
	case s == nil || s.lost != lost || wait.IsClosed(s.done):
		s = newStore(c, p, part, lost)
		c.stores[p] = s
		c.wg.Go(s.run)
	}
	c.mu.Unlock()
	_, err = receive(ctx, s, s.loaded)
	return s, err
}

// update calls f with a group locked, which may not exist, if the caller may use it. Unless f fails, it then waits until
// all changes of the group are committed.
func (c *Coordinator) update(ctx context.Context, by Caller, name string, f func(*group) error) (*store, error) {
	var last <-chan struct{}
	s, err := c.inspect(ctx, by, name, func(g *group) error {
		err := g.s.checkQueue()
		if err == nil {
			err = f(g)
		}
		last = g.written
		return err
	})
	if err == nil {
		_, err = receive(ctx, s, last)
	}
	return s, err
}

// inspect is update for an f that queues no records. It does not wait for earlier ones.
func (c *Coordinator) inspect(ctx context.Context, by Caller, name string, f func(*group) error) (*store, error) {
	if len(name) > grouprecord.MaxNameBytes {
		return nil, ErrInvalidName
	}
	s, err := c.store(ctx, grouprecord.PartitionOf(name))
	if err != nil {
		return nil, err
	}
	return s, s.withGroup(name, func(g *group) error {
		if g.exists && by.Authorize != nil {
			if err := by.Authorize(name, g.Owner, g.topicNames); err != nil {
				return err
			}
		}
		return f(g)
	})
}

// maintain unloads idle groups and expires offsets. It also loads the stores that no client has asked for, because the
// sessions of their members would otherwise never end.
func (c *Coordinator) maintain() {
	tick := time.NewTicker(unloadInterval)
	defer tick.Stop()
	for n := 1; ; n++ {
		select {
		case <-tick.C:
		case <-c.ctx.Done():
			return
		}
		for p := range protocol.Partition(grouprecord.Partitions) {
			s, err := c.store(c.ctx, p)
			if err != nil {
				continue
			}
			if n%int(expiryInterval/unloadInterval) == 0 {
				if err := s.expire(); err != nil && !wait.IsClosed(s.done) {
					c.cfg.Log.Warn("expiring the offsets of consumer groups failed", "partition", p, "err", err)
				}
			}
			s.eachGroup((*group).unloadIfIdle)
		}
	}
}

// receive waits for a value from one of a store's groups, or for the end of the store.
func receive[T any](ctx context.Context, s *store, from <-chan T) (v T, err error) {
	select {
	case v = <-from:
		return v, nil
	case <-s.done:
		return v, s.err
	case <-ctx.Done():
		return v, abandoned(ctx)
	}
}
