package consume_test

import (
	"io"
	"slices"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/trunkline/trunkline/internal/engine/consume"
	"github.com/trunkline/trunkline/internal/engine/consume/consumetest"
	"github.com/trunkline/trunkline/protocol"
	"github.com/trunkline/trunkline/protocol/batch"
	"github.com/trunkline/trunkline/protocol/wire"
)

// cleanedPartition has only the records that queue retention has left.
type cleanedPartition struct {
	*consumetest.Partition
	left []protocol.Offset
}

func (p *cleanedPartition) Read(from protocol.Offset, maxBytes int, dst []byte) ([]byte, error) {
	rest, err := p.Partition.Read(from, maxBytes, nil)
	for len(rest) > 0 && err == nil {
		var b []byte
		b, rest, _ = batch.Split(rest)
		dst, err = batch.AppendFiltered(dst, b, func(o protocol.Offset) bool { return slices.Contains(p.left, o) })
	}
	return dst, err
}

// denseReader is a client that cannot read sparse batches.
type denseReader struct {
	consume.Sink
	t    *testing.T
	next protocol.Offset
	got  []protocol.Offset
}

func (r *denseReader) BatchBuffer() []byte { return nil }

func (r *denseReader) Gap(g *wire.Gap) {
	require.Equal(r.t, g.From, g.To, "nothing is lost")
	r.next = g.To
}

func (r *denseReader) Deliver(_ wire.DeliverHeader, b []byte) {
	h, err := batch.Check(b, len(b))
	require.NoError(r.t, err)
	require.False(r.t, h.Sparse)
	require.Equal(r.t, r.next, h.BaseOffset)
	for ; r.next < h.Next(); r.next++ {
		r.got = append(r.got, r.next)
	}
}

func TestOlderClientReadsWhatIsLeftOfABatch(t *testing.T) {
	bubble(t, 1, func(t *testing.T, m *consume.Manager, p *consumetest.Partition) {
		p.Fill(4, 10, 10)
		left, o := []protocol.Offset{0, 3, 4, 9, 25, 30}, openReader()
		o.StopAtEnd = true
		c, _, err := m.Open(t.Context(), &cleanedPartition{p, left}, o)
		require.NoError(t, err)
		defer c.Close()
		r := &denseReader{t: t}
		for i := 0; i < 100 && err == nil; i++ {
			err = c.Fill(r)
		}
		require.ErrorIs(t, err, io.EOF)
		require.Equal(t, left, r.got)
		require.EqualValues(t, 40, r.next)
	})
}
