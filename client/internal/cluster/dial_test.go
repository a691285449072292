package cluster

import (
	"context"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/trunkline/trunkline/client/internal/conn"
)

// One broker answers for a while and then dies without closing the connection. The other one is down at first.
func TestABrokerThatFallsSilentDoesNotHoldUpTheOthers(t *testing.T) {
	for _, answering := range []time.Duration{0, 20 * time.Second} {
		synctest.Test(t, func(t *testing.T) {
			ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
			defer cancel()
			began, down := time.Now(), true
			restarting := func(context.Context, func()) (*conn.Conn, error) {
				if down {
					down = false
					time.Sleep(time.Second)
					return nil, conn.ErrRefused
				}
				return new(conn.Conn), nil
			}
			dying := func(ctx context.Context, heard func()) (*conn.Conn, error) {
				heard()
				for range answering / time.Second {
					time.Sleep(time.Second)
					heard()
				}
				<-ctx.Done()
				return nil, ctx.Err()
			}
			_, err := new(Cluster).race(ctx, brokerStart, []dialFunc{restarting, dying}, func() {})
			require.NoError(t, err)
			require.Equal(t, brokerStart+answering+busyStart, time.Since(began))
		})
	}
}

func TestARefusalDoesNotCountAsABusyBroker(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		refusing := func(_ context.Context, heard func()) (*conn.Conn, error) {
			heard()
			time.Sleep(time.Millisecond)
			heard()
			return nil, conn.ErrRefused
		}
		accepting := func(context.Context, func()) (*conn.Conn, error) { return new(conn.Conn), nil }
		for range 100 { // The pause makes the second answer and the result arrive together, in a random order.
			began := time.Now()
			_, err := new(Cluster).race(t.Context(), brokerStart, []dialFunc{refusing, accepting}, func() { time.Sleep(2 * time.Millisecond) })
			require.NoError(t, err)
			require.Less(t, time.Since(began), brokerStart)
		}
	})
}
