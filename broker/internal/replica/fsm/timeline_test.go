package fsm

import (
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/trunkline/trunkline/broker/internal/storage/storefs"
	"github.com/trunkline/trunkline/internal/engine/keyindex"
	"github.com/trunkline/trunkline/internal/engine/keyscan"
	"github.com/trunkline/trunkline/internal/engine/state"
	"github.com/trunkline/trunkline/protocol"
	"github.com/trunkline/trunkline/protocol/attr"
	"github.com/trunkline/trunkline/protocol/batch"
	"github.com/trunkline/trunkline/protocol/wire"
)

// do applies an operation in the current epoch.
func (r *replica) do(timeMs int64, o state.Op) state.Result {
	epoch, _ := r.m.Leader()
	var b state.Builder
	b.Reset(state.VersionSafeguards, epoch, timeMs)
	b.Add(o)
	return state.ParseResult(r.apply(logged{index: r.m.Applied() + 1, cmd: b.Bytes()})[0].Result.Data, 0)
}

// force begins a forced timeline whose first leader has the time 100,000, and restarts the replica.
func (r *replica) force(generation uint32, maxOffset protocol.Offset) {
	index := uint64(generation) << 44
	r.apply(logged{index: index, cmd: state.TimelineCommand(state.Timeline{Forced: true, Generation: generation, MaxOffset: maxOffset})},
		logged{index: index + 1, cmd: state.EpochBegin(uint64(generation), 1, 1, 100_000)})
	r.sync()
	r.m.Close()
	r.open(r.synced)
}

func emptyReplica(t *testing.T) *replica {
	r := newReplica(t, storefs.NewMem())
	t.Cleanup(func() { closeReplica(t, r) })
	return r
}

func TestSealedSuffixesLeaveNoTrace(t *testing.T) {
	short, _ := tellKeys(t, 5)
	long, _ := tellKeys(t, 5)
	short.apply(logged{index: 6, cmd: state.Seal()})
	long.apply(logged{index: 6, cmd: state.Seal()})
	require.NoError(t, long.m.Close())
	long.open(6)
	require.True(t, long.m.Sealed())
	suffix := append(keyStory()[6:], logged{index: 20, cmd: state.EpochBegin(9, 2, 1, 1)}, logged{index: 21}, logged{index: 22, cmd: state.Seal()})
	for _, e := range long.apply(suffix...) {
		require.Equal(t, state.ValueFenced, e.Result.Value)
	}
	for _, r := range []*replica{short, long} {
		r.apply(logged{index: 1 << 44, cmd: state.TimelineCommand(state.Timeline{Generation: 3})})
		require.False(t, r.m.Sealed())
		require.Empty(t, r.m.Gaps())
	}
	short.sameAs(long)
}

func TestGapInEveryKindOfPartition(t *testing.T) {
	for name, keys := range map[string]*keyindex.Config{"log": nil, "bucket": {}, "compacted": {Mode: keyindex.Log, SegmentBytes: 1, SegmentMillis: 1}} {
		t.Run(name, func(t *testing.T) {
			r, l := emptyReplica(t), keyLog{}
			r.force(1, 0) // before the first leader could configure it
			if keys != nil {
				require.Zero(t, r.do(1, state.KeysConfigure(*keys)).Code)
				gap, err := r.m.Read(0, 1<<20, nil)
				require.NoError(t, err)
				r.do(1, state.KeysBackfill(gap))
			}
			r.do(1, l.put("a", "1", attr.KeyOptions{}))
			r.force(3, 2*state.OffsetStep-1)
			r.do(2, l.put("b", "2", attr.KeyOptions{}))
			if r.do(3, state.KeysExpire()); name == "bucket" {
				r.do(3, state.SetStart(3*state.OffsetStep))
			}
			other := emptyReplica(t)
			other.recover(r.snapshot())
			other.sameAs(r)
			require.Equal(t, protocol.Gap{From: state.OffsetStep + 1, To: 4 * state.OffsetStep, LastEpoch: 1_000_001, Epoch: 3_000_001}, other.m.Gaps()[1])
			if name == "bucket" {
				other.do(3, state.SetStart(4*state.OffsetStep))
			}
			records, err := readLogically(other.m, 1000)
			require.NoError(t, err)
			require.Equal(t, []string{"100000000000 a=1", "400000000000 b=2"}, records)
		})
	}
}

func TestGapIsFinalInEveryQueue(t *testing.T) {
	r := emptyReplica(t)
	r.do(1, state.Append(makeBatch(1, 0, 0, 2)))
	before := r.do(1, state.QueueOpen("old", 0, nil)).Cursor()
	r.do(1, state.QueueStep("old", &state.Step{Number: 1, Changes: []state.Change{{Kind: state.Grant, From: 2, Count: 5}}}))
	r.force(1, 0)
	r.do(2, state.Append(makeBatch(1, 0, 2, 1)))
	r.do(2, state.QueueOpen("new", 0, nil))
	r.do(2, state.QueueOpen("replayed", noOffset, nil))
	require.EqualValues(t, 3, r.do(2, state.QueueReplay("replayed", 0)).B)
	for name, c := range r.m.Cursors() {
		stats, _ := r.m.QueueStats(name)
		require.Equal(t, state.QueueStats{Waiting: 3}, stats, name)
		require.Greater(t, c.Activation, before.Activation+10_000)
	}
}

const noOffset = 1 << 60

func TestLocksWaitForHoldersOfTheLostTail(t *testing.T) {
	r, l := emptyReplica(t), keyLog{}
	lock := func(timeMs int64, key string, lease protocol.LeaseID, ttl uint32) protocol.Code {
		r.do(timeMs, state.LeaseGrant(keyindex.Lease{ID: lease, TTLMillis: ttl}))
		return r.do(timeMs, l.put(key, "1", attr.KeyOptions{Conditional: true, Lease: lease})).Rejected()
	}
	r.do(1, state.KeysConfigure(keyindex.Config{}))
	require.Zero(t, lock(1, "released", 1, 20_000))
	r.do(1, state.LeaseRevoke(1))
	require.Zero(t, lock(1, "held", 2, 1000))
	r.force(1, 0)
	require.Equal(t, protocol.CodeUnavailable, lock(119_999, "released", 3, 1000))
	require.Zero(t, r.do(119_999, l.put("ephemeral", "1", attr.KeyOptions{Lease: 3})).Rejected())
	require.Equal(t, protocol.CodeLeaseNotFound, lock(120_000, "released", 2, 1000))
	require.Equal(t, protocol.CodeUnavailable, lock(120_000, "released", 4, 30_000))
	require.Zero(t, lock(120_000, "released", 3, 1000))
}

func TestOnlyANewPartitionIsFounded(t *testing.T) {
	const dayMs = 24 * 3_600_000
	founding, claim := state.FoundingCommand(state.Timeline{Forced: true, Generation: 1}), state.EpochBegin(1, 1, 1, dayMs)
	after := func(commands ...[]byte) *replica {
		r := emptyReplica(t)
		for _, cmd := range commands {
			r.apply(logged{index: r.m.Applied() + 1, cmd: cmd})
		}
		return r
	}
	require.Empty(t, after(claim, founding).m.Gaps())
	require.True(t, after(state.Seal(), founding).m.Sealed())

	r, l := after(founding, founding, claim), keyLog{}
	require.EqualValues(t, state.OffsetStep, r.m.Gaps().End())
	r.do(dayMs, state.KeysConfigure(keyindex.Config{}))
	r.do(dayMs, state.LeaseGrant(keyindex.Lease{ID: 1, TTLMillis: 1000}))
	require.Zero(t, r.do(dayMs, l.put("lock", "1", attr.KeyOptions{Conditional: true, Lease: 1})).Rejected(), "the recovery was long ago")
}

// scanned is a machine as package keyscan sees it.
type scanned struct{ *Machine }

func (scanned) TailStart() protocol.Offset { return 0 }

func TestQueueRetentionAndFiltersPassAGap(t *testing.T) {
	r, l := emptyReplica(t), keyLog{}
	put := func(keys ...string) {
		for _, key := range keys {
			r.do(1, l.put(key, largeValue, attr.KeyOptions{}))
		}
	}
	r.do(1, state.QueueOpen("s", 0, nil))
	put("open", "done")
	r.force(1, 0)
	put("done", "open", "other")
	r.do(1, state.QueueStep("s", &state.Step{Number: 1, Changes: []state.Change{
		{Kind: state.End, From: 1, Count: 1, Outcome: state.Done}, {Kind: state.End, From: state.OffsetStep, Count: 1, Outcome: state.Done},
	}}))
	require.True(t, new(r.m.Unclaimed()).Empty())
	r.do(1, state.RemoveFinished(0, r.m.Finished()))
	r.m.MeasureRemoved(true)
	require.NoError(t, r.m.Clean(t.Context(), true))
	records, err := readLogically(r.m, 1000)
	require.NoError(t, err)
	require.Equal(t, []string{"0 open=large", "100000000001 open=large", "100000000002 other=large"}, records)

	var found []protocol.Offset
	for at, steps := protocol.Offset(0), 0; at < state.OffsetStep+3; steps++ {
		require.Less(t, steps, 50)
		rest, _, err := keyscan.Read(scanned{r.m}, []wire.KeyFilter{{Kind: wire.FilterExact, Text: []byte("open")}}, at, 1<<20)
		for require.NoError(t, err); len(rest) > 0; {
			var b []byte
			b, rest, _ = batch.Split(rest)
			it, err := batch.Records(b, batch.ReadOptions{})
			require.NoError(t, err)
			for _, ok := it.Next(); ok; _, ok = it.Next() {
				found = append(found, it.Offset())
			}
			at += protocol.Offset(it.Header().Count)
		}
	}
	require.Equal(t, []protocol.Offset{0, state.OffsetStep + 1}, found)
}
