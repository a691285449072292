package budget

import (
	"context"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"
)

func TestBudget(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		b := New(10)
		ctx := t.Context()
		require.NoError(t, b.Acquire(ctx, 50, nil), "any size, when nothing is in use")
		b.Release(50)
		require.NoError(t, b.Acquire(ctx, 8, nil))
		require.NoError(t, b.Acquire(ctx, 8, AlwaysIdle), "beyond the limit for who holds nothing")
		short, cancel := context.WithTimeout(ctx, time.Second)
		defer cancel()
		require.ErrorIs(t, b.Acquire(short, 3, nil), context.DeadlineExceeded)
		require.Equal(t, 16, b.InUse())

		var served [3]atomic.Bool
		for i, n := range []int{9, 1, 1} { // served in their order, though the small ones fit before
			go func() {
				if b.Acquire(ctx, n, nil) == nil {
					served[i].Store(true)
				}
			}()
			synctest.Wait()
		}
		is := func(want ...bool) {
			synctest.Wait()
			for i := range served {
				require.Equal(t, want[i], served[i].Load(), "waiter %d", i)
			}
		}
		b.Release(8)
		is(false, false, false)
		b.Release(8)
		is(true, true, false) // 9 and 1 of 10
		b.Release(10)
		is(true, true, true)
		b.Release(1)
		b.ForceAcquire(70)
		require.Equal(t, 70, b.InUse())
	})
}

// TestBudgetPromotesWaiters: who was queued with something in flight goes on beyond the limit as soon as that is
// answered, and before those who were queued first.
func TestBudgetPromotesWaiters(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		b := New(10)
		require.NoError(t, b.Acquire(t.Context(), 14, AlwaysIdle))
		ctx, cancel := context.WithCancel(t.Context())
		stuck, next := make(chan error, 1), make(chan error, 1)
		go func() { stuck <- b.Acquire(ctx, 4, nil) }()
		synctest.Wait()
		answered := make(chan struct{})
		go func() { next <- b.Acquire(t.Context(), 4, answered) }()
		synctest.Wait()
		require.Empty(t, next)
		close(answered)
		require.NoError(t, <-next)
		require.Empty(t, stuck)
		cancel()
		require.ErrorIs(t, <-stuck, context.Canceled)
		require.Equal(t, 18, b.InUse())
	})
}
