package queue

import (
	"cmp"
	"crypto/sha256"
	"fmt"
	"maps"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/trunkline/trunkline/internal/engine/queueindex"
	"github.com/trunkline/trunkline/internal/engine/state"
	"github.com/trunkline/trunkline/internal/wait"
	"github.com/trunkline/trunkline/protocol"
	"github.com/trunkline/trunkline/protocol/wire"
)

const (
	// followInterval is how often a follower updates its indexes. It examines only the records that were there the time
	// before, so it never reads the messages of a queue whose workers keep up.
	followInterval = 500 * time.Millisecond
	// trimInterval and saveInterval are how often an index learns what is final, and how often it is saved.
	trimInterval = followInterval
	saveInterval = 30 * time.Second
)

// replicaIndexes holds the indexes of one replica.
type replicaIndexes struct {
	files   queueindex.Files
	byName  map[string]*sharedIndex // guarded by indexSet.mu
	pruned  bool                    // the files of former subscriptions are deleted; owned by Manager.follow
	horizon protocol.Offset         // the end of the log at the previous update; likewise

	batches sharedBatches
	summary logSummary
}

// sharedIndex is the index of a subscription. A queue uses it while this broker leads, and Manager.follow otherwise.
type sharedIndex struct {
	*queueindex.Index // nil until it is opened

	m            *Manager
	replica      *replicaIndexes
	subscription string
	activation   protocol.Activation
	lock         chan struct{} // holds a token while the index is in use
	position     atomic.Uint64 // End, for those who do not hold the lock

	interest       *interest // nil until it is opened
	trimmed, saved time.Time
	untouched      protocol.Offset // as of the last trim
	dropped        bool            // replicaIndexes no longer has it
}

// indexSet holds the indexes of all replicas on this broker.
type indexSet struct {
	mu       sync.Mutex
	replicas map[protocol.TopicPartition]*replicaIndexes
	added    chan struct{} // capacity 1
}

// indexName returns the name of an index's files. A seek changes the activation, and so begins a new index.
func indexName(subscription string, a protocol.Activation) string {
	return fmt.Sprintf("%.8x-%d", sha256.Sum256([]byte(subscription)), a)
}

// replicaIndexes returns the indexes of a replica; indexSet.mu is held.
func (m *Manager) replicaIndexes(tp protocol.TopicPartition, p Partition) *replicaIndexes {
	var files queueindex.Files
	if m.cfg.Files != nil {
		files = m.cfg.Files(p)
	}
	r := m.indexes.replicas[tp]
	if r == nil || files != nil && r.files != files {
		r = &replicaIndexes{files: cmp.Or[queueindex.Files](files, new(queueindex.MemFiles)), byName: map[string]*sharedIndex{}}
		m.indexes.replicas[tp] = r
		wait.Signal(m.indexes.added)
	}
	return r
}

// sharedIndex returns the index of a subscription. The caller must lock it.
func (m *Manager) sharedIndex(tp protocol.TopicPartition, p Partition, subscription string, a protocol.Activation) *sharedIndex {
	m.indexes.mu.Lock()
	defer m.indexes.mu.Unlock()
	r := m.replicaIndexes(tp, p)
	name := indexName(subscription, a)
	if r.byName[name] == nil {
		r.byName[name] = &sharedIndex{m: m, replica: r, subscription: subscription, activation: a, lock: make(chan struct{}, 1)}
	}
	return r.byName[name]
}

func (x *sharedIndex) tryLock() bool {
	select {
	case x.lock <- struct{}{}:
		return true
	default:
		return false
	}
}

func (x *sharedIndex) unlock() {
	if x.dropped { // A queue may have opened it just as it was dropped.
		x.replica.summary.unsubscribe(x.interest)
		x.interest = nil
	}
	<-x.lock
}

// prepare opens the index if necessary, and makes sure that it suits the subscription. The replica must be up to date
// with its own log.
func (x *sharedIndex) prepare(p Partition, c state.Cursor) {
	var policy wire.Policy
	keyed := c.Policy != "" && policy.Decode([]byte(c.Policy)) == nil && policy.Ordered
	opened := x.Index == nil
	if opened {
		x.Index, x.saved = queueindex.Open(x.replica.files, indexName(x.subscription, x.activation), keyed), time.Now()
	}
	if x.interest == nil || x.interest.pattern != policy.KeyPattern {
		x.replica.summary.unsubscribe(x.interest)
		x.interest = x.replica.summary.subscribe(policy.KeyPattern)
	}
	incomplete := keyed && !x.Keyed() || !x.Suits(policy.KeyPattern)
	if incomplete || opened && x.aheadOf(p, c) {
		x.Reset(keyed)
		opened = true
	}
	if opened || c.Step != x.Step() {
		x.trim(p)
	}
}

// aheadOf reports whether the index reflects steps or records that the replica does not have.
func (x *sharedIndex) aheadOf(p Partition, c state.Cursor) bool {
	return x.Step() > c.Step || x.End() > p.End()
}

func (x *sharedIndex) trim(p Partition) {
	if progress, ok := p.QueueProgress(x.subscription, x.activation); ok {
		x.Trim(progress.Step, progress.Final)
		x.untouched = progress.Untouched
	}
	x.trimmed = time.Now()
}

// maintain trims, flushes and saves the index when that is due.
func (x *sharedIndex) maintain(p Partition) {
	full, save := x.Full(), x.Changed() && time.Since(x.saved) >= saveInterval
	if full || save || time.Since(x.trimmed) >= trimInterval {
		if c, _ := p.Cursor(x.subscription); c.Step != x.Step() {
			x.trim(p)
		}
	}
	var err error
	if full {
		err = x.Flush()
	}
	if save && err == nil {
		x.saved, err = time.Now(), x.Save()
	}
	if err != nil {
		x.m.indexLog.Do(func() {
			x.m.cfg.Log.Warn("the index of a shared subscription cannot be written and stays in memory", "subscription", x.subscription, "error", err)
		})
	}
}

// rebuild empties an index that has failed.
func (x *sharedIndex) rebuild(p Partition, tp protocol.TopicPartition, why error) {
	x.m.cfg.Log.Warn("rebuilding the index of a shared subscription", "partition", tp, "subscription", x.subscription, "error", why)
	x.Reset(x.Keyed())
	x.trim(p)
}

// Follow makes the Manager maintain the indexes of a replica for as long as it has shared subscriptions, so that the
// replica can take over at once. It does not block.
func (m *Manager) Follow(tp protocol.TopicPartition) {
	if p, ok := m.cfg.Partition(tp); ok {
		m.indexes.mu.Lock()
		defer m.indexes.mu.Unlock()
		m.replicaIndexes(tp, p)
	}
}

// follow updates the indexes that no queue uses, until the Manager is closed.
func (m *Manager) follow() {
	for {
		m.indexes.mu.Lock()
		all := slices.Collect(maps.Keys(m.indexes.replicas))
		m.indexes.mu.Unlock()
		if len(all) == 0 {
			select {
			case <-m.indexes.added:
				continue
			case <-m.ctx.Done():
				return
			}
		}
		for _, tp := range all {
			m.followReplica(tp)
		}
		if !wait.For(m.ctx, followInterval) {
			return
		}
	}
}

func (m *Manager) followReplica(tp protocol.TopicPartition) {
	p, hosted := m.cfg.Partition(tp)
	if hosted && p.Ready() != nil {
		return
	}
	m.indexes.mu.Lock()
	if !hosted {
		delete(m.indexes.replicas, tp)
		m.indexes.mu.Unlock()
		return
	}
	r, cursors := m.replicaIndexes(tp, p), p.Cursors() // under the lock, so that no queue adds a newer index in between
	maps.DeleteFunc(cursors, func(_ string, c state.Cursor) bool { return !c.Shared })
	var ended []*interest
	maps.DeleteFunc(r.byName, func(_ string, x *sharedIndex) bool {
		c, shared := cursors[x.subscription]
		obsolete := (!shared || c.Activation != x.activation) && x.tryLock()
		if obsolete {
			ended, x.interest, x.dropped = append(ended, x.interest), nil, true
			x.unlock()
			r.pruned = false
		}
		return obsolete
	})
	if len(cursors)+len(r.byName) == 0 {
		delete(m.indexes.replicas, tp)
	}
	m.indexes.mu.Unlock()
	for _, in := range ended {
		r.summary.unsubscribe(in)
	}

	horizon := r.horizon
	_, r.horizon = p.Bounds()
	cache, slowest := batchCache{p: p, shared: &r.batches}, r.horizon
	for name, c := range cursors {
		x := m.sharedIndex(tp, p, name, c.Activation)
		for more := true; more && m.ctx.Err() == nil && x.tryLock(); x.unlock() {
			more = x.update(tp, &cache, horizon)
		}
		slowest = min(slowest, protocol.Offset(x.position.Load()))
	}
	r.summary.forget(slowest)
	r.batches.prune()
	if !r.pruned {
		r.pruned = m.prune(r) == nil
	}
}

// update brings a follower's index closer to the horizon, and reports whether there is more to do.
func (x *sharedIndex) update(tp protocol.TopicPartition, cache *batchCache, horizon protocol.Offset) bool {
	c, _ := cache.p.Cursor(x.subscription)
	if !c.Shared || c.Activation != x.activation {
		return false
	}
	x.prepare(cache.p, c)
	now := x.m.steadyMillis()
	if err := x.Advance(now, nil); err != nil {
		x.rebuild(cache.p, tp, err)
		return false
	}
	var v indexOnly
	if x.interest.pattern != "" { // A job that an earlier pattern has selected stays in the queue.
		v.from = x.untouched
	}
	more, _ := x.extend(cache, horizon, now, v) // the next update repeats a failed read
	x.maintain(cache.p)
	return more
}

// prune deletes the files that belong to none of a replica's indexes.
func (m *Manager) prune(r *replicaIndexes) error {
	return queueindex.Prune(r.files, func(name string) bool {
		m.indexes.mu.Lock()
		defer m.indexes.mu.Unlock()
		return r.byName[name] != nil
	})
}

// saveIndexes saves all indexes once nothing uses them any more.
func (m *Manager) saveIndexes() {
	m.indexes.mu.Lock()
	defer m.indexes.mu.Unlock()
	for _, r := range m.indexes.replicas {
		for _, x := range r.byName {
			if x.Index != nil {
				_ = x.Save() // the next start reads more of the log instead
			}
		}
	}
}
