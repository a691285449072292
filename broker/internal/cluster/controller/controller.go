package controller

import (
	"context"
	"fmt"
	"log/slog"
	"maps"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"golang.org/x/sync/errgroup"
	"golang.org/x/time/rate"

	"github.com/trunkline/trunkline/broker/internal/cluster/meta"
	"github.com/trunkline/trunkline/broker/internal/raft/raftnode"
	"github.com/trunkline/trunkline/broker/internal/replica/fsm"
	"github.com/trunkline/trunkline/broker/internal/replica/partition"
	"github.com/trunkline/trunkline/internal/xslices"
	"github.com/trunkline/trunkline/protocol"
	"github.com/trunkline/trunkline/protocol/wire"
)

// Controller runs the replicas of this broker. Its methods may be called from any goroutine.
type Controller struct {
	cfg     Config
	host    host
	dirs    directory
	log     *slog.Logger
	metrics *metrics
	scrub   *scrubber

	mu      sync.RWMutex
	byTP    map[protocol.TopicPartition]*replica // running; guarded by mu
	byShard map[uint64]*replica                  // the same; guarded by mu
	faults  map[uint64]Fault                     // by shard; guarded by mu
	current bool                                 // the metadata has been current since the start; guarded by mu
	diskLow bool                                 // guarded by mu

	sleepers     sleepers      // guarded by mu
	woken        []uint64      // shards that takeWoken has not seen yet; guarded by mu
	wakeAsked    chan struct{} // has a token when woken is not empty
	sleepChanged chan struct{} // has a token when watchIdle should not wait for its next look
	refusedWakes atomic.Uint64
	// firstRecentShard is Image.NextShard of a few seconds ago.
	firstRecentShard atomic.Uint64
	startClock       *partition.StartClock

	ready     atomic.Bool   // see Ready
	missing   atomic.Int64  // replicas placed here that do not run
	metaMark  atomic.Uint64 // as replica.mark, of the metadata shard
	patience  atomic.Int64  // of the next ShedLeaderships, nanoseconds; 0: the last one did not fail
	referrals referrals
	misplaced atomic.Bool // a replica here may lead although another is preferred
	noQuorum  atomic.Bool // a replica here may have been told that no majority is heard
	fatal     sync.Once
	pending   announcements

	requests chan func(*reconciler) // run by the reconcile goroutine
	stopped  chan struct{}          // closed by Close

	lifeMu sync.Mutex         // keeps Start and Close apart
	cancel context.CancelFunc // guarded by lifeMu; nil before Start
	closed bool               // guarded by lifeMu
	done   sync.WaitGroup
}

// replica is one running replica.
type replica struct {
	running
	usage   *usage
	placed  atomic.Pointer[spec]                // as the newest image has it; see spec
	lead    atomic.Pointer[raftnode.Leadership] // newest news; nil before the first
	mark    atomic.Uint64                       // last index at the last look of follow while it led, or 0
	lost    atomic.Pointer[time.Time]           // since when each look of follow has found no leader; nil: the last one found one
	backoff atomic.Pointer[backoff]             // hand-overs to the preferred leader that failed since one succeeded; nil: none
	given   atomic.Pointer[receivedLeadership]  // the newest; nil: none
}

// spec returns what the metadata says of the replica and of the others of its partition. Only the latter changes in its life.
func (r *replica) spec() *spec { return r.placed.Load() }

// New returns a controller that does nothing until Start.
func New(cfg Config) (*Controller, error) {
	c, err := newController(cfg)
	if err != nil {
		return nil, err
	}
	if cfg.Node == nil {
		return nil, fmt.Errorf("controller: config: no node")
	}
	fetch := newFetcher(cfg.FetchFrom)
	fetch.diverged = c.cfg.Diverged
	c.cfg.Partition.StartClock = c.startClock
	cfg.Node.SetSleepers(c)
	c.host = &raftHost{
		cfg: &c.cfg, node: cfg.Node, fetch: fetch, suspend: c.Suspend, carryover: c.carryover,
		moves: rate.NewLimiter(rate.Limit(c.cfg.MoveRate), max(fsm.ThrottlePiece, c.cfg.MoveRate/20)),
	}
	return c, nil
}

// newController returns a controller without a host.
func newController(cfg Config) (*Controller, error) {
	cfg = cfg.withDefaults()
	if err := cfg.validate(); err != nil {
		return nil, err
	}
	c := &Controller{
		cfg: cfg, log: cfg.Log,
		dirs:    directory{fs: cfg.FS, root: cfg.Dir, self: cfg.Self, id: cfg.DirID},
		byTP:    make(map[protocol.TopicPartition]*replica),
		byShard: make(map[uint64]*replica),
		faults:  make(map[uint64]Fault), requests: make(chan func(*reconciler)), stopped: make(chan struct{}),

		sleepers: newSleepers(), wakeAsked: make(chan struct{}, 1), sleepChanged: make(chan struct{}, 1), startClock: partition.NewStartClock(),
	}
	c.pending.init()
	c.scrub = newScrubber(c)
	c.metrics = newMetrics(cfg.Registerer, c)
	return c, nil
}

// Start looks at what is on disk and begins to reconcile, until Close. The node must be running; the metadata shard may
// still be catching up. The end of ctx after Start returned means nothing.
func (c *Controller) Start(ctx context.Context) error {
	c.lifeMu.Lock()
	defer c.lifeMu.Unlock()
	if c.closed || c.cancel != nil {
		return fmt.Errorf("controller: started twice or closed")
	}
	found, err := c.dirs.scan()
	if err != nil {
		return fmt.Errorf("controller: start: %w", err)
	}
	ctx, c.cancel = context.WithCancel(context.WithoutCancel(ctx))
	r := newReconciler(c, found, c.host.stored())
	if c.cfg.Sleep.After > 0 {
		c.done.Go(func() { c.watchIdle(ctx) })
	}
	c.done.Go(func() { r.run(ctx) })
	c.done.Go(func() { c.announce(ctx) })
	c.done.Go(func() { c.scrub.run(ctx) })
	c.done.Go(func() { c.prefer(ctx) })
	c.done.Go(func() { c.watchReferrals(ctx) })
	c.done.Go(func() { c.follow(ctx) })
	return nil
}

// Close ends the goroutines and stops every replica; their data stays. It waits and is idempotent. Call it before the
// node is closed.
func (c *Controller) Close() {
	c.lifeMu.Lock()
	defer c.lifeMu.Unlock()
	if !c.closed {
		close(c.stopped)
	}
	c.closed = true
	if c.cancel != nil {
		c.cancel()
	}
	c.done.Wait()
	c.ready.Store(false)
	g := errgroup.Group{}
	g.SetLimit(c.cfg.Parallel)
	for _, r := range c.running() {
		g.Go(func() error {
			if err := r.stop(); err != nil {
				c.log.Warn("replica shutdown failed", "partition", r.spec().tp.String(), "err", err)
			}
			c.remove(r)
			return nil
		})
	}
	_ = g.Wait() // the functions return nil
	c.metrics.Unregister()
}

// Get returns the local replica of a partition, if it runs.
func (c *Controller) Get(tp protocol.TopicPartition) (*partition.Partition, bool) {
	c.mu.RLock()
	r, ok := c.byTP[tp]
	c.mu.RUnlock()
	if !ok {
		return nil, false
	}
	return r.partition(), true
}

// All returns every local replica that runs, in no order.
func (c *Controller) All() []*partition.Partition {
	running := c.running()
	return xslices.Map(running, func(r *replica) *partition.Partition { return r.partition() })
}

// Ready reports whether all replicas that the metadata placed here were started, once it was known to be current.
// Later it is false only while a replica fails to start. Replicas among Faults do not count: the broker serves the others.
func (c *Controller) Ready() bool { return c.ready.Load() }

// Counts returns how many replicas run or sleep here, and how many of them lead, or will when they wake.
func (c *Controller) Counts() (replicas, leading int) {
	running := c.running()
	replicas, leading = len(running), xslices.Count(running, func(r *replica) bool { _, serves := r.serving(); return serves })
	for s := range c.AllSleeping(false) {
		if replicas++; s.Leader == c.cfg.Self {
			leading++
		}
	}
	return replicas, leading
}

// UpdateQuorum asks hears for the replicas of every partition here and tells the partition the answer. Call it
// whenever liveness may have changed its mind; partitions with the same brokers are asked about once.
func (c *Controller) UpdateQuorum(hears func(replicas []protocol.BrokerID) bool) {
	c.updateQuorum(c.running(), hears)
}

// UpdateActiveQuorum is UpdateQuorum for the replicas that are not quiescent, which include those that have just started.
// It covers all replicas while any lacks its quorum, because that one refuses the requests that would wake it.
func (c *Controller) UpdateActiveQuorum(hears func(replicas []protocol.BrokerID) bool) {
	replicas := c.active
	if c.noQuorum.Swap(false) {
		replicas = c.running
	}
	c.updateQuorum(replicas(), hears)
}

func (c *Controller) updateQuorum(replicas []*replica, hears func([]protocol.BrokerID) bool) {
	heard := byVoters(hears)
	c.mu.RLock()
	current := c.current
	c.mu.RUnlock()
	for _, r := range replicas {
		answer := heard(r.spec())
		if current || r.spec().voters > 1 {
			r.setQuorum(answer)
		}
		if !answer {
			c.noQuorum.Store(true)
		}
	}
}

// SetDiskReserve tells all partitions, also those started later, whether the disk is nearly full.
func (c *Controller) SetDiskReserve(low bool) {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.diskLow = low
	for _, r := range c.byShard {
		r.setDiskReserve(low)
	}
}

func (c *Controller) running() []*replica {
	c.mu.RLock()
	defer c.mu.RUnlock()
	return slices.Collect(maps.Values(c.byShard))
}

// active returns the running replicas that are not quiescent. Periodic jobs look only at those, so idle partitions cost them nothing.
func (c *Controller) active() []*replica {
	shards := c.host.active()
	replicas := make([]*replica, 0, len(shards))
	c.mu.RLock()
	defer c.mu.RUnlock()
	for _, shard := range shards {
		if r := c.byShard[shard]; r != nil {
			replicas = append(replicas, r)
		}
	}
	return replicas
}

func (c *Controller) add(r *replica) {
	c.mu.Lock()
	c.byTP[r.spec().tp], c.byShard[r.spec().shard] = r, r
	c.sleepers.remove(r.spec().shard)
	if !c.current && r.spec().voters == 1 {
		r.setQuorum(false) // see noteCurrent
	}
	r.setDiskReserve(c.diskLow)
	c.misplaced.Store(true)
	c.mu.Unlock()
}

// noteCurrent lets the only voters of partitions take records, now that the metadata confirms their placement. No other replica
// could stop one that was restored from an old copy, although its partition may have moved away or grown since.
func (c *Controller) noteCurrent(im *meta.Image) {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.current = true
	c.firstRecentShard.Store(im.NextShard)
	for _, r := range c.byShard {
		if p, ok := im.Partition(r.spec().tp); ok && slices.Equal(p.Brokers(), []protocol.BrokerID{c.cfg.Self}) {
			r.setQuorum(true)
		}
	}
}

func (c *Controller) remove(r *replica) {
	c.mu.Lock()
	defer c.mu.Unlock()
	delete(c.byTP, r.spec().tp)
	delete(c.byShard, r.spec().shard)
}

// stopOn tells the broker, once, that it must not go on.
func (c *Controller) stopOn(err error) {
	c.fatal.Do(func() { c.cfg.OnFatal(err) })
}

// Leads returns the ID of the local replica of a shard, the metadata shard included, if it leads it.
func (c *Controller) Leads(shard uint64) (replica uint64, ok bool) {
	l, known := c.host.leader(shard)
	if !known || !l.Self {
		return 0, false
	}
	if shard == raftnode.MetaShard {
		return c.cfg.Meta.Image().MetaReplica(c.cfg.Self), true
	}
	c.mu.RLock()
	defer c.mu.RUnlock()
	r := c.byShard[shard]
	if r == nil {
		return 0, false
	}
	return r.spec().replica, true
}

// HandOver hands the leadership of a shard that this broker leads to one of the brokers, the first that takes it. They are asked in their
// order, but those that are fit to lead first, and those that stop not at all.
func (c *Controller) HandOver(ctx context.Context, shard uint64, to []protocol.BrokerID) error {
	to = slices.DeleteFunc(slices.Clone(to), func(b protocol.BrokerID) bool { return !c.cfg.CanLead(b) })
	c.rank(shard, to, 0)
	if shard == raftnode.MetaShard {
		return c.handOverMeta(ctx, to)
	}
	c.mu.RLock()
	r := c.byShard[shard]
	c.mu.RUnlock()
	if r == nil {
		return nil // it is gone, and somebody else leads
	}
	return c.handOver(ctx, r, to)
}

// leading is called by a partition that serves in a new epoch. It does not block.
func (c *Controller) leading(tp protocol.TopicPartition, epoch protocol.Epoch) {
	c.cfg.Leaders.Observe(tp, c.cfg.Self, epoch)
	c.pending.add(wire.Leader{Topic: tp.Topic, Partition: tp.Partition, Leader: c.cfg.Self, Epoch: epoch})
}
