package queue

import (
	"context"
	"fmt"
	"math/rand/v2"
	"slices"
	"strconv"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/trunkline/trunkline/internal/engine/consume/consumetest"
	"github.com/trunkline/trunkline/internal/engine/queueindex"
	"github.com/trunkline/trunkline/internal/testsize"
	"github.com/trunkline/trunkline/protocol"
	"github.com/trunkline/trunkline/protocol/attr"
	"github.com/trunkline/trunkline/protocol/batch"
	"github.com/trunkline/trunkline/protocol/wire"
)

var firstPartition = protocol.TopicPartition{Topic: topic}

// publishMany publishes n copies of a record in batches of 500.
func (c *cluster) publishMany(n int, r batch.Record) {
	for ; n > 0; n -= 500 {
		c.publish(0, slices.Repeat([]batch.Record{r}, min(n, 500))...)
	}
}

// inspect runs f in the event loop of the first partition's queue once that is idle. f must not fail the test.
func (c *cluster) inspect(f func(*queue)) {
	synctest.Wait()
	q, done := c.m.queue(firstPartition, "work"), make(chan struct{})
	require.True(c.t, q.submit(func() {
		defer close(done)
		f(q)
	}))
	<-done
}

// loaded returns how many messages the leader has in memory once it is idle.
func (c *cluster) loaded() (n int) {
	c.inspect(func(q *queue) { n = len(q.items) })
	return n
}

// TestWaitingMessagesHideNoReadyOne puts more messages before a ready one than a queue keeps in memory.
func TestWaitingMessagesHideNoReadyOne(t *testing.T) {
	const waiting = 3 * maxBlocked
	for name, tc := range map[string]struct {
		ordered bool
		verdict wire.Verdict
		headers func() []string
	}{
		"scheduled":        {headers: func() []string { return []string{attr.DeliverAt, after(time.Hour)} }},
		"parked":           {verdict: wire.VerdictPark},
		"parked in order":  {verdict: wire.VerdictPark, ordered: true},
		"behind a retry":   {verdict: wire.VerdictNack, ordered: true},
		"behind the lease": {verdict: wire.VerdictExtend, ordered: true},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				c := newCluster(t, 1, failOnErrorLog(t))
				policy := &wire.Policy{Ordered: tc.ordered, LeaseMillis: 3_600_000}
				w := c.worker(2, policy)
				r := text("busy", "waiting")
				if tc.headers != nil {
					r = text("busy", "waiting", tc.headers()...)
				} else {
					c.publish(0, text("busy", "first"))
					w.settle(tc.verdict, 3_600_000, "", w.next(1)...)
				}
				c.publishMany(waiting, r)
				for _, value := range []string{"ready", "ready for the next leader"} {
					c.publish(0, text("other", value))
					got := w.next(1)
					require.Equal(t, []string{value}, values(got))
					w.settle(wire.VerdictAck, wire.NoMillis, "", got...)
					require.LessOrEqual(t, c.loaded(), maxBlocked+readAhead)
					c.elect()
					w = c.worker(1, policy)
				}
			})
		})
	}
}

// TestUrgentMessageOvertakesBacklog includes an urgent message that waits for an ordinary one of its key.
func TestUrgentMessageOvertakesBacklog(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newCluster(t, 1, failOnErrorLog(t))
		policy := &wire.Policy{Ordered: true}
		c.worker(0, policy)
		c.publishMany(10*readAhead, text("", "ordinary"))
		c.publish(0, text("k", "before the code"))
		c.publishMany(10*readAhead, text("", "ordinary"))
		c.publish(0, text("k", "code", attr.Priority, "0"))
		require.Less(t, c.loaded(), 2*readAhead)
		w := c.worker(1, policy)
		for _, value := range []string{"before the code", "code", "ordinary"} {
			got := w.next(1)
			require.Equal(t, []string{value}, values(got))
			w.settle(wire.VerdictAck, wire.NoMillis, "", got...)
		}
	})
}

// receiptCluster returns a cluster that publishes to the topics "dead" and "receipts".
func receiptCluster(t *testing.T) (*cluster, *fakePublisher) {
	p := &fakePublisher{topics: map[string]*consumetest.Partition{"dead": consumetest.New(), "receipts": consumetest.New()}}
	return newCluster(t, 1, failOnErrorLog(t), func(cfg *Config) { cfg.Publisher = p }), p
}

func TestExpiryBehindBacklogHasReceiptOnTime(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c, p := receiptCluster(t)
		c.worker(0, nil)
		c.publishMany(10*readAhead, text("", "ordinary"))
		c.publish(0, text("", "code", attr.ExpiresAt, after(time.Minute), attr.ReceiptTo, "receipts"))
		time.Sleep(time.Minute - time.Second)
		require.Empty(t, p.records(t, "receipts"))
		time.Sleep(2 * time.Second)
		require.Len(t, p.records(t, "receipts"), 1)
	})
}

// TestRetentionWaitsForOutputs checks that ready, scheduled and leased messages all end before they are removed.
func TestRetentionWaitsForOutputs(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c, p := receiptCluster(t)
		c.publish(0, text("", "leased", attr.ReceiptTo, "receipts"))
		w := c.worker(1, &wire.Policy{DeadLetterTo: "dead", LeaseMillis: 60_000})
		w.leaving = true
		leased := w.next(1)
		c.publishMany(2*readAhead, text("", "ready", attr.ReceiptTo, "receipts"))
		c.publish(0, text("", "scheduled", attr.ReceiptTo, "receipts", attr.DeliverAt, after(time.Hour)))
		c.publish(0, text("", "stays", attr.ReceiptTo, "receipts"))
		const below = 2*readAhead + 2
		release := func() protocol.Offset {
			c.m.Release(firstPartition, below, 0)
			time.Sleep(5 * time.Second)
			return c.m.Release(firstPartition, below, 0)
		}
		require.Zero(t, release(), "a worker holds the first message")
		w.settle(wire.VerdictAck, wire.NoMillis, "", leased...)
		require.EqualValues(t, below, release())
		require.Len(t, p.records(t, "receipts"), below)
		require.Len(t, p.records(t, "dead"), below-1)
		require.Equal(t, []string{"stays"}, values(c.worker(1, nil).next(1)))
	})
}

// TestRetentionWaitsWhileOutputsFlow publishes receipts so slowly that they take longer than RemovalGrace.
func TestRetentionWaitsWhileOutputsFlow(t *testing.T) {
	if testing.Short() {
		t.Skip("it fills the outbox eight times")
	}
	synctest.Test(t, func(t *testing.T) {
		p := slowPublisher{&fakePublisher{topics: map[string]*consumetest.Partition{"receipts": consumetest.New()}}}
		c := newCluster(t, 1, func(cfg *Config) { cfg.Publisher = p })
		c.worker(0, nil)
		const below = 8 * maxPendingOutputs
		c.publishMany(below, text("", "", attr.ReceiptTo, "receipts"))
		begun := time.Now()
		for c.m.Release(firstPartition, below, 0) == 0 {
			require.Less(t, time.Since(begun), 10*RemovalGrace)
			time.Sleep(time.Second)
		}
		require.Greater(t, time.Since(begun), RemovalGrace)
		cursor, _ := c.partitions[0].Cursor("work")
		require.EqualValues(t, below, cursor.Offset)
	})
}

// slowPublisher takes RemovalGrace for five times maxPendingOutputs records.
type slowPublisher struct{ *fakePublisher }

func (p slowPublisher) Publish(ctx context.Context, to protocol.TopicPartition, b []byte) (protocol.Offset, error) {
	h, err := batch.ParseHeader(b)
	if err != nil {
		return 0, err
	}
	time.Sleep(RemovalGrace / (5 * maxPendingOutputs) * time.Duration(h.Count))
	return p.fakePublisher.Publish(ctx, to, b)
}

// countingReplica is another broker's view of a partition. It counts what is read from the log.
type countingReplica struct {
	*consumetest.Partition
	leads atomic.Bool
	bytes atomic.Int64
}

func (r *countingReplica) Leading() (protocol.Epoch, <-chan struct{}, bool) {
	epoch, lost, ok := r.Partition.Leading()
	return epoch, lost, ok && r.leads.Load()
}

func (r *countingReplica) Read(from protocol.Offset, most int, dst []byte) ([]byte, error) {
	b, err := r.Partition.Read(from, most, dst)
	r.bytes.Add(int64(len(b) - len(dst)))
	return b, err
}

// TestNewLeaderReadsNoHistory compares what a follower reads when it takes over, with ten times the finished and
// scheduled messages.
func TestNewLeaderReadsNoHistory(t *testing.T) {
	var read []int64
	for _, rounds := range testsize.Pick([]int{4, 40}, []int{1, 10}) {
		synctest.Test(t, func(t *testing.T) {
			c := newCluster(t, 1, failOnErrorLog(t))
			w := c.worker(500, nil)
			replica, cfg := &countingReplica{Partition: c.partitions[0]}, c.cfg
			cfg.Partition = func(protocol.TopicPartition) (Partition, bool) { return replica, true }
			follower := New(cfg)
			defer follower.Close()
			follower.Follow(firstPartition)
			payload := string(make([]byte, 500))
			for range rounds {
				c.publishMany(500, text("", payload, attr.DeliverAt, after(time.Hour)))
				c.publishMany(500, text("", payload))
				w.settle(wire.VerdictAck, wire.NoMillis, "", w.next(500)...)
			}
			w.Close()
			time.Sleep(4 * followInterval)
			c.m.Close()
			c.partitions[0].Lose()
			c.partitions[0].Lead()
			replica.bytes.Store(0)
			replica.leads.Store(true)
			c.m = follower
			follower.BecameLeader(firstPartition)
			c.publish(0, text("", "ready"))
			require.Equal(t, []string{"ready"}, values(c.worker(1, nil).next(1)))
			read = append(read, replica.bytes.Load())
		})
	}
	require.Equal(t, read[0], read[1])
	require.Less(t, read[1], int64(1000))
}

// backlogModel is what a test knows about its messages, by offset.
type backlogModel struct {
	t         *testing.T
	c         *cluster
	random    *rand.Rand
	ordered   bool
	keys      []string
	due       []int64 // Unix ms; 0 for a message that was never scheduled, which keeps the order of its key
	ended     []bool
	remaining int
	first     map[string][]int // of each key, the offsets that were never scheduled and may not have ended
}

func (m *backlogModel) publish(n int) {
	var all []batch.Record
	for range n {
		key := "k" + strconv.Itoa(m.random.IntN(1+m.random.IntN(40)))
		headers, due := []string{attr.Priority, strconv.Itoa(8 * m.random.IntN(4))}, int64(0)
		if m.random.IntN(5) == 0 {
			due = time.Now().UnixMilli() + m.random.Int64N(20_000)
			headers = append(headers, attr.DeliverAt, fmt.Sprint(due))
		} else {
			m.first[key] = append(m.first[key], len(m.keys))
		}
		all = append(all, text(key, strconv.Itoa(len(m.keys)), headers...))
		m.keys, m.due, m.ended = append(m.keys, key), append(m.due, due), append(m.ended, false)
	}
	m.remaining += n
	m.c.publish(0, all...)
}

func (m *backlogModel) end(o int) {
	if !m.ended[o] {
		m.ended[o] = true
		m.remaining--
	}
}

// change cancels or reschedules some messages.
func (m *backlogModel) change(action wire.MessageAction) {
	r := &wire.ManageMessages{Topic: topic, Action: action, DeliverAt: uint64(time.Now().UnixMilli() + m.random.Int64N(5000))}
	for range 20 {
		r.Offsets = append(r.Offsets, protocol.Offset(m.random.IntN(len(m.keys))))
	}
	r.Offsets = slices.Compact(slices.Sorted(slices.Values(r.Offsets)))
	all, err := m.c.m.Messages(m.t.Context(), r, nil)
	require.NoError(m.t, err)
	for _, s := range all.Statuses {
		switch {
		case s.Code != 0:
			require.True(m.t, s.State == wire.MessageLeased || m.ended[s.Offset], "%+v", s)
		case action == wire.ActionCancel:
			m.end(int(s.Offset))
		default:
			m.due[s.Offset] = int64(r.DeliverAt)
		}
	}
}

// check verifies that a message may be delivered now.
func (m *backlogModel) check(j job) {
	o := int(j.offset)
	require.Equal(m.t, strconv.Itoa(o), j.value)
	require.False(m.t, m.ended[o], "message %d has ended", o)
	require.LessOrEqual(m.t, m.due[o], time.Now().UnixMilli(), "message %d is early", o)
	if key := m.keys[o]; m.ordered && m.due[o] == 0 {
		m.first[key] = slices.DeleteFunc(m.first[key], func(o int) bool { return m.ended[o] || m.due[o] != 0 })
		require.Equal(m.t, m.first[key][0], o, "the order of key %s", key)
	}
}

// work settles what the worker receives within a moment.
func (m *backlogModel) work(w *worker, faults bool) {
	_ = w.read(100*time.Millisecond, func() bool { return len(w.got) > 0 }) // there may be nothing to receive
	got := w.got
	w.got = nil
	var done []job
	for _, j := range got {
		m.check(j)
		switch n := m.random.IntN(40); {
		case faults && n == 0:
			w.settle(wire.VerdictPark, m.random.Uint64N(5000), "", j)
		case faults && n == 1:
			w.settle(wire.VerdictNack, m.random.Uint64N(3000), "", j)
		default:
			done = append(done, j)
		}
	}
	for _, j := range done {
		m.end(int(j.offset))
	}
	if len(done) > 0 {
		w.settle(wire.VerdictAck, wire.NoMillis, "", done...)
	}
	require.Empty(m.t, w.stale)
}

// TestBacklogAgainstModel mixes schedules, priorities, parking, retries, cancellations, reloads, restarts and failovers
// on a backlog that exceeds the read-ahead. Every message must end once, none may be early, and keys must keep their
// order. Some seeds change the policy.
func TestBacklogAgainstModel(t *testing.T) {
	for seed := range testsize.Seeds(24, 1) {
		t.Run(fmt.Sprint("seed ", seed), func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) { runBacklogModel(t, seed) })
		})
	}
}

func runBacklogModel(t *testing.T, seed uint64) {
	files, changesPolicy := new(queueindex.MemFiles), seed%4 == 3
	c := newCluster(t, 1, failOnErrorLog(t), func(cfg *Config) {
		cfg.Files = func(Partition) queueindex.Files { return files }
	})
	m := &backlogModel{t: t, c: c, random: rand.New(rand.NewPCG(seed, 1)), ordered: seed%2 == 0, first: map[string][]int{}}
	policy := &wire.Policy{Ordered: m.ordered, LeaseMillis: 2000}
	w := c.worker(20, policy)
	for range 12 {
		m.publish(500)
	}
	for round := range 500 {
		switch n := m.random.IntN(50); {
		case n == 0:
			if c.m.Close(); m.random.IntN(2) == 0 {
				require.NoError(t, queueindex.Prune(files, func(string) bool { return false }))
			}
			c.elect()
			w = c.worker(20, policy)
		case n <= 2:
			m.publish(1 + m.random.IntN(100))
		case n <= 4:
			m.change(wire.ActionCancel)
		case n <= 6:
			m.change(wire.ActionReschedule)
		case n == 7:
			if policy = new(*policy); changesPolicy {
				policy.Ordered = !policy.Ordered
			}
			c.worker(0, policy).Close()
			c.m.Reload(firstPartition, "work")
			time.Sleep(2 * reloadBackoff)
		}
		m.work(w, true)
		if round%25 == 0 {
			c.checkScheduled()
		}
	}
	for deadline := time.Now().Add(5 * time.Minute); m.remaining > 0; m.work(w, false) {
		require.True(t, time.Now().Before(deadline), "message %d and %d others never came", slices.Index(m.ended, false), m.remaining-1)
	}
	time.Sleep(time.Second)
	cursor, _ := c.partitions[0].Cursor("work")
	require.EqualValues(t, len(m.keys), cursor.Offset)
	require.Zero(t, c.loaded())
	require.Zero(t, c.checkScheduled())
	require.Zero(t, c.cfg.Budgets.JobRecords.Usage().Used+c.cfg.Budgets.OpenJobs.Usage().Used)
}
