package archiver

import (
	"context"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"
)

func hangingFlush(ctx context.Context) error {
	deadline, _ := ctx.Deadline()
	time.Sleep(time.Until(deadline) / 2)
	return context.DeadlineExceeded
}

func TestDeletionsWhileTheStoreHangs(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var w deletionWaiter
		waited := func(timeout time.Duration) time.Duration {
			ctx, cancel := context.WithTimeout(t.Context(), timeout)
			defer cancel()
			began := time.Now()
			require.Error(t, w.wait(ctx, hangingFlush))
			return time.Since(began)
		}
		require.Equal(t, time.Second, waited(2*time.Second), "the caller keeps half of its time")
		require.Equal(t, deletionWait, waited(time.Minute), "a short wait does not affect the next deletion")
		require.Zero(t, waited(time.Minute), "a series of deletions waits once")
		time.Sleep(deletionWait)
		require.Equal(t, deletionWait, waited(time.Minute), "the store may have recovered by now")
	})
}
