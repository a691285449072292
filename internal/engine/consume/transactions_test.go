package consume_test

import (
	"io"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/trunkline/trunkline/internal/engine/consume"
	"github.com/trunkline/trunkline/internal/engine/consume/consumetest"
	"github.com/trunkline/trunkline/protocol"
	"github.com/trunkline/trunkline/protocol/batch"
	"github.com/trunkline/trunkline/protocol/wire"
)

// begin opens a transaction with two records.
func begin(t *testing.T, p *consumetest.Partition, id protocol.ProducerID) {
	r := batch.Record{Key: []byte("k"), Value: []byte("v")}
	require.NoError(t, p.Begin(id, wire.TransactionPart{}, r, r))
}

func abort(t *testing.T, p *consumetest.Partition, id protocol.ProducerID) {
	begin(t, p, id)
	require.NoError(t, p.Finish(id, false))
}

// cursorAfterPause returns the cursor once all timers of the group have fired.
func cursorAfterPause(p *consumetest.Partition) protocol.Offset {
	time.Sleep(time.Minute) // simulated
	c, _ := p.Cursor("sub")
	return c.Offset
}

func TestReadersPassAbortedOffsets(t *testing.T) {
	for name, c := range map[string]struct {
		sparse bool
		keys   *wire.KeySelection
		gap    wire.Gap
	}{
		"sparse":   {sparse: true},
		"filtered": {keys: &wire.KeySelection{Filters: []wire.KeyFilter{{Kind: wire.FilterExact, Text: []byte("k")}}}},
		"older":    {gap: wire.Gap{From: 8, To: 8}},
	} {
		t.Run(name, func(t *testing.T) {
			bubble(t, 1, func(t *testing.T, m *consume.Manager, p *consumetest.Partition) {
				abort(t, p, 10)
				p.Fill(1, 2, 10)
				abort(t, p, 11)
				abort(t, p, 12)
				begin(t, p, 13)
				o := openReader()
				o.Sparse, o.Keys, o.StopAtEnd = c.sparse, c.keys, true
				got := join(t, m, p, o).look()
				require.ErrorIs(t, got.err, io.EOF)
				require.EqualValues(t, 8, got.next)
				require.Equal(t, c.gap, got.gap)
			})
		})
	}
}

func TestReaderWaitsInsideOpenTransaction(t *testing.T) {
	bubble(t, 1, func(t *testing.T, m *consume.Manager, p *consumetest.Partition) {
		begin(t, p, 10)
		begin(t, p, 11)
		var readers []*peer
		for _, from := range []uint64{2, 0} { // the later one must not make the dispatcher skip records
			o := openReader()
			o.From = wire.From{Kind: wire.FromOffset, Value: from}
			o.Keys = &wire.KeySelection{Filters: []wire.KeyFilter{{Kind: wire.FilterExact, Text: []byte("k")}}}
			r := join(t, m, p, o)
			require.Zero(t, r.look().bytes)
			readers = append(readers, r)
		}
		require.NoError(t, p.Finish(10, true))
		require.EqualValues(t, 2, readers[1].look().next)
		require.NoError(t, p.Finish(11, true))
		require.EqualValues(t, 4, readers[0].look().next)
	})
}

func TestCursorOfOlderClientPassesAbortedOffsets(t *testing.T) {
	bubble(t, 1, func(t *testing.T, m *consume.Manager, p *consumetest.Partition) {
		abort(t, p, 10)
		c := join(t, m, p, openSub("a"))
		require.EqualValues(t, 2, cursorAfterPause(p))

		p.Fill(1, 2, 10)
		abort(t, p, 11)
		require.EqualValues(t, 4, c.look().next, "the gap would acknowledge the records before it")
		require.NoError(t, c.ack(4))
		require.EqualValues(t, 6, c.look().next)
		require.EqualValues(t, 6, cursorAfterPause(p))

		p.Fill(1, 2, 10)
		abort(t, p, 12)
		require.EqualValues(t, 6, cursorAfterPause(p))
		require.EqualValues(t, 10, c.look().next, "the wait for acknowledgements ends")
		require.NoError(t, c.ack(8))
		require.EqualValues(t, 10, cursorAfterPause(p))
	})
}

func TestActivationWaitsForTransaction(t *testing.T) {
	bubble(t, 1, func(t *testing.T, m *consume.Manager, p *consumetest.Partition) {
		p.Fill(1, 2, 10)
		first := join(t, m, p, openSub("a"))
		require.Zero(t, cursorAfterPause(p))
		ack := wire.CursorAck{Subscription: "sub", Activation: first.look().activation, To: 2}
		require.NoError(t, p.Begin(10, wire.TransactionPart{Cursors: []wire.CursorAck{ack}}))
		first.hangUp()
		second := join(t, m, p, openSub("b"))
		require.Zero(t, cursorAfterPause(p))
		require.False(t, second.look().active)
		require.NoError(t, p.Finish(10, true))
		time.Sleep(200 * time.Millisecond) // simulated
		require.True(t, second.look().active)
		require.EqualValues(t, 2, second.look().from)
	})
}
