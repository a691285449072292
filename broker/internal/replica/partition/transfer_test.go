package partition

import (
	"context"
	"errors"
	"fmt"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/trunkline/trunkline/internal/engine/state"
	"github.com/trunkline/trunkline/protocol"
)

// TestFenced: an epoch of somebody unknown is in the log. Nobody is told; a new epoch is begun.
func TestFenced(t *testing.T) {
	within(t, nil, nil, func(t *testing.T, r *rig, a *acks) {
		r.raft.elect()
		time.Sleep(5 * roundTrip)
		r.raft.apply(state.EpochBegin(1, other, 2, 0)) // an older incarnation of the same term, say
		r.send(t, a, 5, 0)
		r.send(t, a, 5, 1)
		time.Sleep(time.Second)
		require.Equal(t, []string{"5/0:0", "5/1:1"}, a.got())
		require.Equal(t, []protocol.Epoch{1, 3}, r.noted())
	})
}

func TestTransfer(t *testing.T) {
	within(t, nil, nil, func(t *testing.T, r *rig, a *acks) {
		require.ErrorIs(t, r.Transfer(t.Context(), other, 0), protocol.ErrNotLeader)
		r.raft.elect()
		time.Sleep(5 * roundTrip)
		release := r.raft.block()
		r.send(t, a, 5, 0)
		result := make(chan error, 1)
		go func() { result <- r.Transfer(t.Context(), other, 0) }()
		synctest.Wait()
		require.ErrorIs(t, r.Transfer(t.Context(), other, 0), protocol.ErrOverloaded, "one at a time")
		r.send(t, a, 5, 1) // the target is not there yet: this is served
		_, transfers, _ := r.raft.seen()
		require.Empty(t, transfers, "something is pending")
		release()
		time.Sleep(10 * roundTrip)
		_, transfers, busy := r.raft.seen()
		require.Equal(t, []protocol.BrokerID{other}, transfers)
		require.Zero(t, busy)
		require.Equal(t, []string{"5/0:0", "5/1:1"}, a.got())

		r.send(t, a, 5, 2)
		ack := make(chan error, 1)
		r.Propose(state.CursorAck("s", 1, 1), func(_ state.Result, err error) { ack <- err })
		time.Sleep(10 * roundTrip)
		require.Empty(t, ack, "it waits")
		r.raft.lead(other)
		require.NoError(t, <-result)
		require.ErrorIs(t, <-ack, protocol.ErrNotLeader)
		require.Equal(t, []string{"5/0:0", "5/1:1", "5/2:not_leader"}, a.got())
	})
}

// TestTransferFails: Raft did not hand over. The replica serves on, with what waited.
func TestTransferFails(t *testing.T) {
	within(t, nil, nil, func(t *testing.T, r *rig, a *acks) {
		r.raft.elect()
		time.Sleep(5 * roundTrip)
		for n, want := range []*protocol.Error{protocol.ErrUnavailable, protocol.ErrTimeout} {
			r.raft.stick(n == 0) // else it claims to have handed over, and nobody comes
			result := make(chan error, 1)
			go func() { result <- r.Transfer(t.Context(), other, 0) }()
			synctest.Wait()
			go r.send(t, a, 5, n)
			require.ErrorIs(t, <-result, want)
			time.Sleep(backoffMax)
			require.Len(t, a.got(), n+1)
		}
		r.raft.script(lose)
		require.ErrorIs(t, r.Transfer(t.Context(), other, 0), protocol.ErrUnavailable)
		require.Equal(t, []string{"5/0:0", "5/1:1"}, a.got())
	})
}

func TestTransferGoesAstray(t *testing.T) {
	within(t, nil, nil, func(t *testing.T, r *rig, a *acks) {
		r.raft.elect()
		time.Sleep(5 * roundTrip)
		result := make(chan error, 1)
		go func() { result <- r.Transfer(t.Context(), other, 0) }()
		time.Sleep(5 * roundTrip)
		r.raft.lead(0)
		r.raft.lead(3)
		require.ErrorContains(t, <-result, "went to broker 3")
	})
}

// TestTransferWhileConsumersCommit: there is always something pending, but proposals end.
func TestTransferWhileConsumersCommit(t *testing.T) {
	within(t, nil, nil, func(t *testing.T, r *rig, a *acks) {
		r.raft.elect()
		time.Sleep(5 * roundTrip)
		ctx, cancel := context.WithCancel(t.Context())
		var consumers sync.WaitGroup
		defer consumers.Wait()
		defer cancel()
		for i := range 20 {
			sub := fmt.Sprint("s", i)
			_, err := r.Do(ctx, state.CursorOpen(sub, 0))
			require.NoError(t, err)
			c, err := r.activate(ctx, sub)
			require.NoError(t, err)
			consumers.Go(func() {
				for ctx.Err() == nil {
					done := make(chan struct{})
					r.Propose(state.CursorAck(sub, c.Activation, 0), func(state.Result, error) { close(done) })
					<-done
					time.Sleep(roundTrip / 10)
				}
			})
		}
		result, begun := make(chan error, 1), time.Now()
		go func() { result <- r.Transfer(ctx, other, 0) }()
		for asked := 0; asked == 0; time.Sleep(roundTrip) {
			_, transfers, _ := r.raft.seen()
			asked = len(transfers)
		}
		require.Less(t, time.Since(begun), 10*roundTrip)
		r.raft.lead(other)
		require.NoError(t, <-result)
	})
}

// TestTransferHoldsEverything: what comes during the silence is not proposed, whatever it is, and answered in order by whoever leads then.
func TestTransferHoldsEverything(t *testing.T) {
	for _, fails := range []bool{false, true} {
		within(t, nil, nil, func(t *testing.T, r *rig, a *acks) {
			r.raft.elect()
			time.Sleep(5 * roundTrip)
			_, err := r.Do(t.Context(), state.CursorOpen("s", 0))
			require.NoError(t, err)
			r.send(t, a, 5, 0)
			time.Sleep(5 * roundTrip)
			r.raft.stick(fails)
			r.raft.hesitate(50 * roundTrip)
			result := make(chan error, 1)
			go func() { result <- r.Transfer(t.Context(), other, 0) }()
			time.Sleep(10 * roundTrip)
			before := r.raft.proposals()
			answers := make([]error, 5)
			for i, ask := range []func() error{
				func() error { _, _, err := r.OpenProducer(t.Context(), 9, 1); return err },
				func() error { _, err := r.Do(t.Context(), state.CursorOpen("new", 0)); return err },
				func() error { _, err := r.activate(t.Context(), "s"); return err },
				func() error { _, err := r.Do(t.Context(), state.CursorDelete("gone")); return err },
				func() error { _, err := r.Do(t.Context(), state.SetStart(0)); return err },
			} {
				go func() { answers[i] = ask() }()
			}
			r.send(t, a, 5, 1)
			r.send(t, a, 5, 2)
			time.Sleep(30 * roundTrip)
			require.Equal(t, before, r.raft.proposals(), "the silence holds")
			require.Equal(t, 7, r.Status().Pending)
			require.Len(t, a.got(), 1)
			if fails {
				require.Error(t, <-result)
				time.Sleep(5 * roundTrip)
				synctest.Wait()
				require.Equal(t, make([]error, 5), answers)
				require.Equal(t, []string{"5/0:0", "5/1:1", "5/2:2"}, a.got())
				return
			}
			r.raft.lead(other)
			require.NoError(t, <-result)
			time.Sleep(time.Second)
			synctest.Wait()
			for _, err := range answers {
				require.ErrorIs(t, err, protocol.ErrNotLeader)
			}
			require.Equal(t, []string{"5/0:0", "5/1:not_leader", "5/2:not_leader"}, a.got())
		})
	}
}

// TestFailedTransfersBackOff: a broker that does not take the leadership is asked again and again. Publishers lose little.
func TestFailedTransfersBackOff(t *testing.T) {
	within(t, nil, nil, func(t *testing.T, r *rig, a *acks) {
		r.raft.elect()
		time.Sleep(5 * roundTrip)
		r.raft.stick(true)
		r.raft.hesitate(500 * time.Millisecond)
		begun, tries := time.Now(), 0
		for ; time.Since(begun) < 5*time.Minute; time.Sleep(100 * time.Millisecond) {
			err := r.Transfer(t.Context(), other, 0)
			require.Error(t, err)
			if !errors.Is(err, protocol.ErrOverloaded) {
				tries++
			}
		}
		require.Equal(t, 9, tries, "after 2, 4, 8, 16, 32 and 60 s")
		r.raft.stick(false)
		result := make(chan error, 1)
		go func() { result <- r.Transfer(t.Context(), 3, 0) }()
		time.Sleep(time.Second)
		r.raft.lead(3)
		require.NoError(t, <-result, "another one may be asked at once")
	})
}
