package topicrules

import (
	"bytes"

	"github.com/trunkline/trunkline/internal/kafkasettings"
	"github.com/trunkline/trunkline/protocol"
	"github.com/trunkline/trunkline/protocol/wire"
)

// CheckPlacement refuses a key in any partition of a bucket but its own, where gets and conditions look for it. A
// bucket's partitioner and number of partitions never change, so all brokers decide alike.
//
// It applies to native writes only under StrictPartitioning, because a program that reads a compacted topic as a log may
// partition it in its own way.
func CheckPlacement(topic string, c *wire.TopicConfig, partitions int, p protocol.Partition, key []byte) error {
	if partitions < 2 || !kafkasettings.IsBucket(*c) || protocol.InternalTopic(topic, c.Compacted) {
		return nil
	}
	home := c.Partitioner.Partition(hashedKey(key), partitions)
	if home == int(p) {
		return nil
	}
	remedy := "a topic with log compaction"
	if c.StrictPartitioning {
		remedy += ", or turn strict partitioning off if the producer is a native one"
	}
	return protocol.Errorf(protocol.CodeInvalidRequest, "key %.64q belongs in partition %d of the bucket, not in partition %d: "+
		"use the bucket's partitioner (%v), or %s", key, home, p, c.Partitioner, remedy)
}

// hashedKey returns the key whose hash places a key. The chunks of an object lie with its description.
func hashedKey(key []byte) []byte {
	if rest, ok := bytes.CutPrefix(key, []byte(protocol.ChunkKeyPrefix)); ok {
		if name, _, ok := bytes.Cut(rest, []byte{0}); ok {
			return append([]byte(protocol.ObjectKeyPrefix), name...)
		}
	}
	return key
}
