package controller

import (
	"cmp"
	"context"
	"fmt"
	"maps"
	"slices"
	"time"

	"github.com/trunkline/trunkline/broker/internal/cluster/meta"
	"github.com/trunkline/trunkline/internal/failpoint"
	"github.com/trunkline/trunkline/protocol"
	"github.com/trunkline/trunkline/protocol/wire"
)

// slot is what is known of one shard. It belongs to the reconcile goroutine; while busy, a job works on the shard.
type slot struct {
	shard   uint64
	spec    *spec    // what the metadata wants, nil: nothing
	replica *replica // started, nil: not
	stored  uint64   // replica ID of the Raft log on disk, 0: none
	dir     bool     // a directory is on disk
	marked  bool     // removal was begun
	failing bool     // the last job failed
	waiting bool     // for due
	busy    bool
	queued  bool
	dirty   bool
	config  wire.TopicConfig // that replica has
	placed  *spec            // that replica has
	due     time.Time        // not before, after a failure
	pause   time.Duration    // of the last failure

	fault     error       // why the replica must not run; nil: it may
	published bool        // the slot is among Controller.Faults
	job       *stoppedJob // nil: none is asked for

	sleeper *sleeper // nil unless the replica sleeps
	waking  bool     // the sleeper has been asked to wake
	record  *record  // that Start has found, until beginAsleep uses it
	started bool     // a job has tried to start the replica
}

// action is what a slot needs.
type action uint8

const (
	none action = iota
	start
	erase
	suspend
	rewrite
	sleep
	actions // how many there are
)

// outcome is how a job ended.
type outcome struct {
	slot    *slot
	did     action
	replica *replica // that runs now
	sleeper *sleeper // that has taken its place
	err     error
}

// reconciler compares what the metadata wants with what runs and is on disk. One goroutine uses it.
type reconciler struct {
	c       *Controller
	image   *meta.Image
	current bool // image was known to hold everything committed before some moment after Start
	slots   map[uint64]*slot

	dirty    []*slot            // to be looked at, each once
	missing  map[*slot]struct{} // placed here and not running
	unwanted map[*slot]struct{} // not placed here
	failing  map[*slot]struct{} // the last job failed
	faulty   map[*slot]struct{} // missing for a fault
	asleep   map[*slot]struct{} // sleeping and not asked to wake
	queues   [actions][]*slot   // by action: slots waiting for a job, in order
	working  [actions]int       // by action: jobs at work
	done     chan outcome
	latched  bool // all replicas have been started once
}

func newReconciler(c *Controller, found map[uint64]onDisk, stored map[uint64]uint64) *reconciler {
	r := &reconciler{
		c: c, image: &meta.Image{}, slots: make(map[uint64]*slot), done: make(chan outcome),
		missing: make(map[*slot]struct{}), unwanted: make(map[*slot]struct{}), failing: make(map[*slot]struct{}),
		faulty: make(map[*slot]struct{}), asleep: make(map[*slot]struct{}),
	}
	for shard, f := range found {
		s := r.slot(shard)
		s.dir, s.marked = f.dir, f.marked
	}
	records := c.loadRecords(stored)
	for shard, replica := range stored {
		s := r.slot(shard)
		s.stored, s.record = replica, records[shard]
	}
	return r
}

func (r *reconciler) slot(shard uint64) *slot {
	s, ok := r.slots[shard]
	if !ok {
		s = &slot{shard: shard}
		r.slots[shard] = s
		r.unwanted[s] = struct{}{}
	}
	return s
}

// run reconciles until ctx ends and then waits for the jobs at work.
func (r *reconciler) run(ctx context.Context) {
	defer r.finish()
	synced := make(chan error, 1)
	r.c.done.Go(func() { synced <- r.c.cfg.Meta.Sync(ctx) })
	upgraded := r.c.cfg.Upgraded // nil once it is closed
	for {
		changed := r.c.cfg.Meta.Changed()
		r.adopt(r.c.cfg.Meta.Image())
		if upgraded == nil {
			r.consider(ctx)
		}
		retry := r.retry()
		select {
		case <-upgraded:
			upgraded = nil
		case <-changed:
		case err := <-synced:
			r.synced(ctx, err)
		case o := <-r.done:
			r.settle(o)
		case change := <-r.c.requests:
			change(r)
		case <-r.c.wakeAsked:
			r.takeWoken()
		case <-retry:
			r.wake(time.Now())
		case <-ctx.Done():
			return
		}
	}
}

// synced notes that the image is current. Sync only fails with ctx.
func (r *reconciler) synced(ctx context.Context, err error) {
	if err != nil {
		if ctx.Err() == nil {
			r.c.stopOn(fmt.Errorf("controller: %w", err))
		}
		return
	}
	r.adopt(r.c.cfg.Meta.Image())
	r.current = true
	r.c.noteCurrent(r.image)
	r.touchAll()
	r.c.log.Info("metadata is current", "version", r.image.Version, "topics", len(r.image.Topics()))
}

func (r *reconciler) finish() {
	for r.working != [actions]int{} {
		r.settle(<-r.done)
	}
}

// touch has a slot looked at by the next consider.
func (r *reconciler) touch(s *slot) {
	if !s.dirty {
		s.dirty = true
		r.dirty = append(r.dirty, s)
	}
	r.classify(s)
}

// classify puts a slot into the sets to which it belongs.
func (r *reconciler) classify(s *slot) {
	mark(r.missing, s, s.spec != nil && s.replica == nil && s.sleeper == nil)
	mark(r.asleep, s, s.sleeper != nil && !s.waking)
	mark(r.unwanted, s, s.spec == nil)
	mark(r.failing, s, s.failing)
	mark(r.faulty, s, s.spec != nil && s.replica == nil && s.fault != nil)
	r.publishFault(s)
}

func mark(set map[*slot]struct{}, s *slot, in bool) {
	if in {
		set[s] = struct{}{}
	} else {
		delete(set, s)
	}
}

func (r *reconciler) touchAll() {
	for _, shard := range slices.Sorted(maps.Keys(r.slots)) {
		r.touch(r.slots[shard])
	}
}

// touchUnwanted has the slots looked at that the metadata wants nothing of, in order of their shards.
func (r *reconciler) touchUnwanted() {
	for _, s := range slices.SortedFunc(maps.Keys(r.unwanted), func(a, b *slot) int { return cmp.Compare(a.shard, b.shard) }) {
		r.touch(s)
	}
}

// adopt takes over what an image wants.
func (r *reconciler) adopt(im *meta.Image) {
	if im == r.image {
		return
	}
	old := r.image
	r.image = im
	im.Changes(old, r.put, func(t *meta.Topic) {
		for i := range t.Partitions {
			if s, ok := r.slots[t.Partitions[i].Shard]; ok {
				s.spec = nil
				r.touch(s)
			}
		}
	})
	im.SubscriptionChanges(old, func(id protocol.TopicID) {
		if t, exists := im.Topic(id); exists && len(r.asleep) > 0 {
			r.put(t)
		}
	})
	if old.Timeline.RetentionPaused && !im.Timeline.RetentionPaused {
		r.touchAll() // the sleeping replicas have set no time for retention
	}
	if im.NextShard != old.NextShard { // what nobody wants may now be known to be deleted; each new topic comes here
		r.touchUnwanted()
	}
}

func (r *reconciler) put(t *meta.Topic) {
	for i := range t.Partitions {
		want := newSpec(t, protocol.Partition(i), r.c.cfg.Self)
		if s, ok := r.slots[t.Partitions[i].Shard]; want != nil || ok {
			if !ok {
				s = r.slot(want.shard)
			}
			s.spec = want
			r.touch(s)
		}
	}
}

// configure brings the replica's configuration, and what it knows of the others, up to date.
func (r *reconciler) configure(s *slot) {
	if s.replica == nil || s.spec == nil || s.spec.replica != s.placed.replica {
		return
	}
	if s.placed != s.spec {
		s.placed = s.spec
		s.replica.placed.Store(s.spec)
		s.replica.place(s.spec)
		r.c.misplaced.Store(true)
	}
	if s.config == s.spec.config {
		return
	}
	s.config = s.spec.config
	s.replica.configure(s.config)
	r.c.log.Info("configuration changed", "topic", s.spec.topic, "partition", s.spec.tp.Partition, "shard", s.shard)
}

// consider looks at the slots that were touched, queues those that need something, and starts as many jobs as the
// bounds allow.
func (r *reconciler) consider(ctx context.Context) {
	for _, s := range r.dirty {
		s.dirty = false
		r.configure(s)
		r.beginAsleep(s)
		r.updateSleeper(s)
		r.classify(s)
		r.enqueue(s)
		if s.spec == nil && s.replica == nil && s.stored == 0 && !s.dir && !s.marked && !s.busy && !s.queued && s.job == nil {
			delete(r.slots, s.shard)
			delete(r.unwanted, s)
		}
	}
	r.dirty = r.dirty[:0]
	if r.c.cfg.OnSize != nil {
		r.c.cfg.OnSize(len(r.slots)-len(r.asleep), len(r.asleep), len(r.image.Brokers()))
	}
	for again := true; again; { // a slot may turn out to need another action, whose queue was already served
		again = r.pump(ctx, start, r.c.cfg.Parallel)
		for _, a := range []action{suspend, rewrite, erase, sleep} {
			again = r.pump(ctx, a, removeParallel) || again
		}
	}
	wasLatched := r.latched
	r.updateReady()
	if r.latched && !wasLatched {
		r.c.done.Go(func() { r.c.checkSleepingFiles(ctx) })
	}
}

func (r *reconciler) enqueue(s *slot) {
	if a := r.needs(s); a != none && !s.queued {
		s.queued = true
		r.queues[a] = append(r.queues[a], s)
	}
}

// needs decides what a slot needs now.
func (r *reconciler) needs(s *slot) action {
	switch {
	case s.busy || s.waiting:
		return none
	case s.marked:
		return erase
	case r.abandoned(s):
		if r.protected(s) {
			return none
		}
		return erase
	case s.replica != nil && (s.fault != nil || s.job != nil):
		return suspend
	case s.job != nil:
		return rewrite
	case s.replica != nil && s.replica.usage.drowsy.Load():
		return sleep
	case s.spec == nil || s.fault != nil || s.replica != nil || s.sleeper != nil && !s.waking:
		return none
	case s.stored == s.spec.replica || s.stored == 0 && r.current && !r.replaced():
		return start
	}
	return none
}

// replaced reports whether another data directory has taken this one's place. The broker is then about to stop. It must
// create no replica meanwhile, because its successor votes in new shards under the same replica ID.
func (r *reconciler) replaced() bool {
	self, _ := r.image.Broker(r.c.cfg.Self)
	return self.FirstShard != 0 && self.DirID != r.c.cfg.DirID
}

// abandoned reports whether what is here of the shard belongs to no replica that the metadata still wants (Inv3).
func (r *reconciler) abandoned(s *slot) bool {
	if s.replica == nil && s.stored == 0 && !s.dir {
		return false
	}
	if !r.current { // the image may be older than the replica
		return false
	}
	if s.spec == nil {
		return s.shard < r.image.NextShard
	}
	return s.stored != 0 && s.stored < s.spec.replica
}

// pump starts queued jobs of one action up to a bound, and reports whether it moved a slot to another queue.
func (r *reconciler) pump(ctx context.Context, a action, bound int) (moved bool) {
	for r.working[a] < bound && len(r.queues[a]) > 0 {
		s := r.queues[a][0]
		r.queues[a] = r.queues[a][1:]
		s.queued = false
		if r.needs(s) != a { // it changed while it waited
			r.enqueue(s)
			moved = true
			continue
		}
		s.busy = true
		r.working[a]++
		job := [actions]func(context.Context, *slot) outcome{
			start: r.startJob, erase: r.eraseJob, suspend: r.suspendJob, rewrite: r.rewriteJob, sleep: r.sleepJob,
		}[a]
		// The job works on a copy: the slot belongs to this goroutine, and the outcome comes back to it.
		view := *s
		r.c.done.Go(func() {
			o := job(ctx, &view)
			o.slot, o.did = s, a
			r.done <- o
		})
	}
	return moved
}

// eraseJob stops a replica and removes all its data.
func (r *reconciler) eraseJob(ctx context.Context, s *slot) outcome {
	c := r.c
	if err := c.dirs.markDeleted(s.shard); err != nil {
		return outcome{replica: s.replica, err: err}
	}
	if s.replica != nil {
		c.remove(s.replica)
		if err := s.replica.stop(); err != nil {
			c.log.Warn("replica shutdown failed", "shard", s.shard, "err", err)
		}
	}
	failpoint.Hit("midReplicaDeletion")
	if err := c.host.removeData(ctx, s.shard); err != nil {
		return outcome{err: err}
	}
	if s.replica != nil {
		if err := s.replica.closeState(); err != nil {
			c.log.Warn("closing a replica failed", "shard", s.shard, "err", err)
		}
	}
	return outcome{err: c.dirs.erase(s.shard)}
}

// settle takes over the outcome of a job.
func (r *reconciler) settle(o outcome) {
	s := o.slot
	defer r.touch(s)
	s.busy = false
	r.working[o.did]--
	s.failing, s.replica = false, o.replica
	s.sleeper, s.waking, s.started = o.sleeper, false, s.started || o.did == start
	if o.did == rewrite {
		job := s.job
		job.done <- o.err
		if s.job = nil; job.keeps { // The next start finds any damage.
			return
		}
	}
	if o.err != nil {
		r.failed(s, o)
		return
	}
	s.pause = 0
	switch o.did {
	case suspend, sleep:
		return
	case erase:
		r.c.metrics.removed.Inc()
		r.c.log.Info("replica removed", "shard", s.shard)
		fallthrough
	case rewrite:
		s.stored, s.dir, s.marked, s.fault = 0, false, false, nil
		return
	}
	started := o.replica.spec()
	s.stored, s.dir, s.config, s.placed = started.replica, true, started.config, started
	if o.replica.usage.cause != byStart {
		return
	}
	r.c.log.Info("replica started", "topic", started.topic, "partition", started.tp.Partition, "shard", s.shard)
}

func (r *reconciler) failed(s *slot, o outcome) {
	if o.did == erase {
		s.marked = true
	} else {
		s.dir = true // perhaps
	}
	switch {
	case o.did == rewrite: // the replica has lost some of its files; the caller tries again
		s.fault = cmp.Or(s.fault, o.err)
		return
	case o.did == start && isFault(o.err):
		s.fault = o.err
		return
	case o.did == suspend && isFault(o.err):
		return
	case o.did == suspend:
		s.fault = nil
	}
	s.failing = true
	s.pause = min(max(2*s.pause, retryMin), retryMax)
	s.due, s.waiting = time.Now().Add(s.pause), true
	r.c.metrics.failures.Inc()
	what := [actions]string{start: "replica start failed", erase: "replica removal failed", suspend: "replica failed"}
	r.c.log.Error(what[o.did], "shard", s.shard, "retry_in", s.pause, "err", o.err)
}

// retry returns a channel that fires when the next failed slot is due, nil when there is none.
func (r *reconciler) retry() <-chan time.Time {
	var next time.Time
	for s := range r.failing {
		if s.waiting && (next.IsZero() || s.due.Before(next)) {
			next = s.due
		}
	}
	if next.IsZero() {
		return nil
	}
	return time.After(time.Until(next))
}

// wake ends the waiting of the slots that are due.
func (r *reconciler) wake(now time.Time) {
	for s := range r.failing {
		if s.waiting && !now.Before(s.due) {
			s.waiting = false
			r.touch(s)
		}
	}
}

// updateReady publishes whether the broker is ready.
func (r *reconciler) updateReady() {
	r.latched = r.latched || r.current && len(r.missing) == len(r.faulty)
	fails := false // to start; a removal that fails keeps nobody from being served
	for s := range r.failing {
		_, missing := r.missing[s]
		fails = fails || missing
	}
	r.c.ready.Store(r.latched && !fails)
	r.c.missing.Store(int64(len(r.missing)))
	r.c.metrics.missing.Set(float64(len(r.missing)))
}
