package kafkagroup

import (
	"bytes"
	"cmp"
	"fmt"

	"github.com/trunkline/trunkline/broker/internal/kafkagroup/grouprecord"
	"github.com/trunkline/trunkline/internal/engine/keyindex"
	"github.com/trunkline/trunkline/protocol"
	"github.com/trunkline/trunkline/protocol/wire"
)

// A page of group offsets ends when it has examined offsetPageKeys keys, or holds offsetPageBytes of text.
const (
	offsetPageKeys  = 10_000
	offsetPageBytes = 1 << 20
)

// ReadOffsetPage adds to out the committed offsets in one partition of the groups topic, from a key on. It omits the
// topics for which topicName returns "". It reads only the key index, so the groups need not be loaded.
func ReadOffsetPage(
	v *keyindex.View, from []byte, topicName func(protocol.TopicID) string, out *wire.GroupOffsets,
) error {
	page := offsetPage{out: out, topicName: topicName}
	return page.read(v, from)
}

// offsetPage fills a response from the key index.
type offsetPage struct {
	out       *wire.GroupOffsets
	topicName func(protocol.TopicID) string // "" leaves the topic out
	bytes     int

	group     string // of the previous offset; the offsets of a group are adjacent
	assignees map[grouprecord.NamedPartition]string
}

func (p *offsetPage) read(v *keyindex.View, from []byte) error {
	var failed error
	examined := 0
	err := v.Entries([]byte{byte(grouprecord.KindOffset)}, from, func(key []byte, e keyindex.Entry) bool {
		if examined++; examined > offsetPageKeys || p.bytes >= offsetPageBytes {
			p.out.Next = bytes.Clone(key)
			return false
		}
		if k, ok := grouprecord.ParseKey(key); ok && !e.Deleted {
			if failed = p.add(v, k, &e); failed != nil {
				failed = fmt.Errorf("consumer group %.64q: %w", k.Group, failed)
			}
		}
		return failed == nil
	})
	return cmp.Or(err, failed)
}

func (p *offsetPage) add(v *keyindex.View, k grouprecord.Key, e *keyindex.Entry) error {
	topic := p.topicName(k.Partition.Topic)
	if topic == "" {
		return nil
	}
	value, err := v.Value(e)
	if err != nil {
		return err
	}
	o, err := grouprecord.ParseOffset(value)
	if err != nil || o.Offset < 0 { // clients commit -1 to mean that they have no offset
		return err
	}
	if k.Group != p.group {
		g, _, err := readGroup(v, k.Group)
		if err != nil {
			return err
		}
		p.group, p.assignees = k.Group, g.Assignees(p.topicName)
	}
	consumer := p.assignees[grouprecord.NamedPartition{Topic: topic, Partition: k.Partition.Partition}]
	p.out.Offsets = append(p.out.Offsets, wire.GroupOffset{
		Group: k.Group, Topic: topic, Partition: k.Partition.Partition, Offset: protocol.Offset(o.Offset), Metadata: o.Metadata, Consumer: consumer,
	})
	p.bytes += len(k.Group) + len(topic) + len(o.Metadata) + len(consumer)
	return nil
}
