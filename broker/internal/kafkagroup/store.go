package kafkagroup

import (
	"maps"
	"slices"
	"sync"

	"github.com/trunkline/trunkline/broker/internal/kafkagroup/grouprecord"
	"github.com/trunkline/trunkline/internal/engine/coordinator"
	"github.com/trunkline/trunkline/internal/engine/keyindex"
)

// store holds the groups of one partition, from its loading until the leadership ends or an append fails.
type store struct {
	*coordinator.Instance
	c *Coordinator

	mu     sync.Mutex // guards the following
	groups map[string]*group
	total  usage
	owners map[string]usage
}

func (c *Coordinator) newStore(in *coordinator.Instance) *store {
	return &store{Instance: in, c: c, groups: map[string]*group{}, owners: map[string]usage{}}
}

// Unload drops all groups, and stops their timers.
func (s *store) Unload() { s.eachGroup((*group).unload) }

// Load counts the stored groups, and restarts the sessions of those that are not empty.
func (s *store) Load() error {
	var active []string
	err := s.Partition.ViewKeys(func(v *keyindex.View) error {
		return scanGroups(v, func(name string, r *grouprecord.Group) {
			s.charge(r.Owner, usage{groups: 1, stored: r.OffsetBytes})
			if r.State != grouprecord.Empty {
				active = append(active, name)
			}
		})
	})
	for i := 0; i < len(active) && err == nil; i++ {
		err = s.withGroup(active[i], func(*group) error { return nil })
	}
	return err
}

// withGroup calls f with a group that is locked and loaded. The group may not exist.
func (s *store) withGroup(name string, f func(*group) error) error {
	g := s.lockGroup(name)
	defer g.mu.Unlock()
	if s.Stopped() {
		g.unload()
		return s.Err()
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
			g = &group{s: s, name: name, written: s.Loaded()}
			s.groups[name] = g
		}
		s.mu.Unlock()
		g.mu.Lock()
		if !g.unloaded {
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
		g.mu.Lock()
		if !g.unloaded {
			f(g)
		}
		g.mu.Unlock()
	}
}
