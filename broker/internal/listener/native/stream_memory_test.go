package native

import (
	"errors"
	"slices"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/trunkline/trunkline/internal/budget"
	"github.com/trunkline/trunkline/internal/engine/consume/consumetest"
	"github.com/trunkline/trunkline/protocol"
	"github.com/trunkline/trunkline/protocol/frame"
	"github.com/trunkline/trunkline/protocol/wire"
)

func TestIdleProduceStreamsGiveWay(t *testing.T) {
	simulate(t, func(t *testing.T) {
		pool := budget.NewPool("objects", "bytes", 12*streamBytes)
		w := newWorld(t, func(c *config) { c.Budgets.Objects = pool })
		c, _ := w.connect()
		busy, idle := w.produce(c, tp0, 1), w.produce(c, tp0, 2)
		require.NoError(t, errors.Join(busy.SetDeadline(time.Time{}), idle.SetDeadline(time.Now().Add(time.Minute))))
		for id := range protocol.ProducerID(30) {
			time.Sleep(minIdleTime / 2)
			busy.batch(1, protocol.Sequence(id), 1, 10)
			require.Zero(t, busy.wantAck().Code)
			w.produce(c, tp1, 100+id)
			require.LessOrEqual(t, pool.Usage().Used, pool.Limit())
		}
		idle.wantError(protocol.CodeOverloaded)
	})
}

func TestAStreamThatCannotFitIsRefused(t *testing.T) {
	simulate(t, func(t *testing.T) {
		pool := budget.NewPool("objects", "bytes", 12*streamBytes)
		pool.ForceAcquire(budget.Reserved, pool.Limit())
		w := newWorld(t, func(c *config) { c.Budgets.Objects = pool })
		c, _ := w.connect()
		l := w.lane(c)
		l.send(protocol.KindProduceOpen, &wire.ProduceOpen{Topic: 1, Producer: 1})
		require.ErrorContains(t, l.wantError(protocol.CodeOverloaded), "the budget objects")

		pool.Release(budget.Reserved, pool.Limit())
		w.produce(c, tp0, 1)
	})
}

func TestASlowUploadIsNotIdle(t *testing.T) {
	simulate(t, func(t *testing.T) {
		w := newWorld(t, func(c *config) { c.Budgets.Objects = budget.NewPool("objects", "bytes", 12*streamBytes) })
		c, _ := w.connect()
		slow, id := w.produce(c, tp0, 1), protocol.ProducerID(1)
		require.NoError(t, slow.SetDeadline(time.Now().Add(time.Minute)))
		for piece := range slices.Chunk(frame.Append(nil, protocol.KindProduce, consumetest.MakeBatch(1, 0, 10, 1000)), 1000) {
			_, err := slow.Write(piece)
			require.NoError(t, err)
			time.Sleep(minIdleTime / 4)
			id++
			w.produce(c, tp1, id)
		}
		require.Zero(t, slow.wantAck().Code)
	})
}
