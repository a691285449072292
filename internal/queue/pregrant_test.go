package queue

import (
	"fmt"
	"testing"
	"time"

	"github.com/prometheus/client_golang/prometheus/testutil"
	"github.com/stretchr/testify/require"

	"github.com/trunkline/trunkline/internal/state"
	"github.com/trunkline/trunkline/protocol/attr"
	"github.com/trunkline/trunkline/protocol/wire"
)

// TestWhatWasGrantedAheadIsCounted: the worker waits before each message comes.
func TestWhatWasGrantedAheadIsCounted(t *testing.T) {
	c, q, w := byHand(t)
	require.True(t, q.serve())
	c.publish(0, text("", "a"))
	require.True(t, q.serve())
	require.Len(t, w.out, 1)
	require.EqualValues(t, 1, testutil.ToFloat64(c.m.metrics.handed))
}

// TestGrantsAheadAreTakenBack from a worker that has left, all of them: the next leader would count an attempt.
func TestGrantsAheadAreTakenBack(t *testing.T) {
	c, q, w := byHand(t)
	q.s.wants(w, maxAhead)
	require.True(t, q.serve())
	w.gone = true
	for range maxAhead {
		c.publish(0, text("", ""))
	}
	require.True(t, q.serve())
	tally, _ := c.partitions[0].QueueStats("work")
	require.Zero(t, tally.Held)
}

// TestGrantAheadFailsWithinATurn: the worker still wants the message that it did not get. It would not ask again.
func TestGrantAheadFailsWithinATurn(t *testing.T) {
	c, q, w := byHand(t)
	c.partitions[0].FailWith(refuseSteps)
	q.scan()
	q.grantAhead()
	require.True(t, q.propose())
	c.publish(0, text("", "a"))
	q.scan()
	q.handEarly()
	require.Empty(t, w.out)
	require.Equal(t, 1, w.want)
}

// TestGrantedAheadForLater: the leader dies before it has read that a message which it granted ahead is for later. Under the next one the
// message waits for its time all the same, and holds up no other of its key.
func TestGrantedAheadForLater(t *testing.T) {
	c, q, w := byHand(t)
	w.holder = 7
	require.True(t, q.serve())
	c.publish(0, text("k", "later", attr.DeliverAt, fmt.Sprint(time.Now().Add(time.Hour).UnixMilli())), text("k", "now"))
	_, granted := q.st.Job(0)
	require.True(t, granted)

	_, err := q.p.Do(t.Context(), state.QueueOpen("work", 0, (&wire.Policy{Ordered: true}).Append(nil)))
	require.NoError(t, err)
	next := &queue{m: c.m, s: q.s, p: q.p, lost: q.lost, wake: make(chan struct{}, 1), pages: pages{p: q.p}}
	require.True(t, next.begin())
	next.scan()
	next.unclaimed(w)
	require.EqualValues(t, 1, next.shelf.next().offset)
	require.Nil(t, next.shelf.next())
}
