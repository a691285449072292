package fsm

import (
	"io"
	"sync/atomic"
	"syscall"
	"testing"

	sm "github.com/lni/dragonboat/v4/statemachine"
	"github.com/stretchr/testify/require"

	"github.com/trunkline/trunkline/broker/internal/storage/storefs"
	"github.com/trunkline/trunkline/internal/engine/state"
	"github.com/trunkline/trunkline/protocol"
)

// TestBoundsWhileUpdateWrites: retention passes a reader in an Update that has more to write, which may take long.
func TestBoundsWhileUpdateWrites(t *testing.T) {
	var slow atomic.Bool
	writing, goOn := make(chan struct{}), make(chan struct{})
	cfg := testConfig(storefs.Faulty(storefs.NewMem(), func(op storefs.Op, _ string) error {
		if op == storefs.OpWrite && slow.CompareAndSwap(true, false) {
			close(writing)
			<-goOn
		}
		return nil
	}))
	m := New(cfg)
	_, err := m.Open(nil)
	require.NoError(t, err)
	r := &replica{t: t, m: m}
	defer closeReplica(t, r)
	r.apply(logged{index: 1, cmd: state.EpochBegin(1, 1, 1, 1)})
	for i := range 4 {
		b := state.NewOps(1, 1)
		b.Add(state.Append(makeBatch(1, 0, protocol.Sequence(10*i), 10)))
		r.apply(logged{index: uint64(2 + i), cmd: b.Bytes()})
	}
	b := state.NewOps(1, 1)
	b.Add(state.SetStart(20))
	b.Add(state.Append(makeBatch(1, 0, 40, 10)))
	slow.Store(true)
	updated := make(chan struct{})
	go func() { defer close(updated); r.apply(logged{index: 6, cmd: b.Bytes()}) }()
	<-writing
	start, _ := m.Bounds()
	_, err = m.Read(15, 1, nil)
	close(goOn)
	<-updated
	require.ErrorIs(t, err, protocol.ErrOffsetOutOfRange)
	require.EqualValues(t, 20, start, "whoever is refused has to see why")
}

// TestUnreadableLogIsUnavailable: that the system has no memory left is neither a defect nor damage, and ends no process.
func TestUnreadableLogIsUnavailable(t *testing.T) {
	var none atomic.Bool
	cfg := testConfig(storefs.Faulty(storefs.NewMem(), func(op storefs.Op, _ string) error {
		if op == storefs.OpRead && none.Load() {
			return syscall.ENOMEM
		}
		return nil
	}))
	cfg.Seglog.TailCacheBytes = -1
	m := New(cfg)
	_, err := m.Open(nil)
	require.NoError(t, err)
	r := &replica{t: t, m: m}
	defer closeReplica(t, r)
	_, log := tell(t, story())
	r.replay(log, []int{1})
	start, _ := m.Bounds()
	frozen, err := m.PrepareSnapshot()
	require.NoError(t, err)
	none.Store(true)
	_, err = m.Read(start, 1, nil)
	require.ErrorIs(t, err, protocol.ErrUnavailable)
	require.ErrorIs(t, err, syscall.ENOMEM)
	_, err = m.OffsetForTime(0)
	require.ErrorIs(t, err, protocol.ErrUnavailable)
	require.Equal(t, sm.ErrSnapshotStopped, m.SaveSnapshot(frozen, io.Discard, nil))
	none.Store(false)
	_, err = m.Read(start, 1, nil)
	require.NoError(t, err)
}
