package transport

import (
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"
)

// crowd has n wait in a line and returns when the last one's turn has come.
func crowd(q *handshakeQueue, l line, n int) time.Duration {
	began := time.Now()
	var all sync.WaitGroup
	for range n {
		all.Go(func() { q.wait(l, func() {}) })
	}
	all.Wait()
	defer time.Sleep(2 * napTime) // until the queue rests
	return time.Since(began)
}

// TestACrowdGoesOneAfterTheOther: as many at once as there are processors.
func TestACrowdGoesOneAfterTheOther(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		q := newHandshakeQueue(4, 0)
		require.Zero(t, crowd(q, strangers, 1), "who comes alone does not wait")
		time.Sleep(time.Second)
		require.InDelta(t, 100*napTime, crowd(q, strangers, 400), float64(napTime))
		require.False(t, q.busy())
	})
}

// TestKnownClientsGoFirst, and strangers do not wait for all of them.
func TestKnownClientsGoFirst(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		q := newHandshakeQueue(1, 0)
		var stranger, last time.Duration
		var all sync.WaitGroup
		all.Go(func() { last = crowd(q, known, 300) })
		synctest.Wait()
		all.Go(func() { stranger = crowd(q, strangers, 10) })
		all.Wait()
		require.InDelta(t, 10*strangersTurn*napTime, stranger, float64(strangersTurn*napTime))
		require.InDelta(t, 310*napTime, last, float64(2*napTime))
	})
}

// TestALongQueueIsClosed to those who would not come to their turn in time.
func TestALongQueueIsClosed(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		q := newHandshakeQueue(1, 100)
		var all sync.WaitGroup
		for !q.long(strangers) {
			all.Go(func() { q.wait(strangers, func() {}) })
			synctest.Wait()
		}
		require.False(t, q.long(known))
		began := time.Now()
		all.Wait()
		require.InDelta(t, patience, time.Since(began), float64(2*time.Second), "those who are in it are served")
		time.Sleep(time.Second)
		require.False(t, q.long(strangers))
	})
}

func TestAClosedQueueHoldsNobody(t *testing.T) {
	q := newHandshakeQueue(1, 1)
	close(q.closed)
	require.Less(t, crowd(q, strangers, 1000), patience)
}
