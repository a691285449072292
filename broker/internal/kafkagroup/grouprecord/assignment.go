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
// the assignments may come from a client. It is empty unless the group consists of consumers.
func (g *Group) Assignees(topicName func(protocol.TopicID) string) map[NamedPartition]string {
	if g.ProtocolType != "consumer" {
		return nil
	}
	all := map[NamedPartition]string{}
	for _, m := range g.Members {
		name := cmp.Or(m.InstanceID, m.ID)
		EachAssigned(m.Assignment, func(p NamedPartition) { all[p] = name })
		for _, t := range append(m.Revoking.ByTopic(), m.Assigned.ByTopic()...) {
			topic := topicName(t.Topic)
			for _, p := range t.Partitions {
				all[NamedPartition{topic, protocol.Partition(p)}] = name
			}
		}
	}
	return all
}

// EachAssigned visits the partitions of a classic consumer's assignment, and reports whether that is empty or well formed.
// All its versions begin with an i16 version, the partitions and the user data.
func EachAssigned(b []byte, visit func(NamedPartition)) (userData []byte, ok bool) {
	r := classicReader{rest: b}
	r.int16()
	r.partitions(visit)
	userData = r.take(r.int32())
	return userData, !r.short || len(b) == 0
}

// EachOwned visits the partitions that a classic consumer claims in its subscription, and reports whether that is well
// formed. It begins with an i16 version, the topics, the user data and, from version 1, the partitions.
func EachOwned(b []byte, visit func(NamedPartition)) bool {
	r := classicReader{rest: b}
	version := r.int16()
	for topics := r.int32(); topics > 0 && !r.short; topics-- {
		r.take(r.int16())
	}
	if r.take(r.int32()); version >= 1 && len(r.rest) > 0 { // some clients send version 1 without partitions
		r.partitions(visit)
	}
	return !r.short
}

// ClassicAssignment encodes the set for a classic consumer. It omits the topics that have no valid name.
func (s PartitionSet) ClassicAssignment(topicName func(protocol.TopicID) string) []byte {
	be, b, topics := binary.BigEndian, make([]byte, 6), uint32(0)
	for _, t := range s.ByTopic() {
		if name := topicName(t.Topic); protocol.ValidName(name) {
			topics++
			b = be.AppendUint32(append(be.AppendUint16(b, uint16(len(name))), name...), uint32(len(t.Partitions)))
			for _, p := range t.Partitions {
				b = be.AppendUint32(b, uint32(p))
			}
		}
	}
	be.PutUint32(b[2:], topics)
	return be.AppendUint32(b, 0) // no user data
}

// classicReader returns zero values once its input has been too short. A negative length means null.
type classicReader struct {
	rest  []byte
	short bool
}

func (r *classicReader) take(n int) (b []byte) {
	if r.short = r.short || n > len(r.rest); !r.short && n > 0 {
		b, r.rest = r.rest[:n], r.rest[n:]
	}
	return b
}

func (r *classicReader) int16() int {
	if b := r.take(2); b != nil {
		return int(int16(binary.BigEndian.Uint16(b)))
	}
	return 0
}

func (r *classicReader) int32() int {
	if b := r.take(4); b != nil {
		return int(int32(binary.BigEndian.Uint32(b)))
	}
	return 0
}

// partitions reads an i32 count of topics, each with an i16 length, a name, an i32 count and that many i32 partitions.
func (r *classicReader) partitions(visit func(NamedPartition)) {
	for topics := r.int32(); topics > 0 && !r.short; topics-- {
		topic := string(r.take(r.int16()))
		for n := r.int32(); n > 0 && !r.short; n-- {
			if p := r.int32(); !r.short {
				visit(NamedPartition{topic, protocol.Partition(p)})
			}
		}
	}
}
