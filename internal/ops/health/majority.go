package health

import (
	"slices"

	"github.com/trunkline/trunkline/protocol"
)

// NeededForMajority reports whether the metadata or a fault-tolerant partition would lose its majority if a responding
// broker stopped. Drained brokers count as stopped. Partitions with too few replicas are ignored, because they would
// rule out all maintenance; see [Snapshot.PauseWarning].
func (c *Snapshot) NeededForMajority(id protocol.BrokerID) bool {
	if b := Find(c.Brokers, id); b == nil || b.Err != nil {
		return false
	}
	needs := func(replicas []protocol.BrokerID) bool {
		if !slices.Contains(replicas, id) {
			return false
		}
		others := 0
		for _, r := range replicas {
			if b := Find(c.Brokers, r); r != id && b != nil && b.Err == nil && b.State != protocol.BrokerDrained {
				others++
			}
		}
		return others <= len(replicas)/2
	}
	for _, t := range c.Topics {
		for _, p := range t.Partitions {
			if len(p.Replicas) >= MinSafeReplicas && needs(p.Replicas) {
				return true
			}
		}
	}
	return needs(c.voters())
}
