package session_test

import (
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/trunkline/trunkline/broker/internal/backend"
	"github.com/trunkline/trunkline/protocol/attr"
	"github.com/trunkline/trunkline/protocol/batch"
)

var atMostOnce = batch.HeaderField{Key: attr.QoS, Value: []byte("0")}

// interruptRetained leaves the device offline before it has received any of 30 blank retained messages below r/.
func interruptRetained(a *edge, qos uint8) (publisher *conn) {
	c, publisher := a.connect(device), a.connect(observer)
	for i := range 30 {
		publisher.publish(record(fmt.Sprint("r/", i), " ", retained), 0)
	}
	c.subscribe(subscription("r/#", qos))
	c.Close(false, 60)
	return publisher
}

func withoutBlanks(values []string) []string {
	return slices.DeleteFunc(values, func(v string) bool { return strings.TrimSpace(v) == "" })
}

func TestARetainedValueThatWasMissedOfflineKeepsItsPlace(t *testing.T) {
	for qos, want := range [][]string{{"value", "stored", "live"}, {"older", "value", "newer", "stored", "live"}} {
		simulate(t, func(t *testing.T, w *world) {
			a := w.start()
			other := interruptRetained(a, uint8(qos))
			other.publish(record("s/x", "stored", retained), 0)
			other.publish(record("r/z", "older"), 0)
			other.publish(record("r/z", "replaced", retained, atMostOnce), 0)
			other.publish(record("r/z", "value", retained, atMostOnce), 0)
			other.publish(record("r/z", "newer"), 0)
			time.Sleep(time.Second)
			c := a.connect(device)
			c.subscribe(subscription("s/x", 1))
			other.publish(record("s/x", "live"), 0)
			var got []string
			for range 5 {
				got = append(got, c.receive()...)
				time.Sleep(time.Second)
			}
			require.Equal(t, want, withoutBlanks(got))
		})
	}
}

func TestADeferredRetainedValueSurvivesReconnections(t *testing.T) {
	simulate(t, func(t *testing.T, w *world) {
		a := w.start()
		other := interruptRetained(a, 1)
		for range 60 {
			other.publish(record("r/busy", strings.Repeat(" ", 5000)), 0)
		}
		other.publish(record("r/z", "older", retained), 0)
		other.publish(record("r/z", "latest", retained, atMostOnce), 0)
		var got []string
		for range 25 {
			time.Sleep(time.Second)
			c := a.connect(device)
			var ids []uint16
			got = append(got, c.take(func(d backend.Delivery) { ids = append(ids, d.ID) })...)
			for _, id := range ids {
				c.Ack(id)
			}
			c.Close(false, 60)
		}
		require.Len(t, got, 30+60+2)
		require.Equal(t, []string{"older", "latest"}, withoutBlanks(got))
	})
}

func TestMoreMissedRetainedValuesThanCanBeDeferredArriveOnce(t *testing.T) {
	simulate(t, func(t *testing.T, w *world) {
		a := w.start()
		other := interruptRetained(a, 1)
		var want []string
		for i := range 300 {
			want = append(want, fmt.Sprint("r/new/", i))
			other.publish(record(want[i], want[i], retained, atMostOnce), 0)
		}
		time.Sleep(time.Second)
		c := a.connect(device)
		var got []string
		for range 20 { // The backlog exceeds the world's memory for deliveries, which a checkpoint has to reclaim.
			got = append(got, c.receive()...)
			time.Sleep(time.Second)
		}
		require.ElementsMatch(t, want, withoutBlanks(got))
	})
}

func TestABacklogLeavesScarceMemoryToTheRetainedMessagesAheadOfIt(t *testing.T) {
	simulate(t, func(t *testing.T, w *world) {
		a := w.start()
		other := interruptRetained(a, 1)
		for i := range 100 {
			other.publish(record(fmt.Sprint("r/new/", i), strings.Repeat(" ", 20_000), retained), 0)
		}
		c, received := a.connect(device), 0
		for range 30 {
			received += len(c.receive())
			time.Sleep(time.Second)
		}
		require.Equal(t, 30+100, received)
	})
}
