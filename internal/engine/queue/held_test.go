package queue

import (
	"strconv"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/trunkline/trunkline/internal/engine/queueindex"
	"github.com/trunkline/trunkline/internal/engine/state"
	"github.com/trunkline/trunkline/protocol/attr"
	"github.com/trunkline/trunkline/protocol/batch"
	"github.com/trunkline/trunkline/protocol/wire"
)

// countingFiles counts the blocks that are read from an index.
type countingFiles struct {
	queueindex.MemFiles
	reads atomic.Int64
}

func (f *countingFiles) ReadAt(name string, p []byte, position int64) error {
	f.reads.Add(1)
	return f.MemFiles.ReadAt(name, p, position)
}

// TestBusyKeyBehindOldMessage checks that the search for a message's predecessors does not read all entries of its key.
func TestBusyKeyBehindOldMessage(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		const messages = 2 * maxScan
		files := new(countingFiles)
		c := newCluster(t, 1, failOnErrorLog(t), func(cfg *Config) { cfg.Files = func(Partition) queueindex.Files { return files } })
		c.publish(0, text("other", "bulk", attr.Priority, "31"))
		c.publishMany(messages, text("busy", "ordinary"))
		c.worker(0, &wire.Policy{Ordered: true})
		synctest.Wait()
		require.Less(t, files.reads.Load(), int64(2*messages))
	})
}

// TestDueMessagePrecedesBusyKey checks that a message which becomes due is found among those that were searched before.
func TestDueMessagePrecedesBusyKey(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newCluster(t, 1, failOnErrorLog(t))
		policy, due := &wire.Policy{Ordered: true}, after(time.Minute)
		c.publishMany(2*readAhead, text("", "bulk", attr.Priority, "31"))
		c.publish(0, text("k", "first", attr.DeliverAt, due, attr.Priority, "31"))
		c.publishMany(10, text("k", "urgent", attr.Priority, "0"))
		c.publish(0, text("k", "second", attr.DeliverAt, due, attr.Priority, "0"))
		c.worker(0, policy)
		time.Sleep(2 * time.Minute)
		w, got := c.worker(1, policy), []string{}
		for len(got) < 2 {
			j := w.next(1)
			if v := j[0].value; v == "first" || v == "second" {
				got = append(got, v)
			}
			w.settle(wire.VerdictAck, wire.NoMillis, "", j...)
		}
		require.Equal(t, []string{"first", "second"}, got)
	})
}

// TestHeldMessagesKeepInheritedPriority has two urgent messages far apart in the list of a parked key.
func TestHeldMessagesKeepInheritedPriority(t *testing.T) {
	for name, reload := range map[string]bool{"in memory": false, "after a reload": true} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) { testInheritedPriority(t, reload) })
		})
	}
}

func testInheritedPriority(t *testing.T, reload bool) {
	c := newCluster(t, 1, failOnErrorLog(t))
	policy := &wire.Policy{Ordered: true}
	w := c.worker(1, policy)
	c.publish(0, text("k", "ordinary"))
	w.leaving = true
	w.settle(wire.VerdictPark, 2000, "", w.next(1)...)
	c.publishMany(readAhead, text("", "other"))
	c.publish(0, text("k", "code", attr.Priority, "0"))
	c.publishMany(2*heldReadAhead, text("k", "ordinary"))
	c.publish(0, text("k", "last code", attr.Priority, "0"))
	if time.Sleep(time.Second); reload {
		c.m.Reload(firstPartition, "work")
	}
	time.Sleep(2 * time.Second)
	w = c.worker(1, policy)
	for n := 0; ; n++ {
		require.Less(t, n, readAhead/2)
		j := w.next(1)
		if j[0].value == "last code" {
			return
		}
		w.settle(wire.VerdictAck, wire.NoMillis, "", j...)
	}
}

// TestRetryDoesNotRewindList checks that a long list is not read from its beginning after each retry.
func TestRetryDoesNotRewindList(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newCluster(t, 1, failOnErrorLog(t))
		w := c.worker(1, &wire.Policy{Ordered: true})
		for n := range 3 * heldReadAhead {
			c.publish(0, text("k", strconv.Itoa(n)))
		}
		for n := range 3 * heldReadAhead {
			w.settle(wire.VerdictNack, 10, "", w.next(1)...)
			if n == heldReadAhead {
				var position state.HoldPosition
				c.inspect(func(q *queue) { position = q.resumed.positions[state.HoldKey{Key: "k", Class: orderedClass}] })
				require.NotZero(t, position)
			}
			j := w.next(1)
			require.Equal(t, strconv.Itoa(n), j[0].value)
			w.settle(wire.VerdictAck, wire.NoMillis, "", j...)
		}
	})
}

// TestBusyKeysPauseTheSearchOnlyBriefly also checks that the pause does not concern an urgent message.
func TestBusyKeysPauseTheSearchOnlyBriefly(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		const keys = pacingMessages / 2
		c := newCluster(t, 1, failOnErrorLog(t))
		busy := func(i int) batch.Record { return text(strconv.Itoa(i%keys), "busy") }
		c.publishEach(10*keys, busy)
		w := c.worker(2*keys, &wire.Policy{Ordered: true})
		for range 2 {
			w.settle(wire.VerdictAck, wire.NoMillis, "", w.next(keys)...)
		}
		w.next(keys)
		c.publishEach(maxBlocked, busy)
		c.publish(0, text("a", "ordinary"), text("b", "urgent", attr.Priority, "0"))
		require.Equal(t, []string{"urgent"}, values(w.next(1)))
		require.Equal(t, 8*keys+1, c.loaded())
		require.Equal(t, []string{"ordinary"}, values(w.next(1)))
	})
}
