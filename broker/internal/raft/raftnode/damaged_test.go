package raftnode

import (
	"bytes"
	"io"
	"os"
	"path/filepath"
	"slices"
	"testing"

	"github.com/lni/dragonboat/v4"
	sm "github.com/lni/dragonboat/v4/statemachine"
	"github.com/stretchr/testify/require"

	"github.com/trunkline/trunkline/broker/internal/storage/storefs"
)

// openAgain opens the broker's node and returns how that failed; the test's broker is gone.
func (c *cluster) openAgain(b *testBroker) error {
	n, err := Open(b.node.cfg)
	if err == nil {
		_ = n.Close()
	}
	return err
}

// TestDamagedLogIsRefused: a broker that lost what it voted or acknowledged must not come back.
func TestDamagedLogIsRefused(t *testing.T) {
	c := newCluster(t)
	c.replicas = c.replicas[:1]
	one := c.start(1)
	_, epoch := c.elect(one)
	c.publish(one, epoch, 10, 5, 100)
	c.kill(1)
	files, err := filepath.Glob(filepath.Join(c.dir, "raft1", hostDir, "*", "journal", "wal-*", "*.wal"))
	require.NoError(t, err)
	damaged := 0
	for _, path := range files {
		b, err := os.ReadFile(path)
		require.NoError(t, err)
		if b[3*4096] == 0 {
			continue
		}
		damaged++
		b[2*4096+64] ^= 1 // of the second round, which the third one follows
		require.NoError(t, os.WriteFile(path, b, 0o600))
	}
	require.Positive(t, damaged)
	for range 2 {
		err := c.openAgain(one)
		require.ErrorContains(t, err, "is damaged at byte 8192")
		require.True(t, IsDamage(err))
	}
}

func TestDirectoryOfTanIsRefused(t *testing.T) {
	c := newCluster(t)
	one := c.open(1)
	c.kill(1)
	require.NoError(t, os.MkdirAll(filepath.Join(one.node.cfg.Dir, hostDir, "00000000000000000001", "tandb"), 0o750))
	require.ErrorContains(t, c.openAgain(one), "were written by an older version (storage tan)")
}

// ballast is a state machine whose snapshot has so many bytes.
type ballast int

func (ballast) Update(sm.Entry) (sm.Result, error) { return sm.Result{}, nil }
func (ballast) Lookup(any) (any, error)            { return 0, nil }
func (ballast) Close() error                       { return nil }

func (b ballast) SaveSnapshot(w io.Writer, _ sm.ISnapshotFileCollection, _ <-chan struct{}) error {
	_, err := w.Write(make([]byte, b))
	return err
}

func (b ballast) RecoverFromSnapshot(r io.Reader, _ []sm.SnapshotFile, _ <-chan struct{}) error {
	_, err := io.ReadFull(r, make([]byte, b))
	return err
}

func (b ballast) start(c *cluster, on *testBroker) error {
	return on.node.StartMeta(Start{Replicas: c.replicas, OnLeader: on.note}, func(uint64, uint64) sm.IStateMachine { return b })
}

// lead starts the metadata's only replica, and waits until it leads: then it has read its snapshot.
func (b ballast) lead(c *cluster, on *testBroker) {
	require.NoError(c.t, b.start(c, on))
	var e elections
	require.Eventually(c.t, func() bool {
		e.stand(on, MetaShard)
		r, err := on.node.ProposeWait(c.context(), MetaShard, []byte("x"))
		return err == nil && r.Outcome == Committed
	}, soon, campaignEvery)
}

// TestDamagedSnapshotIsRefused, where Dragonboat would panic, and the replica starts when the file is put back.
func TestDamagedSnapshotIsRefused(t *testing.T) {
	const machine = ballast(snapshotBlockBytes + 100)
	c := newClusterOf(t, t.TempDir(), 1, 1)
	one := c.open(1)
	machine.lead(c, one)
	index, err := one.node.nh.SyncRequestSnapshot(c.context(), MetaShard, dragonboat.DefaultSnapshotOption)
	require.NoError(t, err)
	c.kill(1)
	file := one.node.Log(MetaShard, 1).snapshotFile(index)
	whole, err := os.ReadFile(file)
	require.NoError(t, err)
	flipped := func(at int) []byte {
		b := bytes.Clone(whole)
		b[at] ^= 0x40
		return b
	}

	one = c.open(1)
	size := len(whole)
	for what, b := range map[string][]byte{
		"empty": nil, "only a header": whole[:snapshotHeaderBytes], "a byte short": whole[:size-1], "longer": slices.Concat(whole, []byte{0}),
		"a block short": whole[:snapshotHeaderBytes+snapshotBlockBytes+4+snapshotTailBytes], "zeros": make([]byte, size),
		"length of the header": flipped(3), "end of the header": flipped(7 + int(whole[0])),
		"first block": flipped(2000), "last block": flipped(size - 30), "end": flipped(size - 1),
	} {
		require.NoError(t, os.WriteFile(file, b, 0o600))
		err := machine.start(c, one)
		require.ErrorContains(t, err, file+" is damaged", what)
		require.True(t, IsDamage(err), what)
	}
	require.NoError(t, os.WriteFile(file, whole, 0o600))

	flag := filepath.Join(filepath.Dir(file), snapshotFlagFile)
	require.NoError(t, os.WriteFile(flag, []byte("no flag file"), 0o600))
	require.ErrorContains(t, machine.start(c, one), flag+" is damaged")
	unfinished := filepath.Dir(file) + "-2.receiving" // where a crash may leave half of one
	require.NoError(t, os.Mkdir(unfinished, 0o750))
	require.NoError(t, os.Rename(flag, filepath.Join(unfinished, snapshotFlagFile)))
	machine.lead(c, one)
}

func TestDamagedFlagFilesAreReplaced(t *testing.T) {
	c := newCluster(t)
	one := c.open(1)
	c.kill(1)
	for _, name := range []string{flagFile, idFile} {
		file := filepath.Join(one.node.cfg.Dir, name)
		whole, err := os.ReadFile(file)
		require.NoError(t, err)
		for _, b := range [][]byte{nil, whole[:len(whole)-1], slices.Concat([]byte{^whole[0]}, whole[1:])} {
			require.NoError(t, os.WriteFile(file, b, 0o600))
			require.NoError(t, c.openAgain(one))
			body, err := readFlagFile(storefs.OS, file)
			require.NoError(t, err)
			require.NotEmpty(t, body)
		}
	}
}
