package broker

import (
	"context"
	"errors"
	"net/http"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"
)

// TestLivenessProbeNamesThePartThatHangs: whoever feels it learns the part by its deadline, one goroutine alone is caught in that part, and
// when the part answers again all is well.
func TestLivenessProbeNamesThePartThatHangs(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var hangs atomic.Bool
		var asked atomic.Int32
		free := make(chan struct{})
		p := &livenessProbe{parts: []probeTarget{
			{"the first", func() error { return nil }},
			{"the second", func() error {
				asked.Add(1)
				if hangs.Load() {
					<-free
				}
				return nil
			}},
		}}
		check := func() error {
			ctx, cancel := context.WithTimeout(t.Context(), time.Second)
			defer cancel()
			return p.check(ctx)
		}
		require.NoError(t, check())
		hangs.Store(true)
		require.EqualError(t, check(), "the second has not answered for 1s")
		require.EqualError(t, check(), "the second has not answered for 2s", "the same question")
		require.EqualValues(t, 2, asked.Load(), "nobody asked beside it")
		hangs.Store(false)
		close(free)
		synctest.Wait()
		require.NoError(t, check())
	})
}

func TestLivenessProbeStopsAtTheFirstFailure(t *testing.T) {
	p := &livenessProbe{parts: []probeTarget{
		{"the disk", func() error { return errors.New("gone") }},
		{"the rest", func() error { t.Error("asked"); return nil }},
	}}
	require.EqualError(t, p.check(t.Context()), "the disk: gone")
}

// TestABrokerIsAlive asks a real one, by itself and over HTTP; then one of which a part is ill.
func TestABrokerIsAlive(t *testing.T) {
	simulate(t, func(t *testing.T) {
		b := open(t, alone(tempDir(t)))
		require.NoError(t, b.Alive(t.Context()))
		code, body := get(t, b, "/livez")
		require.Equal(t, http.StatusOK, code, body)

		b.probe.parts = append([]probeTarget{{"liveness", func() error { return notOlder("ping", 11*time.Second, pingsLate) }}}, b.probe.parts...)
		code, body = get(t, b, "/livez")
		require.Equal(t, http.StatusServiceUnavailable, code)
		require.Equal(t, "liveness: its ping is 11s old, and 10s is the limit\n", body)
	})
}

func TestSyncedWaitsForCatchingUpButIgnoresOtherBrokers(t *testing.T) {
	simulate(t, func(t *testing.T) {
		p := newCluster(t, 3)
		p.topic("pairs", 6, 2)
		p.await("settled", p.settled)
		passes := func(query string) bool {
			code, _ := get(t, p.brokers[1], "/readyz"+query)
			return code == http.StatusOK
		}
		require.True(t, passes("?synced"))

		p.close(3)
		time.Sleep(10 * time.Second)
		require.False(t, passes("?caught-up"))
		require.True(t, passes("?synced"), "a survivor stays in service")

		p.close(1)
		p.open(p.founder(1))
		p.await("ready", p.ready)
		require.False(t, passes("?synced"), "broker 3 may be starting too")
		p.await("in service without the partitions that it shares with broker 3", func() bool { return passes("?synced") })
		require.False(t, passes("?caught-up"))
		p.open(p.founder(3))
		p.await("caught up", func() bool { return passes("?caught-up") })
	})
}
