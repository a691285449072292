package seglog

import (
	"os"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/trunkline/trunkline/protocol"
	"github.com/trunkline/trunkline/protocol/batch"
)

func TestRepairOfAnImportedBatch(t *testing.T) {
	record := batch.Record{Value: make([]byte, 100)}
	b := must(batch.AppendImported(nil, 0, 8, []protocol.Offset{3, 7}, []batch.Record{record, record}, false))
	batch.Stamp(b, 0, 1, 1)
	l := newJobLog(t, 1<<20)
	require.NoError(t, l.AppendAt(b, must(batch.ParseHeader(b)), 1))
	require.NoError(t, l.Sync())
	f := must(l.mem.OpenFile(fileName(testDir, 0, logSuffix), os.O_RDWR))
	must(f.WriteAt([]byte("damage"), batch.HeaderSize+20))
	require.NoError(t, f.Close())

	_, err := l.Repair(0, func(protocol.Offset, int) ([]byte, error) {
		return batch.AppendFiltered(nil, b, func(o protocol.Offset) bool { return o == 7 })
	})
	require.ErrorIs(t, err, errRemovedElsewhere)
	must(l.Repair(0, func(protocol.Offset, int) ([]byte, error) { return b, nil }))
	require.Equal(t, b, must(l.Read(0, 1, nil)))
}
