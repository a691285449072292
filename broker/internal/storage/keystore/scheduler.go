package keystore

import (
	"context"
	"slices"
	"sync"

	"github.com/cockroachdb/pebble/v2"
)

// maxCompactions is how many compactions all databases of a broker run at once.
const maxCompactions = 2

// scheduler grants compactions to databases in turn. Unlike Pebble's own, it has no ticker for each database.
type scheduler struct {
	mu      sync.Mutex         // taken with a database's lock held
	running int                // guarded by mu, like the following
	waiting []*schedulerClient // has each database at most once
}

// schedulerClient connects one database to the scheduler. It is also the handle of each of its compactions.
type schedulerClient struct {
	*scheduler
	ctx context.Context // no compaction begins after its end

	calls sync.Mutex             // held while db is called, so that Unregister waits for that
	db    pebble.DBForCompaction // guarded by calls; nil after Unregister
}

// Register implements pebble.CompactionScheduler.
func (c *schedulerClient) Register(_ int, db pebble.DBForCompaction) {
	c.calls.Lock()
	defer c.calls.Unlock()
	c.db = db
}

// Unregister implements pebble.CompactionScheduler.
func (c *schedulerClient) Unregister() { c.Register(0, nil) }

// TrySchedule implements pebble.CompactionScheduler.
func (c *schedulerClient) TrySchedule() (bool, pebble.CompactionGrantHandle) {
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.running < maxCompactions && c.ctx.Err() == nil {
		c.running++
		return true, c
	}
	c.enqueue(c)
	return false, nil
}

func (s *scheduler) enqueue(c *schedulerClient) {
	if c.ctx.Err() == nil && !slices.Contains(s.waiting, c) {
		s.waiting = append(s.waiting, c)
	}
}

// Done implements pebble.CompactionGrantHandle. It fills the free slots from the queue.
func (c *schedulerClient) Done() {
	c.mu.Lock()
	defer c.mu.Unlock()
	for c.running--; c.running < maxCompactions && len(c.waiting) > 0; {
		next := c.waiting[0]
		c.waiting = slices.Delete(c.waiting, 0, 1)
		c.running++
		c.mu.Unlock()
		started := next.grant()
		c.mu.Lock()
		if started {
			c.enqueue(next) // a database asks again only after it has declined a grant
		} else {
			c.running--
		}
	}
}

func (c *schedulerClient) grant() bool {
	c.calls.Lock()
	defer c.calls.Unlock()
	return c.db != nil && c.ctx.Err() == nil && c.db.Schedule(c)
}

// UpdateGetAllowedWithoutPermission implements pebble.CompactionScheduler.
func (*schedulerClient) UpdateGetAllowedWithoutPermission() {}

// Started implements pebble.CompactionGrantHandle.
func (*schedulerClient) Started() {}

// MeasureCPU implements pebble.CompactionGrantHandle.
func (*schedulerClient) MeasureCPU(pebble.CompactionGoroutineKind) {}

// CumulativeStats implements pebble.CompactionGrantHandle.
func (*schedulerClient) CumulativeStats(pebble.CompactionGrantHandleStats) {}
