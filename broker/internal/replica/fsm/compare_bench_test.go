package fsm

import (
	"context"
	"log/slog"
	"path/filepath"
	"slices"
	"testing"

	sm "github.com/lni/dragonboat/v4/statemachine"
	"github.com/stretchr/testify/require"

	"github.com/trunkline/trunkline/broker/internal/replica/consistency"
	"github.com/trunkline/trunkline/broker/internal/storage/storefs"
	"github.com/trunkline/trunkline/internal/engine/state"
	"github.com/trunkline/trunkline/protocol"
)

// BenchmarkAdvance is all that comparison adds to applying one command, however many records it has.
func BenchmarkAdvance(b *testing.B) {
	var h consistency.History
	var st state.State
	for b.Loop() {
		h.Advance(markOf(&st), st.Applied+1, recentMarks)
		st.Applied++
	}
}

// BenchmarkUpdateOneRecord is the worst case for that: each command has one small record.
func BenchmarkUpdateOneRecord(b *testing.B) {
	m := New(Config{FS: storefs.OS, Dir: b.TempDir() + "/p", Partition: testPartition})
	_, err := m.Open(nil)
	require.NoError(b, err)
	defer m.Close()
	entries := make([]sm.Entry, b.N)
	for i := range entries {
		entries[i] = oneRecord(i)
	}
	b.ResetTimer()
	for i := range entries {
		if _, err := m.Update(entries[i : i+1]); err != nil {
			b.Fatal(err)
		}
	}
}

func oneRecord(i int) sm.Entry {
	ops := state.NewOps(0, 1)
	ops.Add(state.Append(makeBatch(1, 0, protocol.Sequence(i), 1)))
	return sm.Entry{Index: uint64(i + 1), Cmd: ops.Bytes()}
}

// machines is a broker that shares all of its partitions with one peer.
type machines []*Machine

func (ms machines) Hosted() (tps []protocol.TopicPartition) {
	for i := range ms {
		tps = append(tps, protocol.TopicPartition{Topic: 1, Partition: protocol.Partition(i)})
	}
	return tps
}

func (ms machines) Replica(tp protocol.TopicPartition) consistency.Replica { return ms[tp.Partition] }

func (machines) Peers(protocol.TopicPartition) ([]protocol.BrokerID, bool) {
	return []protocol.BrokerID{2}, true
}

// BenchmarkCompare1000 is the work of both brokers for 1000 partitions that have all changed, tables included, without the network.
func BenchmarkCompare1000(b *testing.B) {
	var sides [2]machines
	var checkers [2]*consistency.Checker
	for i := range sides {
		for range 1000 {
			r := newReplica(b, storefs.NewMem())
			defer closeReplica(b, r)
			sides[i] = append(sides[i], r.m)
		}
		checkers[i] = consistency.New(consistency.Config{
			Cluster: sides[i], Path: filepath.Join(b.TempDir(), "diverged"), Log: slog.New(slog.DiscardHandler),
			Fetch: func(_ context.Context, _ protocol.BrokerID, request []byte) ([]byte, error) {
				return checkers[1].Answer(1, request), nil
			},
		})
	}
	for n := 0; b.Loop(); n++ {
		b.StopTimer()
		for _, m := range slices.Concat(sides[0], sides[1]) {
			_, err := m.Update([]sm.Entry{oneRecord(n)})
			require.NoError(b, err)
		}
		b.StartTimer()
		pairs := checkers[0].Verify(b.Context(), sides[0].Hosted())
		require.Equal(b, consistency.Equal, pairs[protocol.TopicPartition{Topic: 1, Partition: 999}][0].Result)
	}
}
