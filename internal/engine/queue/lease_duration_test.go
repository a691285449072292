package queue

import (
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/trunkline/trunkline/protocol/wire"
)

func TestAnExtendedLeaseOutlastsItsLeader(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newCluster(t, 1, failOnErrorLog(t))
		w := c.worker(2, nil)
		c.publish(0, text("", "long"), text("", "shortened"))
		jobs := w.next(2)
		w.settle(wire.VerdictExtend, 600_000, "", jobs...)
		w.settle(wire.VerdictExtend, 1000, "", jobs[1])
		synctest.Wait()
		w.Close()
		c.partitions[0].Lose()
		c.partitions[0].Lead()
		c.m.BecameLeader(firstPartition)
		other := c.worker(10, nil)
		time.Sleep(defaultLease)
		jobs = other.next(1)
		require.Equal(t, []string{"shortened"}, values(jobs))
		other.settle(wire.VerdictAck, wire.NoMillis, "", jobs...)
		time.Sleep(9 * time.Minute)
		other.expectNone(time.Second)
		time.Sleep(defaultLease)
		require.Equal(t, []string{"long"}, values(other.next(1)))
	})
}
