package controller

import (
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/trunkline/trunkline/protocol"
)

// TestNothingGoesBackToAReplicaThatIsTakenAway: the preferred leader has handed over because it is to be removed.
func TestNothingGoesBackToAReplicaThatIsTakenAway(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := newRig(t)
		r.meta.catchUp()
		r.meta.register(4)
		topic := r.meta.create("a", 1, 3)
		p := &topic.Partitions[0]
		if _, here := p.On(1); !here || p.Replicas[0].Broker == 1 {
			require.NoError(t, r.meta.service.PreferLeader(t.Context(), protocol.TopicPartition{Topic: topic.ID}, p.Replicas[1].Broker))
			p, _ = r.meta.service.Image().Partition(protocol.TopicPartition{Topic: topic.ID})
		}
		preferred := p.Replicas[0].Broker
		require.NotEqual(t, protocol.BrokerID(1), preferred)
		cfg := r.config()
		cfg.Steady = func(protocol.BrokerID) bool { return true }
		r.start(cfg)
		r.host.matches = map[protocol.BrokerID]uint64{preferred: 1 << 40}
		r.host.lead(p.Shard, 1, 1)
		move := r.meta.move(topic, 0, 4, preferred)
		time.Sleep(10 * preferEvery)
		require.Empty(t, r.host.replica(p.Shard).attempts())
		r.meta.end(move, true)
		time.Sleep(2 * preferEvery)
		require.Equal(t, []protocol.BrokerID{preferred}, r.host.replica(p.Shard).attempts()[:1], "it stays: now it gets it back")
		r.c.Close()
	})
}

// TestAFailedHandOverIsNotRetriedAtOnce: each attempt makes the partition's publishers wait.
func TestAFailedHandOverIsNotRetriedAtOnce(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := newRig(t)
		r.meta.catchUp()
		r.meta.register(3)
		topic := r.meta.create("a", 1, 3)
		p := &topic.Partitions[0]
		preferred := p.Replicas[0].Broker
		if preferred == 1 {
			preferred = p.Replicas[1].Broker
			require.NoError(t, r.meta.service.PreferLeader(t.Context(), protocol.TopicPartition{Topic: topic.ID}, preferred))
		}
		cfg := r.config()
		cfg.Steady = func(protocol.BrokerID) bool { return true }
		r.start(cfg)
		shard := r.host.replica(p.Shard)
		shard.refuse(preferred)
		r.host.matches = map[protocol.BrokerID]uint64{preferred: 1 << 40}
		r.host.lead(p.Shard, 1, 1)
		time.Sleep(preferPause)
		require.Equal(t, []protocol.BrokerID{preferred}, shard.attempts())
		require.Equal(t, preferSilence, shard.patience(), "nobody has asked for it: publishers do not wait long")
		time.Sleep(preferPause)
		require.Len(t, shard.attempts(), 2)
		r.c.Close()
	})
}

// TestWhoGaveALeadershipAwayDoesNotGetItBackAtOnce: it may be stopping. One that died and is back did not give anything away.
func TestWhoGaveALeadershipAwayDoesNotGetItBackAtOnce(t *testing.T) {
	for _, died := range []bool{false, true} {
		synctest.Test(t, func(t *testing.T) {
			r := newRig(t)
			r.meta.catchUp()
			r.meta.register(3)
			topic := r.meta.create("a", 1, 3)
			p := topic.Partitions[0]
			require.NoError(t, r.meta.service.PreferLeader(t.Context(), protocol.TopicPartition{Topic: topic.ID}, 2))
			cfg := r.config()
			cfg.Steady = func(protocol.BrokerID) bool { return true }
			cfg.Alive = func(b protocol.BrokerID) bool { return b != 2 || !died }
			r.start(cfg)
			r.host.matches = map[protocol.BrokerID]uint64{2: 1 << 40}
			r.host.lead(p.Shard, 1, 2)
			r.host.lead(p.Shard, 2, 1)
			time.Sleep(handBackPause - time.Millisecond)
			require.Equal(t, died, len(r.host.replica(p.Shard).attempts()) > 0)
			time.Sleep(2 * preferEvery)
			require.NotEmpty(t, r.host.replica(p.Shard).attempts())
			r.c.Close()
		})
	}
}

// TestALeadershipDoesNotGoToAndFro: a preferred broker that has the processors, or the disk, only for as long as it leads nothing loses the
// leadership each time soon after it got it.
func TestALeadershipDoesNotGoToAndFro(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := newRig(t)
		r.meta.catchUp()
		r.meta.register(3)
		topic := r.meta.create("a", 1, 3)
		p := topic.Partitions[0]
		require.NoError(t, r.meta.service.PreferLeader(t.Context(), protocol.TopicPartition{Topic: topic.ID}, 2))
		cfg := r.config()
		cfg.Steady = func(protocol.BrokerID) bool { return true }
		cfg.ScrubEvery = 1000 * time.Hour
		r.start(cfg)
		r.host.matches = map[protocol.BrokerID]uint64{2: 1 << 40}
		term := uint64(0)
		lead := func(b protocol.BrokerID) {
			term++
			r.host.lead(p.Shard, term, b)
		}
		shard := r.host.replica(p.Shard)
		within := func(d, held time.Duration) (returns int) {
			before := len(shard.attempts())
			for end := time.Now().Add(d); time.Now().Before(end); {
				n := len(shard.attempts())
				lead(2)
				time.Sleep(held)
				lead(1)
				for len(shard.attempts()) == n && time.Now().Before(end) {
					time.Sleep(preferEvery)
				}
			}
			return len(shard.attempts()) - before
		}
		require.LessOrEqual(t, within(time.Hour, 5*time.Second), 12)
		require.GreaterOrEqual(t, within(10*time.Hour, time.Hour-handBackPause), 9, "one that led for long gets it back soon")
		r.c.Close()
	})
}

// TestFailedHandOversBackOff: one failure holds nothing up for long, those that go on cost publishers less and less.
func TestFailedHandOversBackOff(t *testing.T) {
	var f *backoff
	now := time.Now()
	require.True(t, f.over(now))
	for _, pause := range []time.Duration{5 * time.Second, 10 * time.Second, 20 * time.Second, 40 * time.Second, time.Minute, time.Minute} {
		f = f.again(now)
		require.False(t, f.over(now.Add(pause-1)))
		require.True(t, f.over(now.Add(pause)))
	}
	require.True(t, (&backoff{n: 1000, last: now}).over(now.Add(time.Minute)))
}
