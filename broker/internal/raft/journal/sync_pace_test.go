package journal

import (
	"testing"
	"testing/synctest"
	"time"

	pb "github.com/lni/dragonboat/v4/raftpb"
	"github.com/stretchr/testify/require"

	"github.com/trunkline/trunkline/broker/internal/storage/storefs"
)

// timedFile counts syncs, each of which takes a fixed time.
type timedFile struct {
	storefs.File
	takes time.Duration
	syncs int
}

func (f *timedFile) Datasync() error {
	time.Sleep(f.takes)
	f.syncs++
	return nil
}

func TestOnlyLoneRoundsOnAFastDiskKeepTheirProcessor(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var p syncPace
		f, rounds := &timedFile{}, 0
		brief := func(sizes ...int) bool {
			var b batch
			for i, size := range sizes {
				b.addRun(nodeID{uint64(i), 1}, []pb.Entry{{Index: 1, Cmd: make([]byte, size)}})
			}
			p.observe(&b)
			is := p.brief()
			require.NoError(t, p.datasync(f, is))
			rounds++
			require.Equal(t, rounds, f.syncs, "every round is synced")
			return is
		}
		for _, other := range [][]int{{1, 1}, {loneBytes + 1}, {}} {
			require.False(t, brief(other...))
			for range loneRounds - 1 {
				require.False(t, brief(1))
			}
			require.True(t, brief(1))
		}
		f.takes = briefSync
		require.True(t, brief(1))
		f.takes = 0
		require.False(t, brief(1), "the previous sync was slow")
		require.True(t, brief(1))
	})
}
