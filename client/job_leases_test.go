package client_test

import (
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/trunkline/trunkline/client"
	"github.com/trunkline/trunkline/client/internal/fakebroker"
)

func TestALeaseIsStaleIfARestoreRemovesItsPartitionDuringTheSettlement(t *testing.T) {
	simulate(t, func(t *testing.T) {
		fc, c := works(t, fakebroker.Config{Nodes: 3}, 1, 0)
		w, err := c.Worker(within(t), "jobs", "s")
		require.NoError(t, err)
		require.NoError(t, w.Close(within(t)))
		backup := fc.Backup()
		fc.AddPartitions("jobs", 2)
		time.Sleep(time.Second)
		p, err := c.Producer(t.Context(), "jobs")
		require.NoError(t, err)
		publish(t, p, 1, 0, 1)
		require.NoError(t, p.Close(within(t)))
		jobs, err := c.LeaseJobs(within(t), "jobs", "s", client.LeaseOptions{Duration: time.Minute})
		require.NoError(t, err)
		require.Len(t, jobs, 1)

		fc.Move("jobs", 1, 0, true) // The partition has no leader until the restore.
		restored := make(chan error, 1)
		time.AfterFunc(2*time.Second, func() { restored <- fc.Restore(backup) })
		stale, err := c.SettleLeases(within(t), "jobs", "s", client.AckLease(), jobs[0].Lease)
		require.NoError(t, <-restored)
		require.NoError(t, err)
		require.Equal(t, []client.JobLease{jobs[0].Lease}, stale)
	})
}

func TestAFailedSettlementSaysWhetherItMayHaveHadAnEffect(t *testing.T) {
	simulate(t, func(t *testing.T) {
		fc, c := works(t, fakebroker.Config{Nodes: 3}, 2, 0)
		w, err := c.Worker(within(t), "jobs", "s")
		require.NoError(t, err)
		require.NoError(t, w.Close(within(t)))
		p, err := c.Producer(t.Context(), "jobs")
		require.NoError(t, err)
		publish(t, p, 0, 0, 1)
		publish(t, p, 1, 0, 1)
		require.NoError(t, p.Close(within(t)))
		jobs, err := c.LeaseJobs(within(t), "jobs", "s", client.LeaseOptions{Max: 2, Duration: time.Hour})
		require.NoError(t, err)
		require.Len(t, jobs, 2)

		_, err = c.SettleLeases(within(t), "jobs", "s", client.ExtendLease(time.Nanosecond), jobs[0].Lease)
		require.Error(t, err)
		require.NotErrorIs(t, err, client.ErrSettlementUnknown)
		fc.Move("jobs", 1, 0, true) // The partition has no leader.
		_, err = c.SettleLeases(giveUpAfter(t, 5*time.Second), "jobs", "s", client.AckLease(), jobs[0].Lease, jobs[1].Lease)
		require.ErrorIs(t, err, client.ErrSettlementUnknown)
	})
}
