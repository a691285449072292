package recovery

import (
	"log/slog"
	"os"
	"path/filepath"
	"testing"
	"time"

	"github.com/prometheus/client_golang/prometheus"
	"github.com/stretchr/testify/require"

	"github.com/trunkline/trunkline/broker/internal/raft/raftnode"
	"github.com/trunkline/trunkline/protocol"
)

// The tests of package broker cover the steps that need a cluster.

func open(t *testing.T, dir string) *Manager {
	m, err := Open(Config{
		Self: 1, DataDir: dir, DiskShort: func() bool { return false }, Log: slog.New(slog.DiscardHandler), Registerer: prometheus.NewRegistry(),
	})
	require.NoError(t, err)
	return m
}

func fenced(m *Manager, shard uint64) bool {
	_, ok := m.Fences().Get(shard)
	return ok
}

func TestFencesSurviveARestart(t *testing.T) {
	dir := t.TempDir()
	m := open(t, dir)
	require.False(t, fenced(m, 16))
	require.NoError(t, m.Outdated("a test"))

	m = open(t, dir)
	require.True(t, fenced(m, 16) && fenced(m, 99))
	require.NoError(t, m.fenceListed([]placed{{Shard: 16}}, "a test", 0))

	m = open(t, dir)
	require.True(t, fenced(m, 16) && fenced(m, raftnode.MetaShard))
	require.False(t, fenced(m, 99))
	for _, r := range m.due() {
		require.True(t, m.forget(r))
	}
	require.NoError(t, m.flush())
	require.NoFileExists(t, m.fencePath(), "the previous release would refuse the directory")
}

func TestAnUnreadableFileFencesEverything(t *testing.T) {
	for _, text := range []string{"", "{}", `{"replicas":[{"sha`, "the Raft log of shard 16 ends at index 3\n"} {
		dir := t.TempDir()
		require.NoError(t, os.WriteFile(filepath.Join(dir, markFile), []byte(text), 0o600))
		require.True(t, open(t, dir).Isolated(), text)
	}
}

func TestQuarantineIsCleaned(t *testing.T) {
	m := open(t, t.TempDir())
	damaged, journal := m.quarantinePath(partitionsDir, 16, false), m.quarantinePath(raftDir, 0, false)
	discarded, foreign := m.quarantinePath(partitionsDir, 17, true), filepath.Join(filepath.Dir(damaged), "notes")
	create := func() {
		for _, dir := range []string{damaged, journal, discarded, foreign} {
			require.NoError(t, os.MkdirAll(filepath.Join(dir, "data"), 0o750))
		}
	}
	cleaned := func() {
		require.NoDirExists(t, damaged)
		require.NoDirExists(t, journal)
		require.DirExists(t, discarded)
		require.DirExists(t, foreign)
	}

	create()
	m.cleanQuarantine(time.Now().Add(keepFor - time.Hour))
	require.DirExists(t, damaged)
	m.cleanQuarantine(time.Now().Add(keepFor + time.Hour))
	cleaned()

	create()
	r := m.replica(16, protocol.TopicPartition{}, "")
	require.False(t, m.FreeSpace(), "the replica may still need its directory and the journal")
	r.expendable = true
	require.True(t, m.FreeSpace())
	require.False(t, m.FreeSpace())
	cleaned()
}
