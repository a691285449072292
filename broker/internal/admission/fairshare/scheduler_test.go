package fairshare

import (
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/trunkline/trunkline/protocol/wire"
)

// guaranteed is the least that saturating publishers must get. Their unpaced rate is a little below the capacity, because
// the reader or follower takes some of it.
const guaranteed = publishShare * capacity * 0.8

func TestAReaderPacesNobody(t *testing.T) {
	simulate(t, 400*megabyte, func(t *testing.T, b *broker) {
		b.saturate(2)
		reader := b.read("", 0)
		o, _ := b.observe(time.Minute, nil)
		require.Zero(t, o.paced)
		require.Zero(t, reader.waited.Load())
	})
}

func TestPacingEndsWithItsReason(t *testing.T) {
	for name, end := range map[string]func(*broker, *client){
		"the replica stalls":     func(_ *broker, replica *client) { replica.stop() },
		"the leadership is lost": func(b *broker, _ *client) { b.deposed.Store(true) },
	} {
		t.Run(name, func(t *testing.T) {
			simulate(t, 4000*megabyte, func(t *testing.T, b *broker) {
				b.saturate(2)
				replica := b.replicate(0)
				time.Sleep(15 * time.Second)
				require.Equal(t, wire.CauseReplica, b.shares.Cause())
				end(b, replica)
				time.Sleep(3 * time.Second)
				o, _ := b.observe(time.Minute, nil)
				require.Zero(t, o.paced)
				require.Greater(t, o.lowest, 0.8*capacity)
			})
		})
	}
}

func TestNewReplicaCatchesUpWithSaturatingPublishers(t *testing.T) {
	simulate(t, 400*megabyte, func(t *testing.T, b *broker) {
		b.saturate(8)
		urgent, replica := b.publish(UrgentClasses-1, megabyte), b.replicate(0)
		_, paced := b.observe(10*time.Second, func() bool { return b.shares.Cause() == wire.CauseReplica })
		require.True(t, paced)
		o, caughtUp := b.observe(time.Minute, b.caughtUp(replica))
		require.True(t, caughtUp)
		require.Zero(t, urgent.waited.Load())
		require.Greater(t, o.lowest, guaranteed)
	})
}

// The broker is not overloaded here, and the follower is limited by its own disk or by raft.snapshot_rate.
func TestFollowerPacesNobodyOnABrokerWithSpareCapacity(t *testing.T) {
	simulate(t, 400*megabyte, func(t *testing.T, b *broker) {
		b.replicate(capacity / 3)
		b.publish(bulkClass, capacity/2)
		o, _ := b.observe(2*time.Minute, nil)
		require.Zero(t, o.paced)
	})
}

func TestPacingThatDoesNotHelpIsGivenUp(t *testing.T) {
	simulate(t, 400*megabyte, func(t *testing.T, b *broker) {
		b.saturate(2)
		b.replicate(capacity / 8)
		o, _ := b.observe(2*time.Minute, nil)
		require.Less(t, o.paced, 0.15)
		require.Less(t, o.longestPaced, 10*time.Second)
	})
}

func TestReplicaThatCannotGainPacesNobody(t *testing.T) {
	simulate(t, 400*megabyte, func(t *testing.T, b *broker) {
		b.saturate(2)
		b.replicate(capacity / 20)
		o, _ := b.observe(2*time.Minute, nil)
		require.Zero(t, o.paced)
	})
}

func TestReadersOfOldDataLeaveRoomForPublishersAndLiveConsumers(t *testing.T) {
	const backlog, offered = 100_000 * megabyte, capacity / 8
	simulate(t, backlog, func(t *testing.T, b *broker) {
		var readers []*client
		for range 200 {
			readers = append(readers, b.read("acme", 0))
		}
		time.Sleep(10 * time.Second)
		require.Zero(t, readers[0].waited.Load(), "nobody publishes, so the readers may have everything")

		publisher, live := b.publish(bulkClass, offered), b.read("acme", backlog)
		time.Sleep(15 * time.Second)
		before := readers[0].bytes.Load()
		o, _ := b.observe(time.Minute, nil)
		require.Greater(t, o.mean, 0.9*offered, "taking turns with the readers would give it an eighth of that")
		require.Zero(t, publisher.waited.Load())
		require.Less(t, float64(b.Bytes()-backlog-live.bytes.Load()), offered)
		everything := batchBytes * float64(time.Minute/readCost) / float64(len(readers))
		require.Greater(t, float64(readers[0].bytes.Load()-before), 0.9*readShare*everything)

		other, before := b.read("bolt", 0), readers[0].bytes.Load()
		time.Sleep(10 * time.Second)
		require.Greater(t, other.bytes.Load(), 10*(readers[0].bytes.Load()-before), "the accounts share the limit, not their streams")

		publisher.stop()
		time.Sleep(15 * time.Second)
		require.False(t, b.shares.reads.active.Load())
	})
}
