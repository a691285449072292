package queue

import (
	"context"
	"fmt"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/trunkline/trunkline/internal/state"
	"github.com/trunkline/trunkline/protocol"
	"github.com/trunkline/trunkline/protocol/attr"
	"github.com/trunkline/trunkline/protocol/wire"
)

// byHand returns a queue whose turns the test takes, with a worker that wants one message.
func byHand(t *testing.T) (*cluster, *queue, *Worker) {
	c := newCluster(t, 1)
	p := c.partitions[0]
	_, err := p.Do(t.Context(), state.QueueOpen("work", 0, nil))
	require.NoError(t, err)
	_, lost, _ := p.Leading()
	s := c.m.subscription(key{topic, "work"})
	q := &queue{m: c.m, s: s, p: p, lost: lost, wake: make(chan struct{}, 1), pages: pages{p: p}}
	w := &Worker{s: s, wake: make(chan struct{}, 1)}
	s.wants(w, 1)
	require.True(t, q.begin())
	return c, q, w
}

func refuseSteps(op string) error {
	if op == "queue-step" {
		return protocol.Errorf(protocol.CodeOverloaded, "busy")
	}
	return nil
}

// TestWakeThatGaveUp: a leader that is cut off ends its queue, also if somebody asked it to wake a key and waits no more.
func TestWakeThatGaveUp(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newCluster(t, 1)
		c.partitions[0].Delay(func() time.Duration { return time.Minute })
		c.publish(0, text("", "a"))
		c.worker(1, nil)
		synctest.Wait()
		ctx, cancel := context.WithTimeout(t.Context(), time.Second)
		defer cancel()
		_, err := c.m.Wake(ctx, &wire.WakeKeys{Topic: topic, Subscription: "work", Keys: []string{"k"}})
		require.ErrorIs(t, err, context.DeadlineExceeded)
		c.partitions[0].Lose()
		c.m.Close() // waits for the queue
	})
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

// TestStepFailsWithinATurn: a verdict that is said again is not told as committed when the step of the first one has just failed.
func TestStepFailsWithinATurn(t *testing.T) {
	c, q, w := byHand(t)
	c.publish(0, text("", "a"))
	require.True(t, q.serve())
	ack := &wire.Settlement{Count: 1, Lease: w.out[0].lease, Verdict: wire.VerdictAck}
	c.partitions[0].FailWith(refuseSteps)
	var again *ticket
	for range 2 {
		again = &ticket{w: w, open: 1}
		q.judge(verdict{ticket: again, item: ack})
		q.propose()
	}
	q.tell(false)
	require.Len(t, again.stale, 1)
	require.Equal(t, protocol.CodeUnavailable, again.stale[0].Code)
}

// TestVerdictWithoutALease on a message that was not read yet does not let it overtake others of its key.
func TestVerdictWithoutALease(t *testing.T) {
	c, q, w := byHand(t)
	c.publish(0, text("k", "a"), text("k", "b"))
	q.judge(verdict{ticket: &ticket{w: w, open: 1}, item: &wire.Settlement{From: 1, Count: 1, Verdict: wire.VerdictAck}})
	require.Empty(t, q.items)
}

// TestAckSaidAgainToTheNextLeader, who has not read the message yet whose receipt is due: it is not late. Workers take one that is for not done.
func TestAckSaidAgainToTheNextLeader(t *testing.T) {
	c, q, w := byHand(t)
	c.publish(0, text("", "a", attr.ReceiptTo, "receipts"))
	require.True(t, q.serve())
	ack := &wire.Settlement{Count: 1, Lease: w.out[0].lease, Verdict: wire.VerdictAck}
	for range 2 {
		said := &ticket{w: w, open: 1}
		q.judge(verdict{ticket: said, item: ack})
		require.True(t, q.propose())
		require.Empty(t, said.stale)
		require.True(t, q.begin())
	}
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
