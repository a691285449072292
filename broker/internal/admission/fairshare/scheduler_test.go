package fairshare

import (
	"context"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/trunkline/trunkline/internal/testsize"
	"github.com/trunkline/trunkline/protocol/wire"
)

// guaranteed is the least that saturating publishers must get. Their unpaced rate is a little below the capacity, because
// the reader or follower takes some of it.
const guaranteed = publishShare * capacity * 0.8

func TestReaderCatchesUpWithSaturatingPublishers(t *testing.T) {
	for _, publishers := range testsize.Pick([]int{2, 8}, []int{8}) {
		simulate(t, 400*megabyte, func(t *testing.T, b *broker) {
			b.saturate(publishers)
			urgent, reader := b.publish(UrgentClasses-1, megabyte), b.read(0, 0)
			_, paced := b.observe(10*time.Second, func() bool { return b.shares.Cause() == wire.CauseReader })
			require.True(t, paced)
			o, caughtUp := b.observe(time.Minute, b.caughtUp(reader))
			require.True(t, caughtUp)
			require.Greater(t, o.lowest, guaranteed)
			require.Zero(t, urgent.waited.Load())
			require.Zero(t, reader.waited.Load())

			// From now on it is a live consumer, which would still get too few turns by itself.
			o, fellBehind := b.observe(3*time.Minute, func() bool { return float64(b.Bytes()-reader.bytes.Load()) > 6*capacity })
			require.False(t, fellBehind)
			require.Greater(t, o.mean, 0.55*capacity, "both together could reach 0.75")
			require.Less(t, o.longestPaced, cycleTicks*tick)
		})
	}
}

func TestReaderThatGainsByItselfPacesNobody(t *testing.T) {
	simulate(t, 400*megabyte, func(t *testing.T, b *broker) {
		b.publish(bulkClass, capacity/8)
		b.publish(bulkClass, capacity/8)
		o, caughtUp := b.observe(time.Minute, b.caughtUp(b.read(0, 0)))
		require.True(t, caughtUp)
		require.Zero(t, o.paced)
	})
}

func TestSlowApplicationPacesNobody(t *testing.T) {
	for _, rate := range []float64{capacity / 5, capacity / 12} {
		simulate(t, 400*megabyte, func(t *testing.T, b *broker) {
			b.saturate(2)
			b.read(0, rate)
			o, _ := b.observe(2*time.Minute, nil)
			require.Zero(t, o.paced)
		})
	}
}

// The broker spends all its time sending to this reader, so only a trial can show that publishers are not the reason.
func TestReaderOnASlowLinkCostsOnlyItsTrials(t *testing.T) {
	if testing.Short() {
		t.Skip("it simulates up to 20 minutes of saturation")
	}
	simulate(t, 400*megabyte, func(t *testing.T, b *broker) {
		b.saturate(2)
		b.readWithoutProcessor(func() float64 { return capacity / 3 })
		first, _ := b.observe(time.Minute, nil)
		require.Greater(t, first.lowest, guaranteed)
		later, _ := b.observe(5*time.Minute, nil)
		require.Less(t, later.paced, 0.12)
		require.LessOrEqual(t, later.longestPaced, 4*time.Second)
		require.Greater(t, later.mean, 0.9*capacity)

		_, caughtUp := b.observe(15*time.Minute, b.caughtUp(b.read(0, 0)))
		require.True(t, caughtUp, "the failed trials of one reader do not keep another from its share")
	})
}

func TestReaderThatKeepsRewindingPacesNobody(t *testing.T) {
	if testing.Short() {
		t.Skip("it simulates over 20 minutes of saturation")
	}
	name := Name{Subscription: "replay"}
	for how, rewind := range map[string]func(*broker, *client) *client{
		"on its stream":     func(_ *broker, c *client) *client { c.bytes.Store(0); return c },
		"with a new stream": func(b *broker, c *client) *client { c.stop(); return b.readAs(name, 0, 0) },
	} {
		t.Run(how, func(t *testing.T) {
			simulate(t, 400*megabyte, func(t *testing.T, b *broker) {
				b.saturate(2)
				reader := b.readAs(name, 0, 0)
				time.Sleep(10 * time.Second)
				require.Equal(t, wire.CauseReader, b.shares.Cause())
				for _, seconds := range []int{10, 40, 60, 10} { // it also gets further than before
					reader = rewind(b, reader)
					time.Sleep(3 * time.Second)
					o, _ := b.observe(time.Duration(seconds)*time.Second, nil)
					require.Zero(t, o.paced)
				}
				_, paced := b.observe(11*time.Minute, func() bool { return b.shares.Cause() != "" })
				require.True(t, paced, "it has stopped rewinding")
			})
		})
	}
}

func TestReaderThatRestartsOnceKeepsItsShare(t *testing.T) {
	simulate(t, 400*megabyte, func(t *testing.T, b *broker) {
		b.saturate(2)
		name := Name{Subscription: "billing"}
		first := b.readAs(name, 0, 0)
		time.Sleep(6 * time.Second)
		first.stop()
		committed := first.bytes.Load() - 10*megabyte
		second := b.readAs(name, committed, 0)
		_, caughtUp := b.observe(time.Minute, func() bool { return float64(b.Bytes()-committed-second.bytes.Load()) < capacity/2 })
		require.True(t, caughtUp)
	})
}

func TestSlowApplicationPacesNobodyWithoutOverload(t *testing.T) {
	simulate(t, 400*megabyte, func(t *testing.T, b *broker) {
		b.publish(bulkClass, capacity/2)
		b.read(0, capacity/4)
		o, _ := b.observe(2*time.Minute, nil)
		require.Zero(t, o.paced)
	})
}

func TestPacingEndsWithItsReason(t *testing.T) {
	for name, end := range map[string]func(*broker, *client){
		"the reader stalls":      func(_ *broker, reader *client) { reader.stop() },
		"the leadership is lost": func(b *broker, _ *client) { b.deposed.Store(true) },
	} {
		t.Run(name, func(t *testing.T) {
			simulate(t, 4000*megabyte, func(t *testing.T, b *broker) {
				b.saturate(2)
				reader := b.read(0, 0)
				time.Sleep(15 * time.Second)
				require.Equal(t, wire.CauseReader, b.shares.Cause())
				end(b, reader)
				time.Sleep(3 * time.Second)
				o, _ := b.observe(time.Minute, nil)
				require.Zero(t, o.paced)
				require.Greater(t, o.lowest, 0.8*capacity)
			})
		})
	}
}

// This reader passes each trial by reading its socket slowly before it, and then as slowly as it may.
func TestReaderThatCheatsLeavesPublishersTheirShare(t *testing.T) {
	simulate(t, 100_000*megabyte, func(t *testing.T, b *broker) {
		b.saturate(2)
		b.readWithoutProcessor(func() float64 {
			if b.shares.Cause() != "" {
				return 0.4 * capacity
			}
			return capacity / 4
		})
		o, _ := b.observe(5*time.Minute, nil)
		require.Greater(t, o.paced, 0.5)
		require.Greater(t, o.lowest, guaranteed)
		require.Less(t, o.longestPaced, cycleTicks*tick)
	})
}

func TestNewReplicaCatchesUpWithSaturatingPublishers(t *testing.T) {
	simulate(t, 400*megabyte, func(t *testing.T, b *broker) {
		b.saturate(8)
		replica := b.replicate(0)
		_, paced := b.observe(10*time.Second, func() bool { return b.shares.Cause() == wire.CauseReplica })
		require.True(t, paced)
		o, caughtUp := b.observe(time.Minute, b.caughtUp(replica))
		require.True(t, caughtUp)
		require.Greater(t, o.lowest, guaranteed)
	})
}

// The broker is not overloaded here, and the follower is limited by its own disk or by raft.snapshot_rate.
func TestFollowerPacesNobodyOnABrokerWithSpareCapacity(t *testing.T) {
	simulate(t, 400*megabyte, func(t *testing.T, b *broker) {
		b.replicate(capacity / 3)
		b.publish(bulkClass, capacity/2)
		b.away.Store(true)
		time.AfterFunc(10*time.Second, func() { b.away.Store(false) })
		o, _ := b.observe(2*time.Minute, nil)
		require.Zero(t, o.paced)
	})
}

func TestPacingEndsWhenPublishersWantLess(t *testing.T) {
	simulate(t, 4000*megabyte, func(t *testing.T, b *broker) {
		first, second := b.publish(bulkClass, 0), b.publish(bulkClass, 0)
		b.publish(bulkClass, capacity/10)
		b.read(0, 0)
		time.Sleep(15 * time.Second)
		require.Equal(t, wire.CauseReader, b.shares.Cause())
		first.stop()
		second.stop()
		time.Sleep(3 * time.Second)
		o, _ := b.observe(time.Minute, nil)
		require.Zero(t, o.paced)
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
			readers = append(readers, b.read(0, 0))
		}
		time.Sleep(10 * time.Second)
		require.Zero(t, readers[0].waited.Load(), "nobody publishes, so the readers may have everything")

		publisher, live := b.publish(bulkClass, offered), b.read(backlog, 0)
		time.Sleep(15 * time.Second)
		before := readers[0].bytes.Load()
		o, _ := b.observe(time.Minute, nil)
		require.Greater(t, o.mean, 0.9*offered, "taking turns with the readers would give it an eighth of that")
		require.Zero(t, publisher.waited.Load())
		require.Less(t, float64(b.Bytes()-backlog-live.bytes.Load()), offered)
		everything := batchBytes * float64(time.Minute/readCost) / float64(len(readers))
		require.Greater(t, float64(readers[0].bytes.Load()-before), 0.9*readShare*everything)

		publisher.stop()
		time.Sleep(15 * time.Second)
		require.False(t, b.shares.reads.active.Load())
	})
}

func TestLimiterAppliesANewRateToThoseThatWait(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		l, began := newLimiter(), time.Now()
		l.setRate(1000)
		require.True(t, l.take(t.Context(), 1_000_000))
		impatient, cancel := context.WithTimeout(t.Context(), time.Second)
		defer cancel()
		require.False(t, l.take(impatient, 1))
		time.AfterFunc(time.Second, func() { l.setRate(0) })
		require.True(t, l.take(t.Context(), 1))
		require.Equal(t, 2*time.Second, time.Since(began))
	})
}
