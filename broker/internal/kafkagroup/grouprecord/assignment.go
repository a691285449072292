package grouprecord

import (
	"cmp"
	"encoding/binary"

	"github.com/trunkline/trunkline/protocol"
)

// NamedPartition is a partition as assignments name it.
type NamedPartition struct {
	Topic     string
	Partition protocol.Partition
}

// Assignees returns the instance ID, or else the ID, of the member that has each partition. It is for display only, since
// the assignments come from a client. It is empty unless the group consists of consumers.
func (g *Group) Assignees() map[NamedPartition]string {
	if g.ProtocolType != "consumer" {
		return nil
	}
	all := map[NamedPartition]string{}
	for _, m := range g.Members {
		eachAssigned(m.Assignment, func(p NamedPartition) { all[p] = cmp.Or(m.InstanceID, m.ID) })
	}
	return all
}

// eachAssigned visits the partitions of an assignment in Kafka's consumer protocol, as far as it is well formed. All its
// versions begin with an i16 version and an i32 count of topics, each with an i16 length, a name, an i32 count and that
// many i32 partitions.
func eachAssigned(b []byte, visit func(NamedPartition)) {
	be := binary.BigEndian
	if len(b) < 6 {
		return
	}
	topics, b := int32(be.Uint32(b[2:])), b[6:]
	for ; topics > 0 && len(b) >= 2; topics-- {
		end := 2 + int(be.Uint16(b))
		if len(b) < end+4 {
			return
		}
		topic, partitions := string(b[2:end]), int32(be.Uint32(b[end:]))
		for b = b[end+4:]; partitions > 0 && len(b) >= 4; partitions, b = partitions-1, b[4:] {
			visit(NamedPartition{topic, protocol.Partition(be.Uint32(b))})
		}
	}
}
