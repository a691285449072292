package partition

import (
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/trunkline/trunkline/internal/engine/state"
	"github.com/trunkline/trunkline/protocol"
)

func TestCursorSeek(t *testing.T) {
	within(t, nil, nil, func(t *testing.T, r *rig, a *acks) {
		r.raft.elect()
		for n := range 10 {
			r.send(t, a, 5, n)
		}
		_, err := r.Do(t.Context(), state.CursorOpen("s", 8))
		require.NoError(t, err)
		old, err := r.Do(t.Context(), state.CursorActivate("s"))
		require.NoError(t, err)
		for _, to := range []protocol.Offset{3, 9, 3, 1000} {
			c, err := r.DoAtomic(t.Context(), state.CursorSeek("s", to)...)
			require.NoError(t, err)
			require.Equal(t, min(to, 10), c.Activated().Offset)
		}
		_, err = r.DoAtomic(t.Context(), state.CursorSeek("s", 2)...)
		require.NoError(t, err)
		stale := make(chan error, 1)
		r.Propose(state.CursorAck("s", old.Activated().Activation, 9), func(_ state.Result, err error) { stale <- err })
		require.ErrorIs(t, <-stale, protocol.ErrStaleActivation, "of who was active before")
		c, _ := r.FSM().Cursor("s")
		require.EqualValues(t, 2, c.Offset)
		created, err := r.DoAtomic(t.Context(), state.CursorSeek("new", 4)...)
		require.NoError(t, err)
		require.EqualValues(t, 4, created.Activated().Offset)
		require.Positive(t, r.LedFor())
	})
}

// TestDoAtomicIsOneCommand: wherever a proposal ends, no replica is ever without the cursor.
func TestDoAtomicIsOneCommand(t *testing.T) {
	within(t, nil, func(c *Config) { c.MaxProposalBytes, c.MaxProposals = 60, 1 }, func(t *testing.T, r *rig, _ *acks) {
		r.raft.elect()
		_, err := r.Do(t.Context(), state.CursorOpen("s", 0))
		require.NoError(t, err)
		release := r.raft.block()
		before := r.raft.proposals()
		const seeks = 20
		answers := make(chan error, seeks)
		for range seeks {
			go func() {
				_, err := r.DoAtomic(t.Context(), state.CursorSeek("s", 0)...)
				answers <- err
			}()
		}
		time.Sleep(roundTrip)
		release()
		for range seeks {
			require.NoError(t, <-answers)
			_, known := r.FSM().Cursor("s")
			require.True(t, known)
		}
		require.Greater(t, r.raft.proposals(), before+seeks/3, "proposals were full")
	})
}
