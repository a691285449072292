package access

import (
	"fmt"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"
)

func TestParallelGuessesDelayOnlyTheirUserAndSource(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var throttle loginThrottle
		var wg sync.WaitGroup
		checked := 0
		for i := range 500 {
			wg.Go(func() {
				throttle.do(t.Context(), "ann", fmt.Sprintf("[2001:db8::%d]:%[1]d", i), nil, func() (bool, error) { checked++; return false, nil })
			})
		}
		synctest.Wait()
		require.Equal(t, freeFailures, checked)
		delay := func(user, remote string) time.Duration {
			began := time.Now()
			right, err := throttle.do(t.Context(), user, remote, nil, func() (bool, error) { return true, nil })
			require.NoError(t, err)
			require.True(t, right)
			return time.Since(began)
		}
		require.Zero(t, delay("bob", "2001:db8::1")+delay("ann", "2001:db8:1::1")+delay("ann", "in-process"))
		wg.Wait()
		require.LessOrEqual(t, checked, freeFailures+int(maxThrottleWait/failureInterval))
		require.LessOrEqual(t, delay("ann", "2001:db8::1"), failureInterval)
	})
}

func TestAnOutdatedPasswordDelaysNobody(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var throttle loginThrottle
		began := time.Now()
		for i := range 100 {
			right, err := throttle.do(t.Context(), "ann", "192.0.2.1:1", []byte{byte(i % 2)}, func() (bool, error) { return i%2 == 0, nil })
			require.NoError(t, err)
			require.Equal(t, i%2 == 0, right)
		}
		require.Zero(t, time.Since(began))
	})
}

func TestTheThrottleIsBounded(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var throttle loginThrottle
		for i := range maxThrottled + 10 {
			throttle.do(t.Context(), fmt.Sprint(i), "192.0.2.1", nil, func() (bool, error) { return false, nil })
		}
		require.Len(t, throttle.pairs, maxThrottled)
	})
}
