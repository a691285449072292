package client

import (
	"context"
	"errors"
	"fmt"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"
)

func TestTokenCache(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var calls atomic.Int32
		var down atomic.Bool
		cache := &tokenCache{log: discard, fetch: func(ctx context.Context) ([]byte, time.Time, error) {
			if down.Load() {
				<-ctx.Done()
				return nil, time.Time{}, ctx.Err()
			}
			return fmt.Append(nil, calls.Add(1)), time.Now().Add(100 * time.Second), nil
		}}
		expect := func(after time.Duration, token string, waited time.Duration) {
			t.Helper()
			time.Sleep(after)
			began := time.Now()
			require.Equal(t, token, string(cache.current(t.Context())))
			require.Equal(t, waited, time.Since(began))
		}
		require.NoError(t, cache.first(t.Context()))
		expect(79*time.Second, "1", 0)
		expect(time.Second, "2", 0)

		cache.refused()
		expect(tokenRefusedInterval-1, "2", 0)
		expect(1, "3", 0)
		require.EqualValues(t, 3, cache.refused())

		down.Store(true)
		expect(80*time.Second, "3", tokenWait) // the previous token is valid
		expect(30*time.Second, "3", tokenTimeout)
		down.Store(false)
		expect(tokenInterval, "4", 0)
	})
}

func TestConnectFailsWithoutAFirstToken(t *testing.T) {
	refused := errors.New("invalid client secret")
	_, err := Connect(t.Context(), []string{"127.0.0.1:1"}, WithTokenFunc(func(context.Context) ([]byte, time.Time, error) {
		return nil, time.Time{}, refused
	}))
	require.ErrorIs(t, err, refused)
}
