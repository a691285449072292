package kafkagroup

import (
	"cmp"
	"iter"
	"slices"

	"github.com/trunkline/trunkline/broker/internal/kafkagroup/grouprecord"
	"github.com/trunkline/trunkline/internal/engine/coordinator"
	"github.com/trunkline/trunkline/internal/engine/keyindex"
)

var names = coordinator.Names{PartitionOf: grouprecord.PartitionOf, MaxBytes: grouprecord.MaxNameBytes}

// foreign reports whether an existing group is not the one that the caller means by its name. One topic in common makes
// a group related, so that a client that lacks a right is refused instead of starting over in a new group.
func (by Caller) foreign(name, owner string, topics iter.Seq[string]) bool {
	return by.Consumes != nil && !slices.Contains(by.OtherAccounts, owner) && by.Tenancy.Foreign(owner, func() bool {
		for topic := range topics {
			if by.Consumes(topic, name) {
				return true
			}
		}
		return by.Authorize(name, owner, topics) == nil
	})
}

// withGroupOf is withGroup for the group that a caller means by a name. The group with that name stays locked meanwhile.
// Locks are thus taken in the order of their names' lengths.
func (s *store) withGroupOf(by Caller, name string, f func(*group) error) error {
	return s.withGroup(name, func(g *group) (failed error) {
		if g.exists && g.Owner == by.Tenancy.Account {
			return f(g)
		}
		stored, err := names.Resolve(by.Tenancy, name, g.exists && by.foreign(name, g.Owner, g.topicNames), func(other string) bool {
			exists := g.exists
			if other != name {
				failed = cmp.Or(failed, s.withGroup(other, func(g *group) error { exists = g.exists; return nil }))
			}
			return exists
		})
		switch err = cmp.Or(failed, err); {
		case err != nil:
			return err
		case stored == name:
			return f(g)
		}
		return s.withGroup(stored, f)
	})
}

// resolve returns the stored name of the group that a caller means, by what is committed.
func (c *Coordinator) resolve(v *keyindex.View, by Caller, name string) (string, error) {
	if by.Tenancy.Prefixes == nil {
		return name, nil
	}
	r, exists, failed := readGroup(v, name)
	if exists && r.Owner == by.Tenancy.Account {
		return name, nil
	}
	stored, err := names.Resolve(by.Tenancy, name, exists && by.foreign(name, r.Owner, c.topicNames(&r)), func(other string) bool {
		b, err := value(v, grouprecord.GroupKey(other))
		failed = cmp.Or(failed, err)
		return b != nil
	})
	return stored, cmp.Or(failed, err)
}
