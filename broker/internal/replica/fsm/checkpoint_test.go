package fsm

import (
	"errors"
	"maps"
	"path/filepath"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/trunkline/trunkline/broker/internal/storage/storefs"
)

// fakeRaftLog has the entries above floor.
type fakeRaftLog struct {
	floor   uint64
	entries []logged
}

func (l fakeRaftLog) Covers(applied uint64) error {
	if applied < l.floor {
		return errors.New("the Raft log begins later")
	}
	return nil
}

func (l fakeRaftLog) Replay(after uint64, visit func([]byte)) (bool, error) {
	for _, e := range l.entries {
		if e.index > after {
			visit(e.cmd)
		}
	}
	return true, nil
}

// contents returns every file below a directory.
func contents(t *testing.T, fs storefs.FS, dir string) map[string]string {
	entries, err := fs.ReadDir(dir)
	require.NoError(t, err)
	all := map[string]string{}
	for _, e := range entries {
		name := filepath.Join(dir, e.Name())
		if e.IsDir() {
			maps.Copy(all, contents(t, fs, name))
			continue
		}
		b, err := storefs.ReadFile(fs, name, 1<<20)
		require.NoError(t, err)
		all[name] = string(b)
	}
	return all
}

// Whatever file is missing, Open either fails and changes nothing, or deletes nothing that is needed once the file is back.
func TestOpenWithAMissingFile(t *testing.T) {
	source, log := tell(t, story())
	closeReplica(t, source)
	r := newReplica(t, storefs.NewMem())
	r.links = true
	for _, e := range log {
		r.apply(e)
	}
	start, _ := r.m.Bounds()
	want, err := r.m.Read(start, 1<<20, nil)
	require.NoError(t, err)
	closeReplica(t, r)

	refused := 0
	for name, text := range contents(t, r.mem.CrashClone(nil), testDir) {
		mem := r.mem.CrashClone(nil)
		require.NoError(t, mem.Remove(name))
		before := contents(t, mem, testDir)
		cfg := testConfig(mem)
		cfg.RaftLog = fakeRaftLog{floor: 1}
		m := New(cfg)
		if _, err := m.Open(nil); err != nil {
			refused++
			require.Equal(t, before, contents(t, mem, testDir), "without %s: %v", name, err)
		}
		require.NoError(t, m.Close())

		require.NoError(t, storefs.WriteFileAtomic(mem, name, []byte(text)))
		budget := int64(1 << 20)
		require.NoError(t, Check(cfg, &budget), name)
		m = New(cfg)
		_, err := m.Open(nil)
		require.NoError(t, err, name)
		got, err := m.Read(start, 1<<20, nil)
		require.NoError(t, err, name)
		require.Equal(t, want, got, name)
		require.NoError(t, m.Close())
	}
	require.Greater(t, refused, 1)
}

// The only copy is not cut back to its checkpoint if the Raft log has lost the entries that would bring the records again.
func TestOpenKeepsRecordsThatRaftCannotReplay(t *testing.T) {
	source, log := tell(t, story())
	defer closeReplica(t, source)
	before := contents(t, source.mem, testDir)
	cfg := testConfig(source.mem)
	cfg.OnlyCopy, cfg.RaftLog = true, fakeRaftLog{entries: log[:2]}
	_, err := New(cfg).Open(nil)
	require.ErrorContains(t, err, "the Raft log has lost its newest entries")
	require.Equal(t, before, contents(t, source.mem, testDir))

	cfg.RaftLog = fakeRaftLog{entries: log}
	require.NoError(t, Check(cfg, new(int64)))
}
