package queue

import (
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/trunkline/trunkline/internal/engine/consume/consumetest"
	"github.com/trunkline/trunkline/protocol"
	"github.com/trunkline/trunkline/protocol/batch"
)

func TestWorkersGetKafkaRecordsAsNativeBatches(t *testing.T) {
	records := []batch.Record{text("k", "a", "h", "1"), text("", "b")}
	builder := batch.NewBuilder(batch.None)
	for _, r := range records {
		require.NoError(t, builder.Add(r))
	}
	native, err := builder.Build(nil, 1, 0, 0)
	require.NoError(t, err)
	stored := consumetest.AsKafka(native)
	batch.Stamp(stored, 10, 2, 3)
	for _, offsets := range [][]protocol.Offset{{10, 11}, {11}} {
		b, err := decodeBatch(stored).subset(offsets, builder)
		require.NoError(t, err)
		got := decodeBatch(b)
		require.False(t, got.header.Kafka)
		require.Equal(t, offsets[0], got.header.BaseOffset)
		require.Equal(t, records[offsets[0]-10:], got.records)
	}
}
