package kafkagroup

import (
	"math/rand/v2"
	"sync"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/trunkline/trunkline/broker/internal/kafkagroup/grouprecord"
	"github.com/trunkline/trunkline/protocol"
)

func TestFailoverInEveryState(t *testing.T) {
	simulate(t, func(w *world) {
		a, b := w.client(""), w.client("")
		first := a.join()
		w.failover()
		first.fails(protocol.ErrNotLeader)
		w.want(empty, 1, 0)

		w.settle(a, b)
		time.Sleep(testSession - time.Second)
		w.failover()
		w.want(stable, 2, 2)
		time.Sleep(testSession - time.Second)
		require.NoError(w, a.heartbeat(), "sessions restart")
		require.Equal(w, b.Member.ID, string(b.sync().ok().Assignment))
		require.EqualValues(w, 2, b.join().ok().Generation)

		joined := a.join()
		w.failover()
		joined.fails(protocol.ErrNotLeader)
		require.ErrorIs(w, b.heartbeat(), ErrRebalancing)
		a.join()
		b.join().ok()

		synced := b.sync()
		w.failover()
		synced.fails(protocol.ErrNotLeader)
		w.want(completing, 3, 2)
		synced = b.sync()
		a.sync(a, b).ok()
		require.Equal(w, b.Member.ID, string(synced.ok().Assignment))

		require.NoError(w, a.leave())
		w.failover()
		w.want(preparing, 3, 1)

		w.failover()
		time.Sleep(unloadInterval + testSession + time.Second)
		w.want(empty, 4, 0) // although no client has asked the successor for the group
	})
}

func TestSessionsRestartWhenTheBrokerBecomesLeader(t *testing.T) {
	simulate(t, func(w *world) {
		w.settle(w.client(""))
		w.failover()
		w.BecameLeader(grouprecord.PartitionOf(name))
		time.Sleep(testSession + time.Second)
		w.want(empty, 2, 0)
	})
}

func TestNothingIsVisibleBeforeItIsCommitted(t *testing.T) {
	simulate(t, func(w *world) {
		a := w.client("")
		w.settle(a)
		require.NoError(w, a.commit(at(1, 1)))
		w.part.Delay(func() time.Duration { return time.Second })
		commit := begin(w, func() (any, error) { return nil, a.commit(at(1, 2)) })
		require.Equal(w, map[string]int64{"a": 1}, w.committed())
		require.NoError(w, a.heartbeat(), "a heartbeat does not wait for the disk")
		joined := a.join()
		require.True(w, commit.waits() && joined.waits())
		w.failover()
		commit.fails(protocol.ErrNotLeader)
		joined.fails(protocol.ErrNotLeader)
		w.want(stable, 1, 1)
	})
}

func TestADeposedCoordinatorNeitherCommitsNorAnswers(t *testing.T) {
	simulate(t, func(w *world) {
		c := w.outsider(name)
		require.NoError(w, c.commit(at(1, 1)))
		w.part.cutOff.Store(true)
		w.part.FailWith(func(string) error { return protocol.ErrOutcomeUnknown })
		require.ErrorIs(w, c.commit(at(1, 2), at(2, 2)), protocol.ErrNotLeader)
		_, err := w.Offsets(w.Context(), Caller{}, name, nil)
		require.ErrorIs(w, err, protocol.ErrNotLeader)

		w.part.cutOff.Store(false)
		w.part.FailWith(func(string) error { return nil })
		require.Equal(w, []protocol.TopicID{1}, w.describe().Topics, "the failed change is forgotten in the same leadership")
		require.NoError(w, c.commit(at(1, 3)))
		require.Equal(w, map[string]int64{"a": 3}, w.committed())
	})
}

// TestRandomFailovers has members rebalance and commit while proposals are slow, repeated and cut short.
func TestRandomFailovers(t *testing.T) {
	simulate(t, func(w *world) {
		w.part.Repeat(true)
		w.part.Delay(func() time.Duration { return rand.N(20 * time.Millisecond) })
		var wg sync.WaitGroup
		for i, instance := range []string{"", "", "static"} {
			wg.Go(func() { w.client(instance).consume(protocol.TopicID(i + 1)) })
		}
		for range 30 {
			time.Sleep(rand.N(700 * time.Millisecond))
			w.failover()
		}
		wg.Wait()
	})
}

// consume commits 200 offsets on a topic, and rejoins now and then.
func (c *client) consume(topic protocol.TopicID) {
	w, ctx := c.w, c.w.Context()
	c.RequireID = true
	for acknowledged := int64(0); acknowledged < 200; time.Sleep(10 * time.Millisecond) {
		r, err := w.Join(ctx, Caller{}, c.JoinRequest)
		if r.MemberID != "" || err == ErrUnknownMember { //nolint:errorlint // it is not wrapped
			c.Member.ID = r.MemberID
		}
		if err != nil {
			continue
		}
		if r.Generation < c.generation {
			w.Errorf("generation %d follows %d", r.Generation, c.generation)
		}
		c.generation = r.Generation
		_, err = w.Sync(ctx, Caller{}, SyncRequest{Group: name, Identity: c.id(), Generation: c.generation})
		for n := 0; err == nil && n < 5; n++ {
			if err = c.commit(at(topic, acknowledged+1)); err == nil {
				acknowledged++
			}
		}
		found, err := w.Offsets(ctx, Caller{}, name, []protocol.TopicPartition{{Topic: topic}})
		if err == nil && acknowledged > 0 && (len(found) == 0 || found[0].Offset.Offset < acknowledged) {
			w.Errorf("offset %d was acknowledged, but the group has %v", acknowledged, found)
		}
	}
}

func TestARecoveryReusesNoGeneration(t *testing.T) {
	simulate(t, func(w *world) {
		survivor, lost := w.client("static"), w.client("")
		w.settle(survivor, lost)
		w.part.ForceTimeline()
		require.ErrorIs(w, survivor.heartbeat(), ErrUnknownMember)
		require.ErrorIs(w, survivor.commit(Offset{Partition: protocol.TopicPartition{Topic: 1}}), ErrUnknownMember)
		survivor.Member.ID = ""
		w.settle(survivor)
		w.failover()
		w.want(stable, generationStep+2, 1)

		require.NoError(w, survivor.leave())
		require.NoError(w, w.Delete(w.Context(), Caller{}, name))
		w.settle(w.client(""))
		w.failover()
		w.want(stable, generationStep+1, 1)
	})
}
