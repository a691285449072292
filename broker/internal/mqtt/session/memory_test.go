package session_test

import (
	"strconv"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/trunkline/trunkline/broker/internal/backend"
	"github.com/trunkline/trunkline/protocol/attr"
	"github.com/trunkline/trunkline/protocol/wire"
)

func TestASessionThatHasShedItsQueueResumesAfterAnEarlyAcknowledgement(t *testing.T) {
	simulate(t, func(t *testing.T, w *world) {
		e := w.start()
		c, publisher := e.connect(backend.SessionOptions{ID: "c"}), e.connect(backend.SessionOptions{ID: "p"})
		c.subscribe(subscription("a", 1))
		var ids []uint16
		large := strings.Repeat("x", 9<<10)
		for range 9 {
			publisher.publish(record("a", large), 0)
			c.take(func(d backend.Delivery) { ids = append(ids, d.ID) })
		}
		require.Len(t, ids, 8)
		publisher.subscribe(subscription("b", 1)) // It reads nothing, and so makes the account short of memory.
		for range 9 {
			publisher.publish(record("b", large), 0)
		}

		time.Sleep(time.Second)
		slow := make(chan struct{})
		w.served.Store(new(func(r *wire.Request) {
			if r.ReadPartition != nil {
				<-slow
			}
		}))
		time.Sleep(12 * time.Second)
		c.receive()
		for _, id := range ids {
			c.Ack(id)
		}
		received := len(c.receive())
		close(slow)
		time.Sleep(time.Second)
		require.Zero(t, received, "the queue was shed")
		require.Len(t, c.receive(), 1)
	})
}

func TestRetainedMessagesDoNotWaitForTheMemoryOfTheQueueBehindThem(t *testing.T) {
	simulate(t, func(t *testing.T, w *world) {
		c := w.start().connect(device)
		var want []string
		for i := range 30 { // A page of these needs the whole budget.
			want = append(want, strconv.Itoa(i)+strings.Repeat(" ", 10_000))
			c.publish(record("r/"+strconv.Itoa(i), want[i], retained), 0)
		}
		c.subscribe(subscription("r/#", 1))
		live := strings.Repeat("x", 9<<10)
		c.publish(record("r/0", live), 0)
		time.Sleep(time.Second) // The live message is queued before the listener asks for the first page.

		got := c.receive()
		require.Len(t, got, len(want)+1)
		require.ElementsMatch(t, want, got[:len(want)])
		require.Equal(t, live, got[len(want)])
	})
}

func TestSheddingKeepsTheScheduledMessagesThatAreLeftToTheLog(t *testing.T) {
	simulate(t, func(t *testing.T, w *world) {
		c := w.start().connect(device)
		c.subscribe(subscription("later", 1))
		const scheduled = 1100 // more than a session lists
		for range scheduled {
			c.publish(record("later", "x", timeHeader(attr.DeliverAt, 10*time.Second)), 0)
		}
		require.Empty(t, c.receiveFor(time.Second))

		c.publish(record("r", strings.Repeat("x", 70<<10), retained), 0)
		c.subscribe(subscription("r", 1))
		c.publish(record("r", strings.Repeat("x", 9<<10)), 0)
		time.Sleep(time.Second)
		require.Len(t, c.receiveFor(time.Second), 2)
		require.Len(t, c.receiveFor(10*time.Second), scheduled)
	})
}

func TestTheQueueDoesNotTakeTheMemoryThatAResendHasWaitedFor(t *testing.T) {
	simulate(t, func(t *testing.T, w *world) {
		c := w.start().connect(device)
		c.subscribe(subscription("k", 1))
		want := []string{strings.Repeat("x", 70<<10), strings.Repeat("y", 9<<10)}
		c.publish(record("k", want[0]), 0)
		require.Len(t, c.take(nil), 1)
		c.publish(record("k", want[1]), 0)
		c.Close(false, 60)

		w.served.Store(new(func(r *wire.Request) {
			if r.ReadPartition != nil && r.ReadPartition.From == 0 { // The queue's read is always the faster one.
				time.Sleep(5 * time.Millisecond)
			}
		}))
		c = w.start().connect(device)
		var got []string
		for range 20 {
			time.Sleep(100 * time.Millisecond)
			if d, ok := c.Next(); ok {
				got = append(got, string(d.Record.Value))
			}
		}
		w.served.Store(nil)
		require.Equal(t, want, got)
	})
}
