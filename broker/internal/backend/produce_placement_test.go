package backend_test

import (
	"fmt"
	"sync/atomic"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/trunkline/trunkline/broker/internal/backend"
	"github.com/trunkline/trunkline/internal/engine/consume/consumetest"
	"github.com/trunkline/trunkline/internal/engine/keyindex"
	"github.com/trunkline/trunkline/protocol"
	"github.com/trunkline/trunkline/protocol/batch"
)

func TestKeyThatWasMisplacedBeforeFinalisingCanOnlyBeDeleted(t *testing.T) {
	var finalised atomic.Bool
	w := newWorld(t, func(cfg *backend.Config) {
		cfg.CheckSafeguards = func() error {
			if finalised.Load() {
				return nil
			}
			return protocol.Errorf(protocol.CodeUnsupported, "level 8")
		}
	})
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

	finalised.Store(true)
	require.ErrorContains(t, check(old), "belongs in partition")
	require.NoError(t, check(batch.Record{Key: old.Key}))
	require.ErrorContains(t, check(batch.Record{Key: misplaced[1]}), "belongs in partition")
}
