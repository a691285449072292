package journal

import (
	"os"
	"testing"

	pb "github.com/lni/dragonboat/v4/raftpb"
	"github.com/stretchr/testify/require"

	"github.com/trunkline/trunkline/broker/internal/storage/storefs"
)

// leadOneByOne saves what the leader of one record in flight does: each entry, and then its commit alone.
func leadOneByOne(t *testing.T, j *Journal, log []pb.Entry) {
	for i := range log {
		save(t, j, update(1, log[i:i+1]))
		save(t, j, pb.Update{ShardID: 1, ReplicaID: 1, State: pb.State{Term: 1, Vote: 1, Commit: log[i].Index}})
	}
}

func roomyAndPacked(fs storefs.FS) Options {
	o := withBulk(fs)
	o.FileBytes = 1 << 20
	return o
}

func TestACommitTakesNoBlockOfItsOwn(t *testing.T) {
	fs := newMem(t)
	j := openWith(t, roomyAndPacked(fs))
	log := entries(1, 20, 1, 300)
	leadOneByOne(t, j, log)
	require.Equal(t, int64(1+20)*blockBytes+packBytes, j.wals[0].off, "the header, a block for each sync, and the last commit")

	for left, commit := range map[*storefs.Mem]uint64{fs.Clone(): 20, fs.CrashClone(nil): 19} { // killed, power cut
		j := open(t, left)
		wantLog(t, j, 1, log)
		s, err := j.ReadRaftState(1, 1, 0)
		require.NoError(t, err)
		require.Equal(t, commit, s.State.Commit)
	}
}

func TestDamageInASharedBlockIsNoTornEnd(t *testing.T) {
	for _, at := range []int64{0, packBytes} { // the commit, the entry behind it
		fs := newMem(t)
		leadOneByOne(t, openWith(t, roomyAndPacked(fs)), entries(1, 5, 1, 300))
		left := fs.Clone()
		f, err := left.OpenFile(fileName(testDir+"/wal-0", 1), os.O_RDWR)
		require.NoError(t, err)
		_, err = f.WriteAt([]byte{0xff}, 5*blockBytes+at+20)
		require.NoError(t, err)
		var damage *CorruptionError
		_, err = Open(testDir, 1, small(left))
		require.ErrorAs(t, err, &damage)
	}
}
