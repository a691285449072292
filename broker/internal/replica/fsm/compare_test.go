package fsm

import (
	"bytes"
	"fmt"
	"math/rand/v2"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/trunkline/trunkline/broker/internal/storage/storefs"
	"github.com/trunkline/trunkline/internal/engine/state"
)

// TestTheSummaryIsFrozen: brokers of different releases compare these values. TestFrozenLogReplays freezes the chain for every
// version of commands.
func TestTheSummaryIsFrozen(t *testing.T) {
	r, _ := tell(t, story())
	defer closeReplica(t, r)
	s := r.m.Summary(true)
	require.Equal(t, "14 0c72145558d4b3f256ffc81d6133978a4dbea526e632f581605e19d12f6b9958 72 38969d14cd83f02b04a99f9954eb9f641a790f46f73a96d54d8916ca8e3c8210 "+
		"[2 1100] 3eaa014e0139e38d9cdd46689ea3567cd6fb09f30314eaed2a00b9f39e3b091d", fmt.Sprintf("%d %x %d %x %v %x", s.Now.Index, s.Now.Hash, s.Next, s.Last, s.Counters, s.Tables))
}

func TestTheSummaryDoesNotDependOnHowAReplicaGotThere(t *testing.T) {
	a, log := tell(t, story())
	defer closeReplica(t, a)
	b := newReplica(t, storefs.NewMem())
	b.links = true
	b.replay(log[:5], []int{2})
	b.m.Summary(true) // fills the caches
	b.sync()
	b.crash(nil)
	b.replay(log[:8], []int{2})
	b.m.Summary(true)
	b.recover(a.snapshot())
	defer closeReplica(t, b)
	require.Equal(t, a.m.Summary(true), b.m.Summary(true))

	hash, known := a.m.HashAt(log[9].index)
	require.True(t, known)
	require.Equal(t, log[9].hash, hash)
	_, known = b.m.HashAt(log[9].index)
	require.False(t, known, "the snapshot has skipped it")
}

// TestForeignEntriesNeverFailAReplica: a diverged replica applies commands that were made for another state.
func TestForeignEntriesNeverFailAReplica(t *testing.T) {
	log := story()
	for seed := range uint64(50) {
		rng := rand.New(rand.NewPCG(seed, 0))
		r := newReplica(t, storefs.NewMem())
		for index := range uint64(60) {
			cmd := bytes.Clone(log[rng.IntN(len(log))].cmd)
			if c, err := state.Parse(cmd); err == nil && !c.BeginsEpoch() { // in the current epoch, or it would only be fenced
				epoch, _ := r.m.Leader()
				b := state.NewOps(epoch, c.TimeMs)
				for o, _, ok := c.Next(); ok; o, _, ok = c.Next() {
					b.Add(o)
				}
				cmd = b.Bytes()
			}
			r.apply(logged{index: index + 1, cmd: cmd})
		}
		want := r.m.Summary(true)
		r.sync()
		r.crash(nil)
		require.Equal(t, want, r.m.Summary(true), "seed %d", seed)
		closeReplica(t, r)
	}
}
