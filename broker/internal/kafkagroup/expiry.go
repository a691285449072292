package kafkagroup

import (
	"cmp"
	"slices"

	"github.com/trunkline/trunkline/broker/internal/kafkagroup/grouprecord"
	"github.com/trunkline/trunkline/internal/budget"
	"github.com/trunkline/trunkline/internal/engine/keyindex"
	"github.com/trunkline/trunkline/internal/wait"
	"github.com/trunkline/trunkline/protocol"
)

// expire deletes the offsets on deleted topics, the old offsets that groups do not use, and the empty groups without offsets.
func (s *store) expire() error {
	deleted := func(id protocol.TopicID) bool { return s.c.cfg.TopicName(id) == "" }
	var candidates []string
	err := s.Partition.ViewKeys(func(v *keyindex.View) error {
		return scanGroups(v, func(name string, r *grouprecord.Group) {
			if r.State == grouprecord.Empty || slices.ContainsFunc(r.Topics, deleted) || len(s.c.abandonedTopics(r)) > 0 {
				candidates = append(candidates, name)
			}
		})
	})
	for i := 0; i < len(candidates) && err == nil; i++ {
		if err = s.Writer.CheckRoom(budget.Reserved.Account); err == nil {
			err = s.withGroup(candidates[i], func(g *group) error {
				defer g.unloadIfIdle() // or all empty groups would be in memory at once
				return g.expire()
			})
		}
	}
	return err
}

// abandonedTopics returns the topics on which a stable group has offsets although no member subscribes to them.
func (c *Coordinator) abandonedTopics(r *grouprecord.Group) []protocol.TopicID {
	if r.State != grouprecord.Stable || r.ProtocolType != ConsumerProtocol {
		return nil
	}
	subscribed := map[string]bool{}
	for _, m := range r.Members {
		if len(m.Topics) == 0 { // its subscription could not be read
			return nil
		}
		for _, topic := range m.Topics {
			subscribed[topic] = true
		}
	}
	return slices.DeleteFunc(slices.Clone(r.Topics), func(id protocol.TopicID) bool {
		name := c.cfg.TopicName(id)
		return subscribed[name] || !protocol.ValidName(name) // this broker may not know the topic yet
	})
}

// expire keeps an offset for the retention after its commit, and after the group became empty. It keeps the offsets on
// the topics to which members subscribe.
func (g *group) expire() error {
	if !g.exists || !wait.IsClosed(g.written) { // the key index may lack a commit
		return nil
	}
	if pending, err := g.pendingOffsets(); len(pending) > 0 || err != nil {
		return err
	}
	cfg := &g.s.c.cfg
	now, idle := cfg.Now().UnixMilli(), len(g.members)+len(g.pending) == 0
	paused := cfg.RetentionPaused != nil && cfg.RetentionPaused()
	record := g.Group
	record.Members = g.memberRecords()
	abandoned := g.s.c.abandonedTopics(&record)
	expired, kept := map[protocol.TopicPartition]bool{}, 0
	err := g.s.Partition.ViewKeys(func(v *keyindex.View) error {
		return scanOffsets(v, g.name, func(o Offset) {
			if idle {
				o.CommitTime = max(o.CommitTime, g.StateTime)
			}
			due := !paused && now >= cmp.Or(o.ExpireTime, o.CommitTime+cfg.Retention.Milliseconds())
			if due && (idle || slices.Contains(abandoned, o.Partition.Topic)) || cfg.TopicName(o.Partition.Topic) == "" {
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
