package native

import (
	"errors"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/trunkline/trunkline/internal/budget"
	"github.com/trunkline/trunkline/protocol"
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
