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

func TestARenewalKeepsTheLengthOfALease(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newCluster(t, 1, failOnErrorLog(t))
		c.publish(0, text("", "a"))
		w := c.worker(1, nil)
		jobs := w.next(1)
		w.settle(wire.VerdictExtend, 600_000, "", jobs...)
		time.Sleep(time.Minute)
		w.settle(wire.VerdictExtend, wire.NoMillis, "", jobs...)
		other := c.worker(1, nil)
		other.expectNone(10*time.Minute - time.Second)
		other.next(1)
	})
}

func TestANewPolicyDoesNotRestartTheLeaseOfAWorkerThatIsGone(t *testing.T) {
	for _, inherited := range []bool{false, true} {
		synctest.Test(t, func(t *testing.T) {
			c := newCluster(t, 1, failOnErrorLog(t))
			c.publish(0, text("", "a"))
			gone := c.worker(1, nil)
			gone.next(1)
			gone.Close()
			if inherited {
				c.elect()
			}
			other := c.worker(1, nil)
			for attempts := range uint32(2) {
				other.expectNone(defaultLease / 3)
				c.worker(0, &wire.Policy{MaxAttempts: 10 + attempts})
			}
			other.expectNone(defaultLease/3 - time.Second)
			other.next(1)
		})
	}
}
