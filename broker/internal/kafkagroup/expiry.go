package kafkagroup

import (
	"slices"

	"github.com/trunkline/trunkline/broker/internal/kafkagroup/grouprecord"
	"github.com/trunkline/trunkline/internal/engine/keyindex"
	"github.com/trunkline/trunkline/internal/wait"
	"github.com/trunkline/trunkline/protocol"
)

// expire deletes the offsets on deleted topics, the old offsets of empty groups, and the empty groups without offsets.
func (s *store) expire() error {
	deleted := func(id protocol.TopicID) bool { return s.c.cfg.TopicName(id) == "" }
	var candidates []string
	err := s.Partition.ViewKeys(func(v *keyindex.View) error {
		return scanGroups(v, func(name string, r *grouprecord.Group) {
			if r.State == grouprecord.Empty || slices.ContainsFunc(r.Topics, deleted) {
				candidates = append(candidates, name)
			}
		})
	})
	for i := 0; i < len(candidates) && err == nil; i++ {
		if err = s.checkQueue(); err == nil {
			err = s.withGroup(candidates[i], (*group).expire)
		}
	}
	return err
}

// expire keeps an offset for the retention after its commit, and after the group became empty.
func (g *group) expire() error {
	if !g.exists || !wait.IsClosed(g.written) { // the key index may lack a commit
		return nil
	}
	if pending, err := g.pendingOffsets(); len(pending) > 0 || err != nil {
		return err
	}
	cfg := &g.s.c.cfg
	now, idle := cfg.Now().UnixMilli(), len(g.members)+len(g.pending) == 0
	expired, kept := map[protocol.TopicPartition]bool{}, 0
	err := g.s.Partition.ViewKeys(func(v *keyindex.View) error {
		return scanOffsets(v, g.name, func(o Offset) {
			if o.ExpireTime == 0 {
				o.ExpireTime = max(o.CommitTime, g.StateTime) + retention.Milliseconds()
			}
			if idle && now >= o.ExpireTime || cfg.TopicName(o.Partition.Topic) == "" {
				expired[o.Partition] = true
			} else {
				kept++
			}
		})
	})
	switch {
	case err != nil:
		return err
	case idle && kept == 0:
		return g.delete()
	case len(expired) > 0:
		return g.deleteOffsets(func(tp protocol.TopicPartition) bool { return expired[tp] })
	}
	return nil
}
