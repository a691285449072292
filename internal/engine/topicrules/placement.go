package topicrules

import (
	"bytes"
	"strconv"

	"github.com/trunkline/trunkline/internal/kafkasettings"
	"github.com/trunkline/trunkline/protocol"
	"github.com/trunkline/trunkline/protocol/wire"
)

// CheckPlacement refuses a key in any partition of a bucket but its own, where gets and conditions look for it. A
// bucket's partitioner and number of partitions never change, so all brokers decide alike.
func CheckPlacement(topic string, c *wire.TopicConfig, partitions int, p protocol.Partition, key []byte) error {
	if partitions < 2 || !kafkasettings.IsBucket(*c) || protocol.InternalTopic(topic, c.Compacted) {
		return nil
	}
	home := c.Partitioner.Partition(hashedKey(key), partitions)
	if home == int(p) || isStreamState(key, partitions, p) {
		return nil
	}
	return protocol.Errorf(protocol.CodeInvalidRequest, "key %.64q belongs in partition %d of the bucket, not in partition %d: "+
		"use the bucket's partitioner (%v), or a topic with log compaction, which accepts any", key, home, p, c.Partitioner)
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

// isStreamState reports whether a stream processor keeps a key in partition p. Package stream places the keys
// N/checkpoint and N/state/WINDOW/KEY by the input partition N, and nothing else distinguishes its topics from buckets.
func isStreamState(key []byte, partitions int, p protocol.Partition) bool {
	input, rest, ok := cutNumber(key)
	if !ok || input < 0 || input >= protocol.MaxPartitions || int(input)%partitions != int(p) {
		return false
	}
	if slot, isState := bytes.CutPrefix(rest, []byte("state/")); isState {
		_, _, ok = cutNumber(slot)
		return ok
	}
	return string(rest) == "checkpoint"
}

// cutNumber splits a decimal number and a slash from the start of a key.
func cutNumber(key []byte) (n int64, rest []byte, ok bool) {
	digits, rest, ok := bytes.Cut(key, []byte("/"))
	n, err := strconv.ParseInt(string(digits), 10, 64)
	return n, rest, ok && err == nil
}
