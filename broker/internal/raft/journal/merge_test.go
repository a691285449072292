package journal

import (
	"testing"
	"time"

	"github.com/lni/dragonboat/v4/raftio"
	"github.com/stretchr/testify/require"

	"github.com/trunkline/trunkline/broker/internal/raft/journal/journaltest"
	"github.com/trunkline/trunkline/broker/internal/storage/storefs"
)

// extentsOf counts a journal's extents, and the room that they take.
func extentsOf(j *Journal) (used, room int) {
	w := j.wals[0]
	w.index.mu.RLock()
	defer w.index.mu.RUnlock()
	for _, r := range w.index.replicas {
		used += r.log.len()
		room += cap(r.log.list)
	}
	return used, room
}

// TestQuietPartitions have a log of single entries, each in a round of its own: what the index keeps of them does not grow with it.
func TestQuietPartitions(t *testing.T) {
	if testing.Short() {
		t.Skip("long test")
	}
	const partitions, records = 5, 400
	fs := newMem(t)
	opts := Options{FS: fs, FileBytes: 1 << 20, CacheBytes: minCacheBytes, joinAbove: 200, joinRun: 16}
	j := openWith(t, opts)
	want := entries(1, records, 1, 100)
	for i := range want {
		for p := range uint64(partitions) {
			save(t, j, update(p+1, want[i:i+1]))
		}
	}
	few := func(j *Journal) {
		t.Helper()
		require.Eventually(t, func() bool {
			j.wals[0].wakeCleaner()
			used, room := extentsOf(j)
			return used <= opts.joinAbove && room <= 4*opts.joinAbove
		}, 10*time.Second, time.Millisecond)
		for p := range uint64(partitions) {
			wantLog(t, j, p+1, want)
		}
	}
	few(j)
	require.NoError(t, j.Close())
	few(openWith(t, opts))
}

// TestCrashesWhileJoining: joined entries are those that were saved, whatever is cut.
func TestCrashesWhileJoining(t *testing.T) {
	if testing.Short() {
		t.Skip("long test")
	}
	open := func(fs storefs.FS) (raftio.ILogDB, error) {
		opts := small(fs)
		opts.joinAbove, opts.joinRun = 1, 2
		return Open("journal", journaltest.Workers, opts)
	}
	require.NoError(t, journaltest.Crashes(open, journaltest.CrashPlan{Seed: 1, Steps: 150, Every: 20, Sparse: 60}))
}
