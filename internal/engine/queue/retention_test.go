package queue

import (
	"context"
	"errors"
	"slices"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/trunkline/trunkline/internal/engine/consume/consumetest"
	"github.com/trunkline/trunkline/internal/wait"
	"github.com/trunkline/trunkline/protocol"
	"github.com/trunkline/trunkline/protocol/batch"
	"github.com/trunkline/trunkline/protocol/wire"
)

// TestRemovedMessagesAreCounted, also those that the leader has never read.
func TestRemovedMessagesAreCounted(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newCluster(t, 1)
		for range 5 {
			c.publish(0, slices.Repeat([]batch.Record{text("", "")}, readAhead)...)
		}
		c.worker(0, nil)
		synctest.Wait()
		c.partitions[0].SetStart(4 * readAhead)
		tp := protocol.TopicPartition{Topic: topic}
		wait.Signal(c.m.queue(tp, "work").wake)
		synctest.Wait()
		o, _ := c.m.Status(tp, "work")
		require.EqualValues(t, 4*readAhead, o.Removed)
	})
}

// TestRetentionDuringDelivery removes part of a delivery before it is sent. The remaining messages must not lose their
// only attempt.
func TestRetentionDuringDelivery(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newCluster(t, 1)
		c.publish(0, text("", "old"))
		c.publish(0, text("", "young"))
		w := c.worker(2, &wire.Policy{MaxAttempts: 1})
		time.Sleep(time.Second)
		c.partitions[0].SetStart(1)
		c.m.queue(protocol.TopicPartition{Topic: topic}, "work").cache.clear() // as after more was read
		got := w.next(1)
		require.Equal(t, []string{"young"}, values(got))
		require.EqualValues(t, 1, got[0].attempt)
	})
}

// TestRetentionDuringPublish checks that no empty record replaces a removed message. The leader that may have sent the
// batch resends it unchanged, and the next leader drops it.
func TestRetentionDuringPublish(t *testing.T) {
	for elect, want := range map[bool][]string{false: {"a", "b"}, true: {"b"}} {
		synctest.Test(t, func(t *testing.T) {
			p := unreachablePublisher{&fakePublisher{topics: map[string]*consumetest.Partition{"further": consumetest.New()}}, new(atomic.Bool)}
			p.down.Store(true)
			c := newCluster(t, 1, func(cfg *Config) { cfg.Publisher = p })
			c.publish(0, text("", "a"))
			c.publish(0, text("", "b"))
			w := c.worker(2, nil)
			w.settle(wire.VerdictForward, wire.NoMillis, "further", w.next(2)...)
			synctest.Wait()
			c.partitions[0].SetStart(1)
			if elect {
				c.elect()
			}
			time.Sleep(5 * publishBackoff)
			p.down.Store(false)
			time.Sleep(5 * publishBackoff)
			var got []string
			for _, l := range p.records(t, "further") {
				got = append(got, l[""])
			}
			require.Equal(t, want, got)
			cur, _ := c.partitions[0].Cursor("work")
			require.EqualValues(t, 2, cur.Offset)
		})
	}
}

// unreachablePublisher is a Publisher whose batches do not arrive while it is down.
type unreachablePublisher struct {
	*fakePublisher
	down *atomic.Bool
}

func (c unreachablePublisher) Publish(ctx context.Context, to protocol.TopicPartition, b []byte) (protocol.Offset, error) {
	if c.down.Load() {
		return 0, errors.New("the partition has no leader")
	}
	return c.fakePublisher.Publish(ctx, to, b)
}
