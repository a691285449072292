package replay

import (
	"bytes"
	"math"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/trunkline/trunkline/broker/internal/storage/storefs"
	"github.com/trunkline/trunkline/internal/engine/state"
	"github.com/trunkline/trunkline/protocol"
	"github.com/trunkline/trunkline/protocol/batch"
	"github.com/trunkline/trunkline/protocol/wire"
)

func TestOpenTransactionsEndAsTheirCoordinatorDecided(t *testing.T) {
	s, disk := newSource(t), storefs.NewMem()
	a, coordinator := s.create("a", plain), s.create(protocol.TransactionsTopic, wire.TopicConfig{Compacted: true})
	build := func(id protocol.ProducerID, r batch.Record) []byte {
		builder := batch.NewBuilder(batch.None)
		require.NoError(t, builder.Add(r))
		b, err := builder.Build(nil, id, 0, 0)
		require.NoError(t, err)
		return b
	}
	outcomes := map[string]wire.TransactionState{
		"committed": wire.TransactionPrepareCommit, "aborted": wire.TransactionPrepareAbort, "undecided": wire.TransactionOngoing,
		"predecessor": wire.TransactionPrepareCommit,
	}
	id := protocol.ProducerID(100)
	for name, outcome := range outcomes {
		id++
		part := &wire.TransactionPart{Batches: [][]byte{build(0, batch.Record{Value: []byte(name)})}}
		s.do(a, state.TransactionPrepare(state.Transaction{Producer: id, Number: 1, Deadline: math.MaxInt64}, state.OnlyPart, part))
		record := wire.TransactionRecord{Writer: id, Number: 1}
		record.ID, record.State = name, outcome
		if name == "predecessor" {
			record.State, record.Number = wire.TransactionOngoing, 2
			record.Predecessor = &wire.DecidedTransaction{State: outcome, Writer: id, Number: 1}
		}
		s.do(coordinator, state.Append(build(id, batch.Record{Key: []byte(name), Value: record.Append(nil)})))
	}
	require.Len(t, a.partition.OpenTransactions(), len(outcomes))
	s.command(a, state.Seal())
	s.cut()
	for range 2 { // a later replay must not continue from the outcomes
		f := s.follower(disk)
		f.reach(s.seq())
		require.NoError(t, f.EndTransactions())
		m := f.groups[a.next.Shard].partition
		require.Empty(t, m.OpenTransactions())
		records, err := m.ReadCommitted(0, 1<<20, nil)
		require.NoError(t, err)
		for name, outcome := range outcomes {
			require.Equal(t, outcome == wire.TransactionPrepareCommit, bytes.Contains(records, []byte(name)), name)
		}
		require.NoError(t, f.Close())
	}
}
