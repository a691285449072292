package grouprecord

import (
	"cmp"
	"encoding/binary"
	"maps"
	"slices"

	"github.com/trunkline/trunkline/protocol"
)

// Subscription is what a member of a group of type Consumer has asked for.
type Subscription struct {
	Rack     string
	Assignor string   // "" if the member has no preference
	Regex    string   // "" if it has none
	Names    []string // of topics, ascending
}

// Progress is how far a member of a group of type Consumer has come towards its target.
type Progress struct {
	Epoch, PreviousEpoch int32
	Assigned             PartitionSet
	Revoking             PartitionSet // the member must give these up, and has not confirmed that yet
	Target               PartitionSet // not stored, because a new coordinator derives it from Assigned
}

// PartitionSet holds partitions. In Assigned and Revoking, the value is the epoch in which the member got the partition.
type PartitionSet map[protocol.TopicPartition]int32

// Has reports whether a partition is in the set.
func (s PartitionSet) Has(tp protocol.TopicPartition) bool {
	_, ok := s[tp]
	return ok
}

// Shared returns the number of partitions that are in both sets.
func (s PartitionSet) Shared(other PartitionSet) (n int) {
	for tp := range s {
		if other.Has(tp) {
			n++
		}
	}
	return n
}

// Same reports whether both sets have the same partitions, whatever their epochs.
func (s PartitionSet) Same(other PartitionSet) bool {
	return len(s) == len(other) && s.Shared(other) == len(s)
}

// TopicPartitions is the part of a set that belongs to one topic.
type TopicPartitions struct {
	Topic      protocol.TopicID
	Partitions []int32
}

// ByTopic returns the set in ascending order.
func (s PartitionSet) ByTopic() (topics []TopicPartitions) {
	for _, tp := range s.sorted() {
		if len(topics) == 0 || topics[len(topics)-1].Topic != tp.Topic {
			topics = append(topics, TopicPartitions{Topic: tp.Topic})
		}
		last := &topics[len(topics)-1]
		last.Partitions = append(last.Partitions, int32(tp.Partition))
	}
	return topics
}

func (s PartitionSet) sorted() []protocol.TopicPartition {
	return slices.SortedFunc(maps.Keys(s), func(a, b protocol.TopicPartition) int {
		return cmp.Or(cmp.Compare(a.Topic, b.Topic), cmp.Compare(a.Partition, b.Partition))
	})
}

// IsClassic reports whether the member uses the classic protocol, which it may do in a group of either type.
func (m *Member) IsClassic() bool { return len(m.Protocols) > 0 }

// MemberKey returns a key of KindMember or KindProgress. That of the member "" is a prefix of the group's others.
func MemberKey(kind Kind, group, member string) []byte {
	return append(append(binary.BigEndian.AppendUint16([]byte{byte(kind)}, uint16(len(group))), group...), member...)
}

// AppendMember appends the value of the member's record, which lacks its progress.
func (m *Member) AppendMember(dst []byte) []byte {
	e := encoder(append(dst, version))
	e.member(*m)
	e.string(m.Rack)
	e.string(m.Assignor)
	e.string(m.Regex)
	appendList(&e, m.Names, e.string)
	return e
}

// ParseMember parses the value of a member record. The byte slices of the result alias b.
func ParseMember(b []byte) (Member, error) {
	d := newDecoder(b)
	m := d.member()
	m.Subscription = Subscription{Rack: d.string(), Assignor: d.string(), Regex: d.string(), Names: parseList(d, d.string)}
	return m, d.err
}

// AppendProgress appends the value of a progress record.
func (p *Progress) AppendProgress(dst []byte) []byte {
	e := encoder(append(dst, version))
	e.int(int64(p.Epoch))
	e.int(int64(p.PreviousEpoch))
	for _, set := range []PartitionSet{p.Assigned, p.Revoking} {
		appendList(&e, set.sorted(), func(tp protocol.TopicPartition) {
			e.int(int64(tp.Topic))
			e.int(int64(tp.Partition))
			e.int(int64(set[tp]))
		})
	}
	return e
}

// ParseProgress parses the value of a progress record.
func ParseProgress(b []byte) (Progress, error) {
	d := newDecoder(b)
	p := Progress{Epoch: int32(d.int()), PreviousEpoch: int32(d.int()), Assigned: d.partitionSet(), Revoking: d.partitionSet()}
	return p, d.err
}

func (d *decoder) partitionSet() PartitionSet {
	set := PartitionSet{}
	for n := d.length(); n > 0 && d.err == nil; n-- {
		tp := protocol.TopicPartition{Topic: protocol.TopicID(d.int()), Partition: protocol.Partition(d.int())}
		set[tp] = int32(d.int())
	}
	return set
}
