package partition

import (
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/trunkline/trunkline/internal/engine/keyindex"
	"github.com/trunkline/trunkline/protocol"
	"github.com/trunkline/trunkline/protocol/batch"
)

func TestBackfillIndexesWhatQueueRetentionHasLeft(t *testing.T) {
	var w batch.SparseWriter
	w.Reset(nil, 0)
	for _, o := range []protocol.Offset{1, 4, 5, 8} {
		require.NoError(t, w.Add(&batch.Header{}, o, &batch.Record{Key: []byte{byte(o)}, Value: []byte("v")}))
	}
	batches := w.Finish(10)

	store, summary := &keyindex.Memory{}, keyindex.Summary{Compacted: true, Next: 2, Config: keyindex.Config{Mode: keyindex.Log}}
	x := keyindex.Begin(store, &summary)
	x.Backfill(batches, &keyindex.Position{First: 2, Stable: 10, End: 10})
	require.NoError(t, x.Finish())
	require.EqualValues(t, 10, summary.Next)
	require.EqualValues(t, 3, summary.Keys)
	v, err := keyindex.NewView(store)
	require.NoError(t, err)
	e, err := v.Entry([]byte{8})
	require.NoError(t, err)
	require.EqualValues(t, 8, e.Offset)
}
