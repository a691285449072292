package controller

import (
	"context"
	"fmt"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/trunkline/trunkline/broker/internal/raft/raftnode"
	"github.com/trunkline/trunkline/protocol"
)

// leadAll makes broker 1 the leader of a new topic's partitions.
func (r *rig) leadAll(name string, partitions uint32) (all []*fakeReplica) {
	topic := r.meta.create(name, partitions, 3)
	synctest.Wait()
	for _, p := range topic.Partitions {
		r.host.lead(p.Shard, 1, 1)
		all = append(all, r.host.replica(p.Shard))
	}
	return all
}

// TestDrainDoesNotWaitForWhoLags: one broker has just come back and catches up, another one can take everything at once.
func TestDrainDoesNotWaitForWhoLags(t *testing.T) {
	for _, known := range []bool{false, true} {
		synctest.Test(t, func(t *testing.T) {
			r := newRig(t)
			r.meta.catchUp()
			r.meta.register(3)
			r.start(r.config())
			for _, p := range r.leadAll("a", 90) {
				p.lags = 2
			}
			r.host.length = 10 * successorLag
			if known {
				r.host.matches = map[protocol.BrokerID]uint64{2: successorLag, 3: 10 * successorLag}
			}
			begun := time.Now()
			require.NoError(t, r.c.Drain(t.Context()))
			took := time.Since(begun)
			require.Less(t, took, 8*time.Second)
			if known {
				require.Zero(t, took, "it is not asked")
			}
			r.c.Close()
		})
	}
}

// TestWhoLagsHoldsUpNobody: some partitions have no successor that has their log.
func TestWhoLagsHoldsUpNobody(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := newRig(t)
		r.meta.catchUp()
		r.meta.register(3)
		cfg := r.config()
		cfg.CanLead = func(b protocol.BrokerID) bool { return b == 2 }
		r.start(cfg)
		for i, p := range r.leadAll("a", 60) {
			if i < 40 {
				p.lags = 2
			}
		}
		ctx, cancel := context.WithTimeout(t.Context(), 8*time.Second)
		defer cancel()
		err := r.c.Drain(ctx)
		require.ErrorContains(t, err, "40 partitions are still led here: a/0 a/1 a/10")
		require.ErrorContains(t, err, "20 more")
		r.c.Close()
	})
}

func TestDrainNamesWhatNobodyElseLeads(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := newRig(t)
		r.meta.catchUp()
		r.meta.register(3)
		cfg := r.config()
		cfg.CanLead = func(b protocol.BrokerID) bool { return false }
		r.start(cfg)
		r.leadAll("a", 2)
		require.NoError(t, r.c.Drain(t.Context()), "nobody stays: there is nothing to wait for")
		require.Equal(t, "a/0 a/1", r.c.WithoutSuccessor())
		r.c.Close()
	})
}

// TestTheMetadataIsOfferedToAll: the first successor is alive and does not take it.
func TestTheMetadataIsOfferedToAll(t *testing.T) {
	for _, refusal := range []error{nil, context.DeadlineExceeded} {
		synctest.Test(t, func(t *testing.T) {
			r := newRig(t)
			r.meta.catchUp()
			r.meta.register(3)
			r.host.moves = func(shard uint64, to protocol.BrokerID) error {
				if to == 2 {
					return refusal
				}
				r.host.lead(shard, 2, to)
				return nil
			}
			r.start(r.config())
			r.host.lead(raftnode.MetaShard, 1, 1)
			require.NoError(t, r.c.HandOver(t.Context(), raftnode.MetaShard, []protocol.BrokerID{2, 3}))
			l, _ := r.host.leader(raftnode.MetaShard)
			require.Equal(t, protocol.BrokerID(3), l.Leader)
			r.c.Close()
		})
	}
}

// TestHandOverAsksTheFitFirst: who stops is not asked, who would refuse publishes is asked last.
func TestHandOverAsksTheFitFirst(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := newRig(t)
		r.meta.catchUp()
		r.meta.register(3)
		cfg := r.config()
		cfg.CanLead = func(b protocol.BrokerID) bool { return b != 4 }
		cfg.CanServe = func(b protocol.BrokerID) bool { return b == 3 }
		r.start(cfg)
		p := r.leadAll("a", 1)[0]
		p.refuse(2, 3, 4)
		require.Error(t, r.c.HandOver(t.Context(), p.spec.shard, []protocol.BrokerID{4, 2, 3}))
		require.Equal(t, []protocol.BrokerID{3, 2}, p.attempts())
		require.ErrorIs(t, r.c.HandOver(t.Context(), p.spec.shard, []protocol.BrokerID{4}), errNoSuccessor)
		r.c.Close()
	})
}

// TestWhoStopsStandsLast: what it won it would hand on at once.
func TestWhoStopsStandsLast(t *testing.T) {
	for aside := range protocol.BrokerID(4) {
		t.Run(fmt.Sprint(aside), func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				r := newRig(t)
				r.meta.catchUp()
				r.meta.register(3)
				cfg := r.config()
				cfg.Aside = func(b protocol.BrokerID) bool { return b == aside }
				r.start(cfg)
				r.leadAll("a", 3)
				for _, s := range r.c.Led(1) {
					require.Len(t, s.Replicas, 3)
					require.Equal(t, aside == 1, s.Yields)
					if aside != 0 {
						require.Equal(t, aside, s.Replicas[2])
					}
				}
				r.c.Close()
			})
		})
	}
}

// TestReadyWhileARemovalFails: everything that is placed here runs.
func TestReadyWhileARemovalFails(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := newRig(t)
		r.meta.catchUp()
		r.meta.register(3)
		r.start(r.config())
		old := r.leadAll("old", 1)[0].spec.shard
		r.host.mu.Lock()
		r.host.fail[old] = errPower
		r.host.mu.Unlock()
		r.meta.delete("old")
		time.Sleep(time.Second)
		require.True(t, r.c.Ready())
		r.host.mu.Lock()
		delete(r.host.fail, old)
		r.host.mu.Unlock()
		time.Sleep(2 * retryMax)
		r.tidy()
		r.c.Close()
	})
}
