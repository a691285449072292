package group

import (
	"errors"
	"maps"
	"slices"
	"sync"

	"github.com/trunkline/trunkline/internal/grouprecord"
	"github.com/trunkline/trunkline/internal/keyindex"
	"github.com/trunkline/trunkline/internal/state"
	"github.com/trunkline/trunkline/internal/wait"
	"github.com/trunkline/trunkline/protocol"
	"github.com/trunkline/trunkline/protocol/batch"
)

// producer numbers the batches of all shards, so that the partition recognises one that it has proposed twice.
var producer = protocol.InternalProducer("groups")

// shard holds the groups of one partition, from its loading until the leadership ends or an append fails.
type shard struct {
	c      *Coordinator
	number protocol.Partition
	part   Partition
	lost   <-chan struct{}

	loaded chan struct{} // closed when the shard serves
	done   chan struct{} // closed when it has made its last proposal
	err    error         // for the calls that done ends; set before that is closed
	wake   chan struct{} // the queue has grown

	mu     sync.Mutex // guards the following
	groups map[string]*group
	queue  []*write // bounded by maxQueuedBytes, plus what timers add
	queued int      // bytes in queue
	total  usage
	owners map[string]usage
}

// write is the records of one batch.
type write struct {
	records   []batch.Record
	bytes     int
	committed chan struct{} // never closed if the shard fails
}

func newShard(c *Coordinator, number protocol.Partition, part Partition, lost <-chan struct{}) *shard {
	return &shard{
		c: c, number: number, part: part, lost: lost,
		loaded: make(chan struct{}), done: make(chan struct{}), wake: make(chan struct{}, 1),
		groups: map[string]*group{}, owners: map[string]usage{},
	}
}

// run loads the shard, appends its writes until one fails, and discards it.
func (s *shard) run() {
	err := s.serve()
	// Without a majority, every call starts a shard that fails at once.
	if !wait.IsClosed(s.lost) && s.c.ctx.Err() == nil && !errors.Is(err, protocol.ErrNoQuorum) {
		s.c.cfg.Log.Warn("the consumer groups of a partition will be loaded again", "partition", s.number, "err", err)
	}
	s.err = protocol.Errorf(protocol.CodeNotLeader, "the coordinator of the group has stopped: %v", err)
	close(s.done)
	s.eachGroup((*group).unload)
}

func (s *shard) serve() error {
	opened, err := s.propose(state.ProducerOpen(producer, 0)) // see invariant 1
	if err != nil {
		return err
	}
	if err := s.load(); err != nil {
		return err
	}
	close(s.loaded)
	for sequence := protocol.Sequence(opened.A); ; {
		w := s.dequeue()
		if w == nil {
			select {
			case <-s.wake:
				continue
			case <-s.lost:
			case <-s.c.ctx.Done():
			}
			return notCoordinator(s.number)
		}
		if err := s.append(w.records, sequence); err != nil {
			return err
		}
		sequence += protocol.Sequence(len(w.records))
		close(w.committed)
	}
}

// load counts the stored groups, and restarts the sessions of those that are not empty.
func (s *shard) load() error {
	var active []string
	err := s.part.ViewKeys(func(v *keyindex.View) error {
		return scanGroups(v, func(name string, r *grouprecord.Group) {
			if s.charge(r.Owner, usage{groups: 1, stored: r.OffsetBytes}); r.State != grouprecord.Empty {
				active = append(active, name)
			}
		})
	})
	for i := 0; i < len(active) && err == nil; i++ {
		err = s.withGroup(active[i], func(*group) error { return nil })
	}
	return err
}

func (s *shard) append(records []batch.Record, sequence protocol.Sequence) error {
	builder, now := batch.NewBuilder(batch.None), s.c.cfg.Now().UnixMilli()
	for _, r := range records {
		r.Timestamp = now
		if err := builder.Add(r); err != nil {
			return err
		}
	}
	b, err := builder.Build(nil, producer, 0, sequence)
	if err == nil {
		_, err = s.propose(state.Append(b))
	}
	return err
}

func (s *shard) propose(o state.Op) (state.Result, error) {
	var result state.Result
	answered := make(chan error, 1)
	s.part.ProposeIn(s.lost, o, false, func(r state.Result, err error) {
		result = r
		answered <- err
	})
	select {
	case err := <-answered:
		return result, err
	case <-s.c.ctx.Done():
		return state.Result{}, notCoordinator(s.number)
	}
}

// enqueue queues records for one batch, and returns a channel that is closed when they are committed.
func (s *shard) enqueue(records []batch.Record) <-chan struct{} {
	size := recordBytes(records)
	s.mu.Lock()
	defer s.mu.Unlock()
	if n := len(s.queue); n == 0 || s.queue[n-1].bytes+size > writeBytes || len(s.queue[n-1].records)+len(records) > writeRecords {
		s.queue = append(s.queue, &write{committed: make(chan struct{})})
	}
	w := s.queue[len(s.queue)-1]
	w.records, w.bytes, s.queued = append(w.records, records...), w.bytes+size, s.queued+size
	wait.Signal(s.wake)
	return w.committed
}

func recordBytes(records []batch.Record) (n int) {
	for i := range records {
		n += batch.EncodedSize(&records[i])
	}
	return n
}

func (s *shard) dequeue() *write {
	s.mu.Lock()
	defer s.mu.Unlock()
	if len(s.queue) == 0 {
		return nil
	}
	w := s.queue[0]
	s.queue, s.queued = slices.Delete(s.queue, 0, 1), s.queued-w.bytes
	return w
}

func (s *shard) checkQueue() error {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.queued > maxQueuedBytes {
		return protocol.Errorf(protocol.CodeOverloaded, "%d bytes wait for partition %d of %s", s.queued, s.number, protocol.GroupsTopic)
	}
	return nil
}

// withGroup calls f with a group that is locked and loaded. The group may not exist.
func (s *shard) withGroup(name string, f func(*group) error) error {
	g := s.lockGroup(name)
	defer g.mu.Unlock()
	if wait.IsClosed(s.done) {
		g.unload()
		return s.err
	}
	err := g.load()
	if err == nil {
		err = f(g)
	}
	if !g.exists { // or requests for arbitrary names would fill the memory
		g.unloadIfIdle()
	}
	return err
}

func (s *shard) lockGroup(name string) *group {
	for {
		s.mu.Lock()
		g := s.groups[name]
		if g == nil {
			g = &group{s: s, name: name, written: s.loaded}
			s.groups[name] = g
		}
		s.mu.Unlock()
		if g.mu.Lock(); !g.unloaded {
			return g
		}
		g.mu.Unlock()
	}
}

// eachGroup calls f for each group in memory, with the group locked.
func (s *shard) eachGroup(f func(*group)) {
	s.mu.Lock()
	all := slices.Collect(maps.Values(s.groups))
	s.mu.Unlock()
	for _, g := range all {
		if g.mu.Lock(); !g.unloaded {
			f(g)
		}
		g.mu.Unlock()
	}
}
