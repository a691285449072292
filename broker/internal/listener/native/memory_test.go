package native

import (
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/trunkline/trunkline/internal/budget"
	"github.com/trunkline/trunkline/internal/engine/access"
	"github.com/trunkline/trunkline/internal/engine/consume/consumetest"
	"github.com/trunkline/trunkline/protocol"
	"github.com/trunkline/trunkline/protocol/wire"
)

func TestConfirmationsNeedNoMemory(t *testing.T) {
	simulate(t, func(t *testing.T) {
		w := newWorld(t, nil)
		memory := w.srv.cfg.Budgets().Deliveries
		c, _ := w.connect()
		memory.ForceAcquire(budget.Reserved, memory.Limit())
		l := w.subscribe(c, tp0, "one")
		a := l.wantActivate()
		for o := range protocol.Offset(3) {
			_, _, err := w.Partitions[tp0].Put(consumetest.MakeBatch(1, protocol.Sequence(o), 1, 100))
			require.NoError(t, err)
			if o > 0 {
				l.send(protocol.KindAck, &wire.Ack{Activation: a.Activation, Offset: o})
				l.want(protocol.KindAckOK, new(wire.AckOK))
			}
			if o < 2 {
				memory.Release(budget.Reserved, memory.Limit())
				l.receive(o, o+1)
				memory.ForceAcquire(budget.Reserved, memory.Limit())
			}
		}
		c.Hangup()
		require.Eventually(t, func() bool { return len(w.srv.all()) == 0 }, patience, time.Millisecond)
		memory.Release(budget.Reserved, memory.Limit())
		require.Zero(t, memory.Usage().Used)
	})
}

func TestBatchesAboveTheShareOfABusyAccountPass(t *testing.T) {
	simulate(t, func(t *testing.T) {
		memory := budget.NewPool("", "", 400<<10)
		w := newWorld(t, func(c *config) { c.Budgets.Publishes, c.Budgets.Deliveries = memory, memory })
		memory.ForceAcquire(budget.Holder{Account: access.Anybody}, 100)
		c, _ := w.connect()
		l := w.produce(c, tp0, 7)
		for i := range protocol.Sequence(2) {
			l.batch(7, i, 1, 300<<10)
			require.Zero(t, l.wantAck().Code)
		}
		l = w.subscribe(c, tp0, "one")
		l.wantActivate()
		l.receive(0, 2)
		require.Eventually(t, func() bool { return memory.Usage().Used == 100 }, patience, time.Millisecond)
	})
}
