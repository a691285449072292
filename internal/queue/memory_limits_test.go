package queue

import (
	"slices"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/trunkline/trunkline/protocol"
	"github.com/trunkline/trunkline/protocol/attr"
	"github.com/trunkline/trunkline/protocol/batch"
	"github.com/trunkline/trunkline/protocol/wire"
)

// TestWorkersThatLeftAreForgotten, also while no message comes.
func TestWorkersThatLeftAreForgotten(t *testing.T) {
	c := newCluster(t, 1)
	s := c.worker(1, &wire.Policy{Ordered: true}).s
	for range 20 {
		c.worker(1, nil).Close()
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	require.Len(t, s.hungry, 1)
}

// TestExpiredMessagesAreForgotten wherever they waited, though no worker ever looks there.
func TestExpiredMessagesAreForgotten(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newCluster(t, 1)
		c.publish(0, text("parked", "a"), text("held", "b"))
		w := c.worker(2, &wire.Policy{Ordered: true, LeaseMillis: 3_600_000})
		w.leaving = true
		w.say(wire.VerdictPark, wire.NoMillis, "parked", w.next(2)[0])
		const rounds, each = 20, 500
		for range rounds {
			for _, key := range []string{"parked", "held", ""} {
				c.publish(0, slices.Repeat([]batch.Record{text(key, "", attr.ExpiresAt, after(time.Second))}, each)...)
			}
			c.publish(0, slices.Repeat([]batch.Record{text("", "", attr.ExpiresAt, after(time.Second), attr.DeliverAt, after(time.Hour))}, each)...)
			time.Sleep(3 * time.Second)
		}
		synctest.Wait()
		q := c.m.queue(protocol.TopicPartition{Topic: topic}, "work")
		for _, kept := range []int{len(q.shelf.ready[attr.DefaultPriority]), len(q.shelf.pens["parked"].items), len(q.shelf.lines["held"].behind), len(q.clock)} {
			require.Less(t, kept, rounds*each/4)
		}
	})
}

// TestRetentionMakesRoom in a queue that knows as many parked messages as it can, and in which nothing else happens.
func TestRetentionMakesRoom(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newCluster(t, 1)
		c.publish(0, text("k", ""))
		w := c.worker(1, nil)
		w.say(wire.VerdictPark, wire.NoMillis, "k", w.next(1)...)
		for range 4 {
			c.publish(0, slices.Repeat([]batch.Record{text("k", "")}, maxItems/4)...)
		}
		c.publish(0, text("", "next"))
		w.none(time.Minute)
		o, _ := c.m.Status(protocol.TopicPartition{Topic: topic}, "work")
		require.Contains(t, o.Blocked, "look-ahead window")
		c.partitions[0].SetStart(maxItems + 1)
		time.Sleep(longest)
		require.Equal(t, []string{"next"}, values(w.next(1)))
	})
}

// TestRemovedMessagesAreCounted, also those that the leader has never read.
func TestRemovedMessagesAreCounted(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newCluster(t, 1)
		for range 5 {
			c.publish(0, slices.Repeat([]batch.Record{text("", "")}, window)...)
		}
		c.worker(0, nil)
		synctest.Wait()
		c.partitions[0].SetStart(4 * window)
		tp := protocol.TopicPartition{Topic: topic}
		signal(c.m.queue(tp, "work").wake)
		synctest.Wait()
		o, _ := c.m.Status(tp, "work")
		require.EqualValues(t, 4*window, o.Removed)
	})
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

// TestPagesAreBoundedAsUnpacked, and the one that was asked for is kept: more of its messages are handed out in a moment.
func TestPagesAreBoundedAsUnpacked(t *testing.T) {
	c := newCluster(t, 1)
	for range 8 {
		c.publishAs(batch.Zstd, 0, text("", string(make([]byte, keptBytes))))
	}
	r := pages{p: c.partitions[0]}
	for _, o := range []protocol.Offset{3, 7, 0} {
		p, err := r.at(o)
		require.NoError(t, err)
		require.Equal(t, o, p.header.BaseOffset)
		require.Len(t, r.kept, 1)
		require.True(t, r.kept[0] == p)
	}
}

// TestRetentionPassesAParcel on its way to a worker: the messages that are left were not tried, and must not lose their only attempt.
func TestRetentionPassesAParcel(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newCluster(t, 1)
		c.publish(0, text("", "old"))
		c.publish(0, text("", "young"))
		w := c.worker(2, &wire.Policy{MaxAttempts: 1})
		time.Sleep(time.Second)
		c.partitions[0].SetStart(1)
		c.m.queue(protocol.TopicPartition{Topic: topic}, "work").pages.forget() // as after more was read
		got := w.next(1)
		require.Equal(t, []string{"young"}, values(got))
		require.EqualValues(t, 1, got[0].attempt)
	})
}

// TestAParcelThatCannotBeRead costs no attempt either, and is not tried again at once.
func TestAParcelThatCannotBeRead(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var p failingReads
		c := newCluster(t, 1, func(cfg *Config) {
			cfg.Partition = func(protocol.TopicPartition) (Partition, bool) { return &p, p.Partition != nil }
			cfg.ResolveOffset = func(Partition, wire.From) (protocol.Offset, error) { return 0, nil }
		})
		p.Partition = c.partitions[0]
		c.publish(0, text("", "a"))
		w := c.worker(1, &wire.Policy{MaxAttempts: 1})
		time.Sleep(time.Second)
		p.fail.Store(true)
		c.m.queue(protocol.TopicPartition{Topic: topic}, "work").pages.forget()
		w.none(time.Second)
		p.fail.Store(false)
		w.none(time.Second)
		time.Sleep(defaultLease)
		require.EqualValues(t, 1, w.next(1)[0].attempt)
	})
}

// failingReads is a partition whose log cannot be read for a while, as while it is repaired.
type failingReads struct {
	Partition
	fail atomic.Bool
}

func (p *failingReads) Read(from protocol.Offset, maxBytes int, dst []byte) ([]byte, error) {
	if p.fail.Load() {
		return dst, protocol.Errorf(protocol.CodeUnavailable, "the log cannot be read")
	}
	return p.Partition.Read(from, maxBytes, dst)
}
