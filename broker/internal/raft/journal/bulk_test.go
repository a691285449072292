package journal

import (
	"errors"
	"os"
	"slices"
	"strings"
	"testing"
	"time"

	pb "github.com/lni/dragonboat/v4/raftpb"
	"github.com/stretchr/testify/require"

	"github.com/trunkline/trunkline/broker/internal/storage/storefs"
)

func bulkNames(t testing.TB, fs storefs.FS) (names []string) {
	list, err := fs.ReadDir(testDir + "/wal-0")
	require.NoError(t, err)
	for _, e := range list {
		if strings.HasSuffix(e.Name(), bulkSuffix) {
			names = append(names, e.Name())
		}
	}
	return names
}

func awaitBulkFiles(t *testing.T, fs storefs.FS, n int) {
	t.Helper()
	require.Eventually(t, func() bool { return len(bulkNames(t, fs)) == n }, time.Minute, time.Millisecond)
}

func TestLargeCommandsLieWhereLocateSays(t *testing.T) {
	fs := newMem(t)
	j := openWith(t, withBulk(fs))
	log := slices.Concat(entries(1, 2, 1, 1500), entries(3, 3, 1, 10), entries(4, 4, 1, 700), entries(5, 5, 1, 1900), entries(6, 6, 1, 2500))
	save(t, j, update(1, log[:4]))
	save(t, j, update(1, log[4:5])) // alone it is not worth a sync
	save(t, j, update(1, log[5:]))

	left := fs.CrashClone(nil)
	for _, j := range []*Journal{j, openWith(t, small(left))} {
		wantLog(t, j, 1, log)
		for _, e := range log {
			at, ok := j.Locate(1, 1, e.Index)
			require.Equal(t, e.Index != 3 && e.Index != 5, ok, "entry %d", e.Index)
			if ok {
				file, err := storefs.ReadFile(left, at.Name, 1<<20)
				require.NoError(t, err)
				require.Equal(t, e.Cmd, file[at.Offset:][:at.Length])
			}
		}
	}
	at, _ := j.Locate(1, 1, 6)
	require.Zero(t, at.Offset%blockBytes, "a save shares no sector with one that was acknowledged")

	list, _, err := j.IterateEntries(nil, 0, 1, 1, 1, 7, 2000)
	require.NoError(t, err)
	require.Equal(t, log[:2], list)
}

func TestBulkFilesGoWithTheirEntries(t *testing.T) {
	fs := newMem(t)
	j := openWith(t, withBulk(fs))
	log := entries(1, 6, 1, 8000) // two fill a file
	for i := range log {
		save(t, j, update(1, log[i:i+1]), update(2, log[i:i+1]))
	}
	require.Len(t, bulkNames(t, fs), 6, "replicas share no file")

	require.NoError(t, j.RemoveEntriesTo(1, 1, 3))
	awaitBulkFiles(t, fs, 5)
	require.NoError(t, fs.SyncDir(testDir+"/wal-0"))
	wantLog(t, openWith(t, small(fs.CrashClone(nil))), 1, log[3:]) // the compaction was durable before the file went

	require.NoError(t, j.RemoveNodeData(2, 1))
	awaitBulkFiles(t, fs, 2)
}

// Only a follower writes whole blocks, because its writes bypass the page cache.
func TestAFollowersBulkFileHasWholeBlocks(t *testing.T) {
	const leader, follower = 1, 2
	fs := newMem(t)
	j := openWith(t, withBulk(fs))
	log := entries(1, 4, 1, 8000) // two fill a file
	for i := range log {
		u := update(follower, log[i:i+1])
		u.State.Vote = u.ReplicaID + 1
		save(t, j, update(leader, log[i:i+1]), u)
	}
	for shard, size := range map[uint64]int64{leader: 8192 + 8000, follower: 2 * 8192} {
		file, _ := j.Locate(shard, 1, 1)
		info, err := fs.Stat(file.Name)
		require.NoError(t, err)
		require.Equal(t, size, info.Size())
		wantLog(t, j, shard, log)
	}
}

func TestACompactionEndsTheBulkFile(t *testing.T) {
	j := openWith(t, withBulk(newMem(t)))
	save(t, j, update(1, entries(1, 2, 1, 1000)))
	require.NoError(t, j.RemoveEntriesTo(1, 1, 1))
	save(t, j, update(1, entries(3, 3, 1, 2000)))
	before, _ := j.Locate(1, 1, 2)
	after, _ := j.Locate(1, 1, 3)
	require.NotEqual(t, before.Name, after.Name)
}

func TestReferencesAreCopiedForwardWithoutTheirCommands(t *testing.T) {
	fs := newMem(t)
	j := openWith(t, withBulk(fs))
	log := slices.Concat(entries(1, 1, 1, 10), entries(2, 3, 1, 3000), entries(4, 5, 1, 10))
	save(t, j, update(1, log))
	before, _ := j.Locate(1, 1, 3)
	for i := range uint64(100) {
		save(t, j, update(2, entries(i+1, i+1, 1, 400)))
	}
	require.Eventually(t, func() bool {
		_, err := fs.Stat(fileName(testDir+"/wal-0", 1))
		return errors.Is(err, os.ErrNotExist)
	}, time.Minute, time.Millisecond)
	wantLog(t, j, 1, log)
	j = reopen(t, j, fs)
	wantLog(t, j, 1, log)
	after, _ := j.Locate(1, 1, 3)
	require.Equal(t, before, after)
}

func TestAFailedBulkFileIsFinalAndNeverNamed(t *testing.T) {
	for _, op := range []storefs.Op{storefs.OpOpen, storefs.OpWrite, storefs.OpDatasync} {
		fs, failure := newMem(t), errors.New("the disk failed")
		j := openWith(t, withBulk(storefs.Faulty(fs, func(is storefs.Op, name string) error {
			if is == op && strings.HasSuffix(name, bulkSuffix) {
				return failure
			}
			return nil
		})))
		log := entries(1, 1, 1, 10)
		save(t, j, update(1, log))
		require.ErrorIs(t, j.SaveRaftState([]pb.Update{update(1, entries(2, 2, 1, 3000))}, 1), failure, op)
		require.ErrorIs(t, j.SaveRaftState([]pb.Update{update(1, entries(2, 2, 1, 10))}, 1), failure, op)
		wantLog(t, reopen(t, j, fs), 1, log)
		awaitBulkFiles(t, fs, 0)
	}
}

func TestDamagedBulkFile(t *testing.T) {
	for name, harm := range map[string]func(storefs.FS, storefs.File, storefs.Extent) error{
		"wrong checksum": func(_ storefs.FS, f storefs.File, at storefs.Extent) error {
			_, err := f.WriteAt([]byte{0}, at.Offset+100)
			return err
		},
		"cut off": func(_ storefs.FS, f storefs.File, at storefs.Extent) error { return f.Truncate(at.Offset + 100) },
		"missing": func(fs storefs.FS, _ storefs.File, at storefs.Extent) error { return fs.Remove(at.Name) },
	} {
		t.Run(name, func(t *testing.T) {
			fs := newMem(t)
			j := openWith(t, withBulk(fs))
			log := slices.Concat(entries(1, 1, 1, 3000), entries(2, 3, 1, 10))
			save(t, j, update(1, log))
			at, _ := j.Locate(1, 1, 1)
			f, err := fs.OpenFile(at.Name, os.O_RDWR)
			require.NoError(t, err)
			require.NoError(t, harm(fs, f, at))

			var damage *CorruptionError
			_, _, err = j.IterateEntries(nil, 0, 1, 1, 1, 4, 0)
			require.ErrorAs(t, err, &damage)
			loaded, err := Load(testDir, 1, small(fs.Clone()))
			require.NoError(t, err, "the damage is that of one replica")
			_, err = loaded.ReadRaftState(1, 1, 0)
			require.NoError(t, loaded.Close())
			require.ErrorAs(t, err, &damage)
			require.Equal(t, at.Name, damage.File)
			require.Contains(t, damage.Reason, name)

			// Raft never reads below the snapshot that it starts from; there the segment is repaired from another replica.
			require.NoError(t, j.SaveSnapshots([]pb.Update{{ShardID: 1, ReplicaID: 1, Snapshot: pb.Snapshot{Index: 1, Term: 1}}}))
			wantLog(t, reopen(t, j, fs), 1, log[1:])
		})
	}
}

// quiet leaves a replica as one is that has gone quiet after a burst: compacted but for its newest entry.
func quiet(t *testing.T, j *Journal, harm func(storefs.Extent)) []pb.Entry {
	log := entries(1, 4, 1, 3000)
	save(t, j, update(1, log))
	at, _ := j.Locate(1, 1, 4)
	harm(at)
	require.NoError(t, j.SaveSnapshots([]pb.Update{{ShardID: 1, ReplicaID: 1, Snapshot: pb.Snapshot{Index: 4, Term: 1}}}))
	require.NoError(t, j.RemoveEntriesTo(1, 1, 3))
	return log[3:]
}

func TestAQuietReplicaKeepsNoBulkFile(t *testing.T) {
	fs := newMem(t)
	j := openWith(t, withBulk(fs))
	log := quiet(t, j, func(storefs.Extent) {})
	awaitBulkFiles(t, fs, 0)
	wantLog(t, j, 1, log)
	require.NoError(t, fs.SyncDir(testDir+"/wal-0"))
	wantLog(t, open(t, fs.CrashClone(nil)), 1, log)

	log = append(log, entries(5, 5, 1, 3000)...)
	save(t, j, update(1, log[1:]))
	wantLog(t, reopen(t, j, fs), 1, log)
}

func TestADamagedStragglerStopsNothing(t *testing.T) {
	fs := newMem(t)
	j := openWith(t, withBulk(fs))
	quiet(t, j, func(at storefs.Extent) { require.NoError(t, fs.Remove(at.Name)) })
	save(t, j, update(2, entries(1, 1, 1, 3000)))
	require.NoError(t, j.RemoveNodeData(2, 1))
	awaitBulkFiles(t, fs, 0) // the cleaner has been there, and goes on
	save(t, j, update(1, entries(5, 5, 1, 10)))
}
