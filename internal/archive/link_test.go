package archive

import (
	"context"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/trunkline/trunkline/internal/objectstore"
	"github.com/trunkline/trunkline/internal/wait"
)

// moving returns a call that reports bytes in each of its steps, and then pauses.
func moving(steps, bytes int, pause time.Duration) func(context.Context) error {
	return func(ctx context.Context) error {
		for range steps {
			if objectstore.ReportProgress(ctx, bytes); !wait.For(ctx, pause) {
				return ctx.Err()
			}
		}
		return nil
	}
}

func TestARequestFailsOnlyWithoutProgress(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		l, ctx := new(link), t.Context()
		stallsAfter := func(bytes int) time.Duration {
			began := time.Now()
			require.ErrorIs(t, l.request(ctx, upload, "a", moving(1, bytes, time.Hour)), errStalled)
			return time.Since(began)
		}
		require.NoError(t, l.request(ctx, download, "a", moving(1000, 100, 9*time.Second)))
		require.NoError(t, l.request(ctx, upload, "a", moving(1, ObjectBytes, 4*time.Minute)), "a proxy has buffered it")
		require.Equal(t, stallAfter, stallsAfter(0))

		require.NoError(t, l.request(ctx, upload, "a", moving(1, ObjectBytes, time.Second)))
		require.Equal(t, 42*time.Second, stallsAfter(ObjectBytes), "the link was fast")
		require.Equal(t, stallAfter+maxBufferDelay, stallsAfter(ObjectBytes), "it may have become slow")
		require.Empty(t, l.active)
	})
}

func TestARequestMayQueueOnlyBehindEarlierOnes(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		l, ctx := new(link), t.Context()
		go l.request(ctx, upload, "large", moving(60, 100, time.Second))
		synctest.Wait()
		require.NoError(t, l.request(ctx, download, "queued", moving(1, 0, 69*time.Second)))

		began := time.Now()
		time.AfterFunc(time.Second, func() { l.request(ctx, upload, "large", moving(60, 100, time.Second)) })
		require.ErrorIs(t, l.request(ctx, download, "dead", moving(1, 0, time.Hour)), errStalled)
		require.Equal(t, stallAfter, time.Since(began))
	})
}
