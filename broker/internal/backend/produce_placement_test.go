package backend_test

import (
	"fmt"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/trunkline/trunkline/internal/engine/consume/consumetest"
	"github.com/trunkline/trunkline/internal/engine/keyindex"
	"github.com/trunkline/trunkline/protocol/batch"
	"github.com/trunkline/trunkline/protocol/wire"
)

func TestKeyThatWasMisplacedBeforeStrictPartitioningCanOnlyBeDeleted(t *testing.T) {
	w := newWorld(t, nil)
	w.compactTopic()
	w.Partitions[tp0].Partition = consumetest.NewCompacted(keyindex.Config{})
	topic, _ := w.Meta.Topic(tp0.Topic)
	var misplaced [][]byte
	for i := range 20 {
		if key := fmt.Append(nil, i); topic.Config.Partitioner.Partition(key, len(topic.Partitions)) != 0 {
			misplaced = append(misplaced, key)
		}
	}
	p := w.connect("").producer()
	check := func(r batch.Record) error {
		b := batch.NewBuilder(batch.None)
		require.NoError(t, b.Add(r))
		raw, err := b.Build(nil, 7, 0, 0)
		require.NoError(t, err)
		_, err = p.Check(raw)
		return err
	}
	old := batch.Record{Key: misplaced[0], Value: []byte("v")}
	require.NoError(t, check(old))
	w.Partitions[tp0].Write(old)

	w.Meta.Edit(func(topics []wire.TopicInfo) []wire.TopicInfo {
		topics[0].Config.StrictPartitioning = true
		return topics
	})
	require.ErrorContains(t, check(old), "belongs in partition")
	require.NoError(t, check(batch.Record{Key: old.Key}))
	require.ErrorContains(t, check(batch.Record{Key: misplaced[1]}), "belongs in partition")
}
