package queue

import (
	"context"
	"encoding/binary"
	"errors"
	"fmt"
	"io"
	"slices"
	"testing"
	"testing/synctest"
	"time"

	"github.com/prometheus/client_golang/prometheus/testutil"
	"github.com/stretchr/testify/require"

	"github.com/trunkline/trunkline/internal/feed"
	"github.com/trunkline/trunkline/internal/feed/feedtest"
	"github.com/trunkline/trunkline/internal/framesink"
	"github.com/trunkline/trunkline/internal/state"
	"github.com/trunkline/trunkline/protocol"
	"github.com/trunkline/trunkline/protocol/attr"
	"github.com/trunkline/trunkline/protocol/batch"
	"github.com/trunkline/trunkline/protocol/frame"
	"github.com/trunkline/trunkline/protocol/wire"
)

const topic = 7

// cluster is a topic of some partitions, all led here.
type cluster struct {
	t          *testing.T
	cfg        Config
	m          *Manager // of the broker that leads
	partitions []*feedtest.Partition
	sequence   [9]protocol.Sequence // of each partition
	instance   uint64               // of the newest worker
}

func newCluster(t *testing.T, partitions int, change ...func(*Config)) *cluster {
	c := &cluster{t: t}
	for range partitions {
		c.partitions = append(c.partitions, feedtest.New())
	}
	cfg := Config{
		Partitions: func(protocol.TopicID) int { return len(c.partitions) },
		Partition:  func(tp protocol.TopicPartition) (Partition, bool) { return c.partitions[tp.Partition], true },
		TopicName:  func(protocol.TopicID) string { return "jobs" },
		ResolveOffset: func(p Partition, from wire.From) (protocol.Offset, error) {
			return feed.ResolveOffset(p.(feed.Partition), from)
		},
	}
	for _, f := range change {
		f(&cfg)
	}
	c.cfg = cfg
	c.elect()
	return c
}

// elect has a broker lead all partitions that did not before.
func (c *cluster) elect() {
	if c.m != nil {
		for _, p := range c.partitions {
			p.Lose()
			p.Lead()
		}
	}
	c.m = New(c.cfg)
	c.t.Cleanup(c.m.Close)
	for p := range c.partitions {
		c.m.BecameLeader(protocol.TopicPartition{Topic: topic, Partition: protocol.Partition(p)})
	}
}

// publish appends a record each to a partition.
func (c *cluster) publish(partition int, records ...batch.Record) {
	c.publishAs(batch.None, partition, records...)
}

func (c *cluster) publishAs(compression batch.Compression, partition int, records ...batch.Record) {
	b := batch.NewBuilder(compression)
	for _, r := range records {
		require.NoError(c.t, b.Add(r))
	}
	raw, err := b.Build(nil, 1, 0, c.sequence[partition])
	require.NoError(c.t, err)
	_, _, err = c.partitions[partition].Put(raw)
	require.NoError(c.t, err)
	c.sequence[partition] += protocol.Sequence(len(records))
}

func text(key, value string, headers ...string) batch.Record {
	r := batch.Record{Value: []byte(value), Timestamp: 1}
	if key != "" {
		r.Key = []byte(key)
	}
	for i := 0; i < len(headers); i += 2 {
		r.Headers = append(r.Headers, batch.HeaderField{Key: headers[i], Value: []byte(headers[i+1])})
	}
	return r
}

// worker is the client's end of a work stream.
type worker struct {
	t *testing.T
	*Worker
	instance uint64
	got      []job
	settled  int
	leaving  bool
	stale    []wire.StaleJobs
}

type job struct {
	partition protocol.Partition
	offset    protocol.Offset
	lease     protocol.Lease
	attempt   uint32
	value     string
	confirm   bool
}

func (c *cluster) worker(want int, policy *wire.Policy) *worker {
	c.instance += 1 << 33
	return c.join(want, policy, c.instance)
}

// join opens a stream of a worker to the broker that leads.
func (c *cluster) join(want int, policy *wire.Policy, instance uint64) *worker {
	w, _, err := c.m.Open(c.t.Context(), &wire.WorkOpen{
		Topic: topic, Subscription: "work", Worker: "w", Want: uint32(want), Policy: policy, Instance: instance,
	})
	require.NoError(c.t, err)
	c.t.Cleanup(w.Close)
	return &worker{t: c.t, Worker: w, instance: instance}
}

// read takes in what comes until done, or until nothing came for a while.
func (w *worker) read(patience time.Duration, done func() bool) error {
	for !done() {
		ctx, cancel := context.WithTimeout(w.t.Context(), patience)
		err := w.Wait(ctx)
		cancel()
		if err != nil {
			return err
		}
		b, err := fill(w.Worker)
		w.take(b)
		if err != nil {
			return err
		}
	}
	return nil
}

// fill returns the output of one Fill as native frames.
func fill(w *Worker) ([]byte, error) {
	var sink framesink.Sink
	err := w.Fill(&sink)
	return sink.Frames, err
}

func (w *worker) take(b []byte) {
	for len(b) > 0 {
		n := binary.BigEndian.Uint32(b)
		body := b[frame.HeaderSize : frame.HeaderSize+int(n)]
		switch protocol.Kind(b[4]) {
		case protocol.KindJobs:
			var m wire.Jobs
			require.NoError(w.t, m.Decode(body))
			it, err := batch.Records(m.Batch, batch.ReadOptions{})
			require.NoError(w.t, err)
			for i, o := range m.Offsets {
				r, ok := it.Next()
				require.True(w.t, ok)
				w.got = append(w.got, job{m.Partition, o, m.Lease, m.Attempts[i], string(r.Value), m.Confirm})
			}
		case protocol.KindSettled:
			var m wire.Settled
			require.NoError(w.t, m.Decode(body))
			w.settled += int(m.Frames)
			w.stale = append(w.stale, m.Stale...)
		default:
			w.t.Fatalf("a frame of kind %d", b[4])
		}
		b = b[frame.HeaderSize+int(n):]
	}
}

// next returns the next n messages.
func (w *worker) next(n int) []job {
	w.t.Helper()
	require.NoError(w.t, w.read(3*time.Second, func() bool { return len(w.got) >= n }), "%d of %d came", len(w.got), n)
	all := w.got[:n:n]
	w.got = w.got[n:]
	return all
}

// none checks that nothing comes for a while.
func (w *worker) none(d time.Duration) {
	w.t.Helper()
	err := w.read(d, func() bool { return len(w.got) > 0 })
	require.ErrorIs(w.t, err, context.DeadlineExceeded, "%v came", w.got)
}

// say settles messages and waits until that is committed.
func (w *worker) say(v wire.Verdict, millis uint64, text string, jobs ...job) {
	w.t.Helper()
	m := wire.Settle{}
	for _, j := range jobs {
		m.Items = append(m.Items, wire.Settlement{
			Partition: j.partition, From: j.offset, Count: 1, Lease: j.lease, Verdict: v, Millis: millis, Text: text,
		})
	}
	if v != wire.VerdictExtend && !w.leaving {
		m.Want = uint32(len(jobs))
	}
	want := w.settled + 1
	require.NoError(w.t, w.Settle(w.t.Context(), &m))
	require.NoError(w.t, w.read(3*time.Second, func() bool { return w.settled == want }))
}

func values(jobs []job) (all []string) {
	for _, j := range jobs {
		all = append(all, j.value)
	}
	return all
}

// TestWhatWasGrantedAheadIsCounted: the worker waits before each message comes.
func TestWhatWasGrantedAheadIsCounted(t *testing.T) {
	c, q, w := byHand(t)
	require.True(t, q.serve())
	c.publish(0, text("", "a"))
	require.True(t, q.serve())
	require.Len(t, w.out, 1)
	require.EqualValues(t, 1, testutil.ToFloat64(c.m.metrics.handed))
}

func TestMessagesGoToOneWorkerEach(t *testing.T) {
	c := newCluster(t, 3)
	for i := range 90 {
		c.publish(i%3, text("", fmt.Sprint(i)))
	}
	a, b := c.worker(10, nil), c.worker(10, nil)
	seen := map[string]int{}
	for len(seen) < 90 {
		for _, w := range []*worker{a, b} {
			jobs := w.next(1)
			w.say(wire.VerdictAck, wire.NoMillis, "", jobs...)
			for _, j := range jobs {
				require.EqualValues(t, 1, j.attempt)
				seen[j.value]++
			}
		}
	}
	for v, n := range seen {
		require.Equal(t, 1, n, v)
	}
	require.Empty(t, append(a.stale, b.stale...))
	for _, p := range c.partitions {
		cur, _ := p.Cursor("work")
		require.EqualValues(t, 30, cur.Offset)
	}
}

func TestAttempts(t *testing.T) { synctest.Test(t, testAttempts) }

func testAttempts(t *testing.T) {
	c := newCluster(t, 1)
	w := c.worker(1, &wire.Policy{MaxAttempts: 3, MinDelayMillis: 300, MaxDelayMillis: 300})
	c.publish(0, text("", "a"), text("", "b"))
	for attempt := range uint32(3) {
		j := w.next(1)
		require.Equal(t, "a", j[0].value)
		require.Equal(t, attempt+1, j[0].attempt)
		w.say(wire.VerdictNack, wire.NoMillis, "", j...)
		if attempt < 2 { // another one takes its place meanwhile
			other := w.next(1)
			require.Equal(t, "b", other[0].value)
			w.say(wire.VerdictReturn, wire.NoMillis, "", other...)
			// b is ready at once, a after its delay
			again := w.next(1)
			require.Equal(t, "b", again[0].value)
			require.EqualValues(t, 1, again[0].attempt, "an attempt that was not begun does not count")
			time.Sleep(310 * time.Millisecond)
			w.say(wire.VerdictReturn, wire.NoMillis, "", again...)
		}
	}
	j := w.next(1)
	require.Equal(t, "b", j[0].value)
	w.say(wire.VerdictAck, wire.NoMillis, "", j...)
	w.none(50 * time.Millisecond)
	cur, _ := c.partitions[0].Cursor("work")
	require.EqualValues(t, 2, cur.Offset)
}

func TestLeaseEnds(t *testing.T) { synctest.Test(t, testLeaseEnds) }

func testLeaseEnds(t *testing.T) {
	c := newCluster(t, 1)
	p := &wire.Policy{LeaseMillis: 150, MaxAttempts: 2}
	c.publish(0, text("", "a"), text("", "b"), text("", "c"))
	lost := c.worker(3, p)
	jobs := lost.next(3)
	lost.leaving = true // or its late verdict would ask for the second suspect
	lost.say(wire.VerdictExtend, 10_000, "", jobs[2])
	w := c.worker(3, p)
	first := w.next(1)
	require.Equal(t, "a", first[0].value)
	require.EqualValues(t, 2, first[0].attempt)
	w.none(50 * time.Millisecond) // a worker gets one suspect at a time
	lost.say(wire.VerdictAck, wire.NoMillis, "", jobs[0])
	require.Len(t, lost.stale, 1)
	require.Equal(t, protocol.CodeStaleActivation, lost.stale[0].Code)
	w.say(wire.VerdictAck, wire.NoMillis, "", first...)
	second := w.next(1)
	require.Equal(t, "b", second[0].value)
	w.say(wire.VerdictAck, wire.NoMillis, "", second...)
	lost.say(wire.VerdictAck, wire.NoMillis, "", jobs[2])
	require.Len(t, lost.stale, 1)
	cur, _ := c.partitions[0].Cursor("work")
	require.EqualValues(t, 3, cur.Offset)
}

func TestOrderByKey(t *testing.T) { synctest.Test(t, testOrderByKey) }

func testOrderByKey(t *testing.T) {
	c := newCluster(t, 1)
	w := c.worker(10, &wire.Policy{Ordered: true, MinDelayMillis: 50})
	c.publish(0, text("x", "x1"), text("x", "x2"), text("y", "y1"), text("x", "x3"), text("y", "y2"), text("", "free"))
	jobs := w.next(3)
	require.Equal(t, []string{"x1", "y1", "free"}, values(jobs))
	w.say(wire.VerdictNack, 80, "", jobs[0])
	w.say(wire.VerdictAck, wire.NoMillis, "", jobs[1])
	next := w.next(1)
	require.Equal(t, []string{"y2"}, values(next), "a slow key holds up no other")
	again := w.next(1)
	require.Equal(t, []string{"x1"}, values(again), "and keeps its order")
	w.say(wire.VerdictAck, wire.NoMillis, "", again...)
	require.Equal(t, []string{"x2"}, values(w.next(1)))
}

// TestOrderByKeyUnderTheNextLeader: a message published for later, whose time has come, still waits for the one of its key that somebody has.
func TestOrderByKeyUnderTheNextLeader(t *testing.T) {
	synctest.Test(t, testOrderByKeyUnderTheNextLeader)
}

func testOrderByKeyUnderTheNextLeader(t *testing.T) {
	c := newCluster(t, 1)
	c.publish(0, text("x", "x2", attr.DeliverAt, fmt.Sprint(time.Now().Add(time.Second).UnixMilli())), text("x", "x1"), text("x", "x3"))
	jobs := c.worker(10, &wire.Policy{Ordered: true}).next(1)
	require.Equal(t, []string{"x1"}, values(jobs))
	time.Sleep(2 * time.Second)
	c.elect()
	w := c.worker(10, nil)
	w.none(time.Second)
	w.say(wire.VerdictAck, wire.NoMillis, "", jobs...)
	for _, value := range []string{"x2", "x3"} {
		next := w.next(1)
		require.Equal(t, []string{value}, values(next))
		w.none(time.Second)
		w.say(wire.VerdictAck, wire.NoMillis, "", next...)
	}
}

func TestPriority(t *testing.T) {
	c := newCluster(t, 1)
	for i := range 40 {
		c.publish(0, text("", fmt.Sprintf("low%d", i), attr.Priority, "20"))
	}
	for i := range 40 {
		c.publish(0, text("", fmt.Sprintf("high%d", i), attr.Priority, "3"))
	}
	w := c.worker(1, nil)
	low := 0
	for i := range 40 {
		j := w.next(1)
		if j[0].value[:3] == "low" {
			require.Equal(t, fmt.Sprintf("low%d", low), j[0].value)
			low++
			require.Equal(t, oldestEvery-1, i%oldestEvery)
		}
		w.say(wire.VerdictAck, wire.NoMillis, "", j...)
	}
	require.Equal(t, 2, low, "the oldest gets its turn now and then")
}

// TestPriorityBehindABacklog: an urgent message passes any number of others, which take no memory as long as there is none.
func TestPriorityBehindABacklog(t *testing.T) {
	c, q, w := byHand(t)
	for range 100 {
		c.publish(0, slices.Repeat([]batch.Record{text("", "bulk")}, 500)...)
	}
	for range 5 {
		require.True(t, q.serve())
	}
	require.Less(t, len(q.items), 3*window)
	require.NotEmpty(t, w.out)

	c.publish(0, text("", "urgent", attr.Priority, "0"))
	for range 5 {
		q.scan()
	}
	require.True(t, q.atEnd)
	q.shelf.handed = 0 // it is not the turn of the oldest
	require.EqualValues(t, 50_000, q.shelf.next().offset)
}

func TestDelayAndValidity(t *testing.T) { synctest.Test(t, testDelayAndValidity) }

func testDelayAndValidity(t *testing.T) {
	c := newCluster(t, 1)
	now := time.Now().UnixMilli()
	at := func(ms int64) string { return fmt.Sprint(now + ms) }
	c.publish(0, text("", "later", attr.DeliverAt, at(300)), text("", "over", attr.ExpiresAt, at(-1)), text("", "now"),
		text("", "soon over", attr.ExpiresAt, at(100)))
	time.Sleep(120 * time.Millisecond)
	w := c.worker(10, nil)
	j := w.next(1)
	require.Equal(t, "now", j[0].value)
	w.say(wire.VerdictAck, wire.NoMillis, "", j...)
	j = w.next(1)
	require.Equal(t, "later", j[0].value)
	require.GreaterOrEqual(t, time.Now().UnixMilli(), now+300)
	w.say(wire.VerdictAck, wire.NoMillis, "", j...)
	cur, _ := c.partitions[0].Cursor("work")
	require.EqualValues(t, 4, cur.Offset)
}

func TestPark(t *testing.T) { synctest.Test(t, testPark) }

func testPark(t *testing.T) {
	c := newCluster(t, 1)
	w := c.worker(10, nil)
	c.publish(0, text("phone", "1"), text("phone", "2"), text("other", "3"))
	jobs := w.next(3)
	w.say(wire.VerdictPark, wire.NoMillis, "phone", jobs[0])
	w.say(wire.VerdictPark, wire.NoMillis, "phone", jobs[1])
	w.say(wire.VerdictAck, wire.NoMillis, "", jobs[2])
	c.publish(0, text("phone", "4"))
	w.none(50 * time.Millisecond)
	woken, err := c.m.Wake(t.Context(), &wire.WakeKeys{Topic: topic, Subscription: "work", Keys: []string{"phone", "nobody"}})
	require.NoError(t, err)
	require.EqualValues(t, 1, woken.Woken)
	jobs = w.next(3)
	require.Equal(t, []string{"1", "2", "4"}, values(jobs))
	require.EqualValues(t, 1, jobs[0].attempt, "the phone was off: that is no attempt")

	// The phone comes back while a worker is finding out that it is off.
	_, err = c.m.Wake(t.Context(), &wire.WakeKeys{Topic: topic, Subscription: "work", Keys: []string{"phone"}})
	require.NoError(t, err)
	w.say(wire.VerdictPark, wire.NoMillis, "phone", jobs[0])
	again := w.next(1)
	require.Equal(t, []string{"1"}, values(again))

	// So it does, and the leader changes before it hears that the phone is off.
	_, err = c.m.Wake(t.Context(), &wire.WakeKeys{Topic: topic, Subscription: "work", Keys: []string{"phone"}})
	require.NoError(t, err)
	c.partitions[0].Lose()
	c.partitions[0].Lead()
	c.m.BecameLeader(protocol.TopicPartition{Topic: topic})
	w.say(wire.VerdictPark, wire.NoMillis, "phone", again[0])
	require.Equal(t, []string{"1"}, values(w.next(1)))
}

func TestNextLeaderKnowsAll(t *testing.T) { synctest.Test(t, testNextLeaderKnowsAll) }

func testNextLeaderKnowsAll(t *testing.T) {
	c := newCluster(t, 1)
	policy := &wire.Policy{LeaseMillis: 60_000, MinDelayMillis: 1, MaxAttempts: 5}
	w := c.worker(10, policy)
	c.publish(0, text("", "0"), text("", "1"), text("", "2"), text("", "3"), text("", "4"))
	jobs := w.next(5)
	w.say(wire.VerdictAck, wire.NoMillis, "", jobs[2])
	w.say(wire.VerdictNack, 0, "", jobs[0])
	again := w.next(1)
	require.Equal(t, "0", again[0].value)
	require.EqualValues(t, 2, again[0].attempt)
	w.say(wire.VerdictNack, 200, "", again[0])

	w.Close()
	c.partitions[0].Lose()
	c.partitions[0].Lead()
	c.m.BecameLeader(protocol.TopicPartition{Topic: topic})
	next := c.worker(10, nil)
	j := next.next(1)
	require.Equal(t, "0", j[0].value)
	require.EqualValues(t, 3, j[0].attempt, "no attempt is forgotten")
	next.none(50 * time.Millisecond) // the others are still held
	next.say(wire.VerdictAck, wire.NoMillis, "", jobs[1], jobs[3], jobs[4], j[0])
	require.Empty(t, next.stale, "leases go on under the next leader")
	cur, _ := c.partitions[0].Cursor("work")
	require.EqualValues(t, 5, cur.Offset)
}

func TestWhatNeverArrivedGoesToOthers(t *testing.T) {
	synctest.Test(t, testWhatNeverArrivedGoesToOthers)
}

func testWhatNeverArrivedGoesToOthers(t *testing.T) {
	c := newCluster(t, 1)
	w := c.worker(4, nil)
	c.publish(0, text("", "0"), text("", "1"), text("", "2"), text("", "3"))
	jobs := w.next(4)
	c.elect()
	other := c.worker(4, nil)
	w = c.join(0, nil, w.instance)
	other.none(30 * time.Millisecond)
	// The worker has got only two of them.
	w.say(wire.VerdictExtend, wire.NoMillis, "", jobs[1], jobs[3])
	require.NoError(t, w.Settle(t.Context(), &wire.Settle{Named: []protocol.Partition{0}}))
	lost := other.next(2)
	require.Equal(t, []string{"0", "2"}, values(lost))
	require.EqualValues(t, 1, lost[0].attempt)
	other.none(30 * time.Millisecond)
	w.say(wire.VerdictAck, wire.NoMillis, "", jobs[1], jobs[3])
	require.Empty(t, w.stale)
}

func TestLeaving(t *testing.T) {
	c := newCluster(t, 1)
	w := c.worker(2, nil)
	c.publish(0, text("", "a"), text("", "b"))
	jobs := w.next(2)
	w.leaving = true
	w.say(wire.VerdictReturn, wire.NoMillis, "", jobs[1])
	w.Leave()
	require.ErrorIs(t, w.read(time.Second, func() bool { return false }), io.EOF)
	other := c.worker(2, nil)
	both := other.next(2)
	require.ElementsMatch(t, []string{"a", "b"}, values(both), "what was on its way to the worker does not wait for the end of its lease")
	require.EqualValues(t, 1, both[0].attempt)
}

func TestFailedSteps(t *testing.T) {
	c := newCluster(t, 1)
	w := c.worker(100, nil)
	n := 0
	c.partitions[0].FailWith(func(op string) error {
		if n++; op == "queue-step" && n%3 == 0 {
			return protocol.Errorf(protocol.CodeOverloaded, "too much to do")
		}
		return nil
	})
	for i := range 50 {
		c.publish(0, text("", fmt.Sprint(i)))
	}
	seen := map[string]bool{}
	for len(seen) < 50 {
		w.stale = nil
		jobs := w.next(1)
		w.say(wire.VerdictAck, wire.NoMillis, "", jobs...)
		for len(w.stale) > 0 { // said again until it counts
			require.Equal(t, protocol.CodeUnavailable, w.stale[0].Code)
			w.stale = nil
			w.say(wire.VerdictAck, wire.NoMillis, "", jobs...)
		}
		require.False(t, seen[jobs[0].value], "twice: %s", jobs[0].value)
		seen[jobs[0].value] = true
	}
}

func TestNonsenseEndsTheStream(t *testing.T) {
	c := newCluster(t, 1)
	w := c.worker(1, nil)
	for _, s := range []wire.Settlement{{Count: 0, Verdict: 1}, {Count: 1}, {Count: 1, Verdict: 9}, {From: 1<<64 - 1, Count: 5, Verdict: 1}} {
		err := w.Settle(t.Context(), &wire.Settle{Items: []wire.Settlement{s}})
		require.ErrorIs(t, err, protocol.ErrInvalidRequest)
	}
	_, _, err := c.m.Open(t.Context(), &wire.WorkOpen{Topic: topic, Subscription: "a b", Worker: "w"})
	var pe *protocol.Error
	require.True(t, errors.As(err, &pe))
	require.Equal(t, protocol.CodeInvalidName, pe.Code)
}

// TestWorkerThatComesDuringAChange has a subscription that was made exclusive, or deleted, in that moment.
func TestWorkerThatComesDuringAChange(t *testing.T) {
	for _, change := range []state.Op{state.QueueClose("work"), state.CursorDelete("work")} {
		c := newCluster(t, 1)
		w := c.worker(1, nil)
		_, err := c.partitions[0].Do(t.Context(), change)
		require.NoError(t, err)
		c.m.Reload(protocol.TopicPartition{Topic: topic}, "work")
		c.publish(0, text("", "a"))
		require.Equal(t, "a", w.next(1)[0].value)
	}
}
