package session_test

import (
	"strconv"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/trunkline/trunkline/broker/internal/backend/backendtest"
	"github.com/trunkline/trunkline/broker/internal/mqtt/sessionstore"
	"github.com/trunkline/trunkline/internal/engine/keyindex"
)

// outboxRecords returns the number of stored records in the outboxes of the device's coordinator.
func (w *world) outboxRecords() (n int) {
	require.NoError(w.t, w.partition(backendtest.SessionsTopicID, int(sessionstore.PartitionOf(device.ID))).ViewKeys(func(v *keyindex.View) error {
		return v.Entries([]byte("o"), nil, func(_ []byte, e keyindex.Entry) bool {
			if !e.Deleted {
				n++
			}
			return true
		})
	}))
	return n
}

func TestAnUnreleasedMessageIsPublishedOnceAndLeavesTheOutbox(t *testing.T) {
	simulate(t, func(t *testing.T, w *world) {
		c := w.start().connect(device)
		var want []string
		post := func() <-chan error {
			want = append(want, strconv.Itoa(len(want)))
			return c.post(record("k", want[len(want)-1]), uint16(len(want)))
		}
		settled := func(when string) {
			time.Sleep(5*time.Second + time.Second/4) // This ends between two sweeps.
			require.Equal(t, want, w.log(), when)
			require.Zero(t, w.outboxRecords(), when)
		}
		require.NoError(t, <-post())
		settled("no write follows")

		require.NoError(t, <-post())
		require.Equal(t, 1, w.outboxRecords(), "the tombstone waits for the release")
		w.replaceCoordinators()
		settled("the coordinator is replaced after the append")

		require.NoError(t, <-post())
		resume := w.stall(topicID, 3)
		for _, done := range []<-chan error{post(), post(), post()} {
			require.NoError(t, <-done)
		}
		w.replaceCoordinators()
		resume()
		settled("the coordinator is replaced before the append")
	})
}
