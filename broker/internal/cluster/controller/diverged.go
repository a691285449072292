package controller

import (
	"maps"
	"path/filepath"
	"slices"
	"time"

	"github.com/trunkline/trunkline/broker/internal/cluster/meta"
	"github.com/trunkline/trunkline/protocol"
)

// Hosted returns the partitions whose replicas run here, in no order.
func (c *Controller) Hosted() []protocol.TopicPartition {
	c.mu.RLock()
	defer c.mu.RUnlock()
	return slices.Collect(maps.Keys(c.byTP))
}

// PartitionOf returns the partition of a shard whose replica runs or sleeps here.
func (c *Controller) PartitionOf(shard uint64) (protocol.TopicPartition, bool) {
	c.mu.RLock()
	defer c.mu.RUnlock()
	if r := c.byShard[shard]; r != nil {
		return r.spec().tp, true
	}
	if s := c.sleepers.byShard[shard]; s != nil {
		return s.spec.tp, true
	}
	return protocol.TopicPartition{}, false
}

// errDiverged refuses a repair: the other replica may have different records at the damaged offsets.
func errDiverged(tp protocol.TopicPartition) error {
	return protocol.Errorf(protocol.CodeUnavailable, "the replicas of %s differ, so none is repaired from another", tp)
}

// protected reports whether a replica that the metadata no longer wants may hold the only copy of acknowledged records. It is then
// looked at again every second, until the operator has chosen a copy.
func (r *reconciler) protected(s *slot) bool {
	if diverged := r.c.cfg.Diverged; !diverged(meta.Metadata) {
		id, err := r.c.dirs.read(filepath.Join(r.c.dirs.path(s.shard), identityFile)) // the replica may not be running
		if err != nil || !diverged(protocol.TopicPartition{Topic: id.Topic, Partition: id.Partition}) {
			return false
		}
	}
	s.failing, s.waiting, s.due = true, true, time.Now().Add(time.Second)
	r.failing[s] = struct{}{}
	return true
}
