package broker

import (
	"testing"
	"time"

	"github.com/stretchr/testify/require"
	"golang.org/x/sync/errgroup"

	"github.com/trunkline/trunkline/broker/internal/raft/raftnode"
	"github.com/trunkline/trunkline/protocol"
)

// leading returns how many partitions a broker leads.
func (p *testCluster) leading(id protocol.BrokerID) int {
	_, n := p.brokers[id].controller.Counts()
	return n
}

// TestAStoppingBrokerGetsNothingBack: it is preferred for a third of the partitions, is alive, and takes part when another broker dies.
func TestAStoppingBrokerGetsNothingBack(t *testing.T) {
	skipIfShort(t)
	simulate(t, func(t *testing.T) {
		const partitions = 24
		p := newCluster(t, 3)
		p.topic("calls", partitions, 3)
		p.await("leaders spread", func() bool {
			return p.leading(1) == partitions/3 && p.leading(2) == partitions/3 && p.leading(3) == partitions/3
		})
		p.await("steady", func() bool { return p.brokers[2].steady(1) && p.brokers[3].steady(1) })
		require.NoError(t, p.brokers[1].Drain(t.Context()))
		p.await("the others lead", func() bool { return p.leading(2)+p.leading(3) == partitions })
		for begun := time.Now(); time.Since(begun) < 2500*time.Millisecond; time.Sleep(time.Millisecond) {
			require.Zero(t, p.leading(1))
		}
		p.close(2)
		// It stands for election later than the other one (liveness.Shard.Yields), and on a busy machine may be the first all the same.
		p.await("all have leaders", func() bool { return p.leading(1)+p.leading(3) == partitions })
		p.closeAll()
	})
}

// TestTwoStopAtOnce: neither burdens the other, and what has a single replica holds nobody up.
func TestTwoStopAtOnce(t *testing.T) {
	skipIfShort(t)
	simulate(t, func(t *testing.T) {
		const partitions = 12
		p := newCluster(t, 3)
		p.topic("calls", partitions, 3)
		p.topic("alone", 3, 1)
		p.await("all have leaders", func() bool { return p.leading(1)+p.leading(2)+p.leading(3) == partitions+3 })
		var stops errgroup.Group
		for id := protocol.BrokerID(1); id <= 2; id++ {
			stops.Go(func() error { return p.brokers[id].Drain(t.Context()) })
		}
		begun := time.Now()
		require.NoError(t, stops.Wait())
		require.Less(t, time.Since(begun), DrainLimit, "who is held up waits for the whole limit")
		p.await("the third leads", func() bool {
			return p.leading(1) == 1 && p.leading(2) == 1 && p.leading(3) == partitions+1
		})
		_, leads := p.brokers[3].controller.Leads(raftnode.MetaShard)
		require.True(t, leads)
		p.closeAll()
	})
}
