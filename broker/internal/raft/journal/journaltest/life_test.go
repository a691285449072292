package journaltest

import (
	"testing"

	pb "github.com/lni/dragonboat/v4/raftpb"
	"github.com/stretchr/testify/require"
)

// TestWhatSurvivedAKillGoesWithThePower unless the next process has opened and made it durable.
func TestWhatSurvivedAKillGoesWithThePower(t *testing.T) {
	commit := func(n uint64) *Replica { return &Replica{State: pb.State{Term: 1, Commit: n}} }
	all := versions{
		{call: 1, safe: fromPowerCut, Replica: commit(1)}, {call: 2, safe: fromPowerCut, Replica: commit(2)},
		{call: 3, safe: fromKill, Replica: commit(3)}, {call: 4, safe: fromPowerCut, Replica: commit(4)},
	}
	holds := func(v versions) (found []uint64) {
		for n := range uint64(6) {
			if v.has(commit(n)) == nil {
				found = append(found, n)
			}
		}
		return found
	}
	killed := all.possible(3, 4, fromKill)
	require.Equal(t, []uint64{3, 4}, holds(killed))
	require.Equal(t, []uint64{3, 4}, holds(killed.after(fromKill)))
	require.Equal(t, []uint64{2, 3, 4}, holds(killed.after(fromKill).after(fromPowerCut)))
	require.Equal(t, []uint64{2, 3, 4}, holds(all.possible(3, 4, fromPowerCut)))
}
