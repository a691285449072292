package topicrules

import (
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/trunkline/trunkline/protocol"
	"github.com/trunkline/trunkline/protocol/wire"
)

func TestPlacement(t *testing.T) {
	const partitions = 64
	bucket := wire.TopicConfig{Compacted: true}
	accepting := func(topic string, c wire.TopicConfig, key string) (all []int) {
		for p := range partitions {
			if CheckPlacement(topic, &c, partitions, protocol.Partition(p), []byte(key)) == nil {
				all = append(all, p)
			}
		}
		return all
	}
	home := func(key string) int { return bucket.Partitioner.Partition([]byte(key), partitions) }
	for _, key := range []string{"", "k", "7/checkpoint", "$object/f", "$chunk/f"} {
		require.Equal(t, []int{home(key)}, accepting("b", bucket, key), key)
	}
	require.Equal(t, []int{home("$object/f")}, accepting("b", bucket, "$chunk/f\x00upload/00000001"))
	require.Len(t, accepting("b", wire.TopicConfig{Compacted: true, LogCompaction: true}, "k"), partitions)
	require.Len(t, accepting(protocol.GroupsTopic, bucket, "k"), partitions)
}
