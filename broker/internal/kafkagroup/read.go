package kafkagroup

import (
	"bytes"
	"cmp"
	"context"
	"iter"

	"github.com/trunkline/trunkline/broker/internal/kafkagroup/grouprecord"
	"github.com/trunkline/trunkline/internal/engine/keyindex"
	"github.com/trunkline/trunkline/protocol"
)

// Describe returns a group with all its members, or ErrNotFound.
func (c *Coordinator) Describe(ctx context.Context, by Caller, name string) (d Description, err error) {
	_, err = c.update(ctx, by, name, func(g *group) error {
		if !g.exists {
			return ErrNotFound
		}
		d = Description{name, g.Group, c.cfg.TopicName}
		d.Members = g.memberRecords()
		return nil
	})
	return d, err
}

// List returns the groups that this broker coordinates and the caller may use, without their members.
func (c *Coordinator) List(ctx context.Context, by Caller) (all []Description, err error) {
	for p := range protocol.Partition(grouprecord.Partitions) {
		if _, _, err := c.stores.Leading(p); err != nil {
			continue
		}
		s, err := c.stores.Get(ctx, p)
		if err != nil {
			return nil, err
		}
		err = s.Partition.ViewKeys(func(v *keyindex.View) error {
			return scanGroups(v, func(name string, r *grouprecord.Group) {
				name, topics := names.Shown(by.Tenancy, name), c.topicNames(r)
				if by.Authorize == nil || by.Authorize(name, r.Owner, topics) == nil && !by.foreign(name, r.Owner, topics) {
					r.Members = nil
					all = append(all, Description{name, *r, c.cfg.TopicName})
				}
			})
		})
		if err != nil {
			return nil, err
		}
	}
	return all, nil
}

// Offsets returns those of a group's offsets on some partitions that exist, or all if partitions is nil. The result
// includes every commit that was acknowledged before the call, by any coordinator.
func (c *Coordinator) Offsets(ctx context.Context, by Caller, name string, partitions []protocol.TopicPartition) (found []Offset, err error) {
	err = c.viewGroup(ctx, by, name, func(v *keyindex.View, name string) (err error) {
		found, err = findOffsets(v, name, partitions)
		return err
	})
	return found, err
}

// viewGroup calls read with a current view of the key index and the group's stored name, if the group exists and the
// caller may use it.
func (c *Coordinator) viewGroup(ctx context.Context, by Caller, name string, read func(*keyindex.View, string) error) error {
	if len(name) > grouprecord.MaxNameBytes {
		return ErrInvalidName
	}
	part, _, err := c.stores.Leading(grouprecord.PartitionOf(name))
	if err != nil {
		return err
	}
	if err := part.ReadIndex(ctx); err != nil {
		return err
	}
	return part.ViewKeys(func(v *keyindex.View) error {
		stored, err := c.resolve(v, by, name)
		if err != nil {
			return err
		}
		r, exists, err := readGroup(v, stored)
		if exists && by.Authorize != nil {
			err = by.Authorize(names.Shown(by.Tenancy, stored), r.Owner, c.topicNames(&r))
		}
		if !exists || err != nil {
			return err
		}
		return read(v, stored)
	})
}

func findOffsets(v *keyindex.View, name string, partitions []protocol.TopicPartition) (found []Offset, err error) {
	if partitions != nil {
		return readOffsets(v, name, partitions)
	}
	err = scanOffsets(v, name, func(o Offset) { found = append(found, o) })
	return found, err
}

// topicNames returns the topics that a group has offsets for or subscribes to.
func (c *Coordinator) topicNames(r *grouprecord.Group) iter.Seq[string] {
	return func(yield func(string) bool) {
		for _, id := range r.Topics {
			if name := c.cfg.TopicName(id); name != "" && !yield(name) {
				return
			}
		}
		for i := range r.Members {
			for _, name := range r.Members[i].Topics {
				if !yield(name) {
					return
				}
			}
		}
	}
}

// value returns the value of a key, or nil if it has none.
func value(v *keyindex.View, key []byte) ([]byte, error) {
	e, err := v.Entry(key)
	if err != nil || e == nil || e.Deleted {
		return nil, err
	}
	return v.Value(e)
}

func readGroup(v *keyindex.View, name string) (r grouprecord.Group, exists bool, err error) {
	b, err := value(v, grouprecord.GroupKey(name))
	if b == nil {
		return r, false, err
	}
	r, err = parseGroup(v, name, bytes.Clone(b))
	return r, err == nil, err
}

// parseGroup parses a group's record, and adds the members that have records of their own.
func parseGroup(v *keyindex.View, name string, b []byte) (grouprecord.Group, error) {
	r, err := grouprecord.ParseGroup(b)
	if err != nil || r.Type != grouprecord.Consumer || r.State == grouprecord.Empty {
		return r, err
	}
	err = scan(v, grouprecord.MemberKey(grouprecord.KindMember, name, ""), func(_ grouprecord.Key, b []byte) error {
		m, err := grouprecord.ParseMember(bytes.Clone(b))
		if err == nil {
			b, err = value(v, grouprecord.MemberKey(grouprecord.KindProgress, name, m.ID))
		}
		if err == nil {
			m.Progress, err = grouprecord.ParseProgress(b)
		}
		r.Members = append(r.Members, m)
		return err
	})
	return r, err
}

func readOffsets(v *keyindex.View, name string, partitions []protocol.TopicPartition) (found []Offset, _ error) {
	seen := map[protocol.TopicPartition]bool{}
	for _, tp := range partitions {
		if seen[tp] {
			continue
		}
		b, err := value(v, grouprecord.OffsetKey(name, tp))
		if err != nil {
			return nil, err
		}
		if b == nil {
			continue
		}
		o, err := grouprecord.ParseOffset(b)
		if err != nil {
			return nil, err
		}
		found, seen[tp] = append(found, Offset{tp, o}), true
	}
	return found, nil
}

// scan visits the keys that have a prefix and a value, until visit fails. The value is valid only during the call.
func scan(v *keyindex.View, prefix []byte, visit func(grouprecord.Key, []byte) error) (failed error) {
	err := v.Entries(prefix, nil, func(raw []byte, e keyindex.Entry) bool {
		if key, known := grouprecord.ParseKey(raw); known && !e.Deleted {
			var b []byte
			if b, failed = v.Value(&e); failed == nil {
				failed = visit(key, b)
			}
		}
		return failed == nil
	})
	return cmp.Or(err, failed)
}

// scanGroups visits all groups. The members of a record are valid only during the call.
func scanGroups(v *keyindex.View, visit func(name string, r *grouprecord.Group)) error {
	return scan(v, grouprecord.GroupKey(""), func(key grouprecord.Key, b []byte) error {
		r, err := parseGroup(v, key.Group, b)
		if err == nil {
			visit(key.Group, &r)
		}
		return err
	})
}

func scanOffsets(v *keyindex.View, name string, visit func(Offset)) error {
	return scan(v, grouprecord.OffsetPrefix(name), func(key grouprecord.Key, b []byte) error {
		o, err := grouprecord.ParseOffset(b)
		if err == nil {
			visit(Offset{key.Partition, o})
		}
		return err
	})
}
