package kafkagroup

import (
	"errors"
	"maps"
	"slices"
	"sync"

	"github.com/trunkline/trunkline/broker/internal/kafkagroup/grouprecord"
	"github.com/trunkline/trunkline/internal/engine/coordinator"
	"github.com/trunkline/trunkline/internal/engine/keyindex"
	"github.com/trunkline/trunkline/internal/wait"
	"github.com/trunkline/trunkline/protocol"
)

// store holds the groups of one partition, from its loading until the leadership ends or an append fails.
type store struct {
	c      *Coordinator
	number protocol.Partition
	part   Partition
	lost   <-chan struct{}
	writer *coordinator.Writer // its queue is bounded by maxQueuedBytes, plus what timers add

	loaded chan struct{} // closed when the store serves
	done   chan struct{} // closed when it has made its last proposal
	err    error         // for the calls that done ends; set before that is closed

	mu     sync.Mutex // guards the following
	groups map[string]*group
	total  usage
	owners map[string]usage
}

func newStore(c *Coordinator, number protocol.Partition, part Partition, lost <-chan struct{}) *store {
	return &store{
		c: c, number: number, part: part, lost: lost, writer: coordinator.NewWriter(part, lost, protocol.InternalProducer("groups"), c.cfg.Now),
		loaded: make(chan struct{}), done: make(chan struct{}),
		groups: map[string]*group{}, owners: map[string]usage{},
	}
}

// run loads the store, appends its writes until one fails, and discards it.
func (s *store) run() {
	err := s.serve()
	// Without a majority, every call starts a store that fails at once.
	if !wait.IsClosed(s.lost) && s.c.ctx.Err() == nil && !errors.Is(err, protocol.ErrNoQuorum) {
		s.c.cfg.Log.Warn("the consumer groups of a partition will be loaded again", "partition", s.number, "err", err)
	}
	s.err = protocol.Errorf(protocol.CodeNotLeader, "the coordinator of the group has stopped: %v", err)
	close(s.done)
	s.eachGroup((*group).unload)
}

func (s *store) serve() error {
	if err := s.writer.Open(s.c.ctx); err != nil { // see invariant 1
		return err
	}
	if err := s.load(); err != nil {
		return err
	}
	close(s.loaded)
	return s.writer.Run(s.c.ctx)
}

// load counts the stored groups, and restarts the sessions of those that are not empty.
func (s *store) load() error {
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

func (s *store) checkQueue() error {
	if queued := s.writer.Queued(); queued > maxQueuedBytes {
		return protocol.Errorf(protocol.CodeOverloaded, "%d bytes wait for partition %d of %s", queued, s.number, protocol.GroupsTopic)
	}
	return nil
}

// withGroup calls f with a group that is locked and loaded. The group may not exist.
func (s *store) withGroup(name string, f func(*group) error) error {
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

func (s *store) lockGroup(name string) *group {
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
func (s *store) eachGroup(f func(*group)) {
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
