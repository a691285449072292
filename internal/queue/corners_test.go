package queue

import (
	"context"
	"fmt"
	"math"
	"slices"
	"strconv"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/trunkline/trunkline/internal/feed/feedtest"
	"github.com/trunkline/trunkline/internal/state"
	"github.com/trunkline/trunkline/protocol"
	"github.com/trunkline/trunkline/protocol/attr"
	"github.com/trunkline/trunkline/protocol/batch"
	"github.com/trunkline/trunkline/protocol/wire"
)

// TestPolicyOfAWorkerThatIsKnown: it comes to a new leader with what it asked for at first. That counts only where nothing is kept yet.
func TestPolicyOfAWorkerThatIsKnown(t *testing.T) {
	c := newCluster(t, 1)
	kept := func(name string) wire.Policy {
		_, _, err := c.m.Open(t.Context(), &wire.WorkOpen{
			Topic: topic, Subscription: name, Worker: "w", Again: true, Policy: &wire.Policy{Ordered: true, MaxAttempts: 3},
		})
		require.NoError(t, err)
		q, ok := c.partitions[0].Queue(name)
		require.True(t, ok)
		var p wire.Policy
		require.NoError(t, p.Decode(q.Policy))
		return p
	}
	_, err := c.partitions[0].Do(t.Context(), state.QueueOpen("bare", 0, nil))
	require.NoError(t, err)
	require.Equal(t, wire.Policy{Ordered: true, MaxAttempts: 3}, kept("bare"))

	newer := wire.Policy{MaxAttempts: 7}
	_, err = c.partitions[0].Do(t.Context(), state.QueueOpen("newer", 0, newer.Append(nil)))
	require.NoError(t, err)
	require.Equal(t, newer, kept("newer"))
}

// TestNewPartitionsHaveThePolicy: workers do not connect again for a partition that is added.
func TestNewPartitionsHaveThePolicy(t *testing.T) {
	c := newCluster(t, 1)
	policy := &wire.Policy{Ordered: true, MaxAttempts: 3, DeadLetterTo: "dead"}
	w := c.worker(10, policy)
	c.partitions = append(c.partitions, feedtest.New())
	c.m.BecameLeader(protocol.TopicPartition{Topic: topic, Partition: 1})
	c.publish(1, text("k", "a"), text("k", "b"))
	require.Equal(t, []string{"a"}, values(w.next(1)))
	w.none(30 * time.Millisecond)
	q, _ := c.partitions[1].Queue("work")
	require.Equal(t, policy.Append(nil), q.Policy)
}

// TestNamedToAnotherLeadership: who has named messages to a leadership that is over has named nothing to the next one, though it is of the same broker.
func TestNamedToAnotherLeadership(t *testing.T) { synctest.Test(t, testNamedToAnotherLeadership) }

func testNamedToAnotherLeadership(t *testing.T) {
	c := newCluster(t, 1)
	c.publish(0, text("", "a"))
	lost := c.worker(1, nil)
	jobs := lost.next(1)
	lost.Close()
	back, other := c.join(0, nil, lost.instance), c.worker(1, nil)
	back.say(wire.VerdictExtend, wire.NoMillis, "", jobs...)
	c.partitions[0].Lose()
	c.partitions[0].Lead()
	c.m.BecameLeader(protocol.TopicPartition{Topic: topic})
	require.NoError(t, back.Settle(t.Context(), &wire.Settle{Named: []protocol.Partition{0}}))
	other.none(50 * time.Millisecond)
	back.say(wire.VerdictAck, wire.NoMillis, "", jobs...)
	require.Empty(t, back.stale)
}

// TestFarTimes: a queue rests although somebody gave a time in the wrong unit.
func TestFarTimes(t *testing.T) {
	for _, at := range []int64{math.MaxInt64, math.MaxInt64 / 2, time.Now().UnixNano(), 1 << 50} {
		q := &queue{m: New(Config{})}
		q.clock.set(alarm{at: at})
		wait, _ := q.patience()
		require.Equal(t, longest, wait, at)
	}
}

// TestLeasesOfASubscriptionBefore: a verdict on a message of a subscription that was deleted says nothing of its successor's.
func TestLeasesOfASubscriptionBefore(t *testing.T) {
	c := newCluster(t, 1)
	c.publish(0, text("", "a"))
	gone := c.worker(1, nil)
	old := gone.next(1)
	gone.Close()
	_, err := c.partitions[0].DoAtomic(t.Context(), state.CursorSeek("work", 0)...)
	require.NoError(t, err)
	c.elect()
	w := c.worker(1, nil)
	w.next(1)
	back := c.join(0, nil, gone.instance)
	back.say(wire.VerdictAck, wire.NoMillis, "", old...)
	require.Len(t, back.stale, 1)
}

// TestLettersOfAnySize: what the letter adds to a message may be more than fits.
func TestLettersOfAnySize(t *testing.T) {
	p := &post{topics: map[string]*feedtest.Partition{"dead": feedtest.New(), "receipts": feedtest.New()}}
	c := newCluster(t, 1, func(cfg *Config) { cfg.Publisher = p })
	headers := []string{attr.ReceiptTo, "receipts"}
	for i := range protocol.MaxRecordHeaders - 1 {
		headers = append(headers, strconv.Itoa(i), "")
	}
	c.publish(0, text("k", "a", headers...))
	w := c.worker(1, &wire.Policy{DeadLetterTo: "dead"})
	w.say(wire.VerdictReject, wire.NoMillis, "no", w.next(1)...)
	require.Eventually(t, func() bool { cur, _ := c.partitions[0].Cursor("work"); return cur.Offset == 1 }, 3*time.Second, time.Millisecond)
	require.Equal(t, "rejected", p.letters(t, "dead")[0][attr.Outcome])
}

// TestParkedKeysAreBounded: a message whose key cannot be parked any more does not go to and fro.
func TestParkedKeysAreBounded(t *testing.T) { synctest.Test(t, testParkedKeysAreBounded) }

func testParkedKeysAreBounded(t *testing.T) {
	c := newCluster(t, 1)
	_, err := c.partitions[0].Do(t.Context(), state.QueueOpen("work", 0, nil))
	require.NoError(t, err)
	step := state.Step{Number: 1 << 60}
	for i := range state.MaxOpenJobs {
		step.Changes = append(step.Changes, state.Change{Kind: state.Park, Text: fmt.Sprint(i)})
	}
	_, err = c.partitions[0].Do(t.Context(), state.QueueStep("work", &step))
	require.NoError(t, err)
	c.publish(0, text("k", "a"))
	w := c.worker(1, nil)
	w.say(wire.VerdictPark, wire.NoMillis, "k", w.next(1)...)
	w.none(100 * time.Millisecond)
}

// TestFullPartition: what is at work ends, though the partition has no room for more; then messages go out again.
func TestFullPartition(t *testing.T) { synctest.Test(t, testFullPartition) }

func testFullPartition(t *testing.T) {
	c := newCluster(t, 1)
	c.publish(0, text("", "a"))
	w := c.worker(1, nil)
	jobs := w.next(1)
	full := protocol.Errorf(protocol.CodeLimitExceeded, "some must end")
	c.partitions[0].FailWith(func(op string) error {
		if op == "queue-step" {
			return full
		}
		return nil
	})
	c.publish(0, text("", "b"))
	w.say(wire.VerdictAck, wire.NoMillis, "", jobs...)
	require.Equal(t, protocol.CodeUnavailable, w.stale[0].Code)
	synctest.Wait() // the worker is told first: until the queue has begun anew, it refuses verdicts
	c.partitions[0].FailWith(func(string) error { return nil })
	w.stale = nil
	w.say(wire.VerdictAck, wire.NoMillis, "", jobs...)
	require.Empty(t, w.stale)
	w.none(fullPause / 2)
	require.Equal(t, []string{"b"}, values(w.next(1)))
}

// TestWakeTellsWhere: who wakes keys must know of partitions that have another leader, and of a subscription that there is not.
func TestWakeTellsWhere(t *testing.T) {
	c := newCluster(t, 3)
	c.worker(1, nil)
	c.partitions[1].Lose()
	for name, shared := range map[string]bool{"work": true, "play": false} {
		ok, err := c.m.Wake(t.Context(), &wire.WakeKeys{Topic: topic, Subscription: name, Keys: []string{"k"}})
		require.NoError(t, err)
		require.Equal(t, &wire.WakeKeysOK{Partitions: []protocol.Partition{0, 2}, Shared: shared}, ok)
	}
}

// TestWakingCostsLittle beside many messages that wait: phones come back all the time.
func TestWakingCostsLittle(t *testing.T) {
	c := newCluster(t, 1)
	later := strconv.FormatInt(time.Now().Add(time.Hour).UnixMilli(), 10)
	for range 50 {
		c.publish(0, slices.Repeat([]batch.Record{text("k", "a", attr.DeliverAt, later)}, 1000)...)
	}
	w := c.worker(1, nil)
	c.publish(0, text("k", "b"))
	w.next(1)
	keys := make([]string, 20_000)
	for i := range keys {
		keys[i] = fmt.Sprint(i)
	}
	ctx, cancel := context.WithTimeout(t.Context(), 3*time.Second)
	defer cancel()
	_, err := c.m.Wake(ctx, &wire.WakeKeys{Topic: topic, Subscription: "work", Keys: keys})
	require.NoError(t, err)
}

// TestSuspectBesideOthers checks that a suspect does not wait until a worker is empty.
func TestSuspectBesideOthers(t *testing.T) { synctest.Test(t, testSuspectBesideOthers) }

func testSuspectBesideOthers(t *testing.T) {
	c := newCluster(t, 2)
	p := &wire.Policy{LeaseMillis: 100, MaxAttempts: 2}
	c.publish(0, text("", "a"))
	c.worker(1, p).next(1)
	c.publish(1, text("", "b"))
	busy := c.worker(1, p)
	b := busy.next(1)
	busy.say(wire.VerdictExtend, 10_000, "", b...)
	busy.none(250 * time.Millisecond) // the other lease ends
	busy.s.wants(busy.Worker, 1)
	require.Equal(t, []string{"a"}, values(busy.next(1)))
}

// TestLargeLettersGoAlone: a batch of letters is never larger than their topic takes.
func TestLargeLettersGoAlone(t *testing.T) {
	q := newCluster(t, 1, func(cfg *Config) { cfg.MaxBatchBytes = 1 << 20 })
	q.publish(0, text("", "small"), text("", string(make([]byte, 1<<20-batch.HeaderSize-30))), text("", "small"))
	w := q.worker(3, nil)
	w.next(3)
	all := make([]ending, 3)
	for i := range all {
		all[i].offset = protocol.Offset(i)
	}
	p := q.m.subscriptions[key{topic, "work"}].queues[0]
	for sent := 0; sent < len(all); {
		raw, n, err := p.letters(sender{}, &state.OutboxBatch{Kind: state.DeadLetter}, all[sent:], maxLetterBytes)
		require.NoError(t, err)
		_, err = batch.Check(raw, 1<<20)
		require.NoError(t, err)
		sent += n
	}
}

// TestDeadLettersNeedAnotherTopic: in their own they would come back to the same workers, and die again.
func TestDeadLettersNeedAnotherTopic(t *testing.T) {
	c := newCluster(t, 1)
	for _, to := range []string{"jobs", "no topic"} {
		_, _, err := c.m.Open(t.Context(), &wire.WorkOpen{Topic: topic, Subscription: "work", Worker: "w", Policy: &wire.Policy{DeadLetterTo: to}})
		require.ErrorIs(t, err, protocol.ErrInvalidRequest)
	}
}

// deaf is a courier that waits for a leader of one topic.
type deaf struct {
	*post
	topic string
}

func (d deaf) Open(ctx context.Context, to protocol.TopicPartition, id protocol.ProducerID, epoch protocol.ProducerEpoch) (protocol.Sequence, error) {
	if to.Topic == protocol.TopicID(len(d.topic)) {
		<-ctx.Done()
		return 0, ctx.Err()
	}
	return d.post.Open(ctx, to, id, epoch)
}

// TestLettersWaitForNoOtherTopic: dead letters whose topic has no leader hold up no receipts.
func TestLettersWaitForNoOtherTopic(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		p := &post{topics: map[string]*feedtest.Partition{"dead": feedtest.New(), "receipts": feedtest.New()}}
		c := newCluster(t, 1, func(cfg *Config) { cfg.Publisher = deaf{p, "dead"} })
		c.publish(0, text("", "a"), text("", "b", attr.ReceiptTo, "receipts"))
		w := c.worker(2, &wire.Policy{DeadLetterTo: "dead"})
		jobs := w.next(2)
		w.say(wire.VerdictReject, wire.NoMillis, "", jobs[0])
		w.say(wire.VerdictAck, wire.NoMillis, "", jobs[1])
		time.Sleep(time.Minute)
		require.Len(t, p.letters(t, "receipts"), 1)
		c.m.Close()
	})
}

// TestALeaderMovesWhileASubscriptionBegins at the end of the log: the next leader does not begin with the oldest message.
func TestALeaderMovesWhileASubscriptionBegins(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newCluster(t, 1)
		c.publish(0, text("", "old"))
		time.Sleep(time.Second)
		c.partitions[0].Lose()
		c.instance++
		w, _, err := c.m.Open(t.Context(), &wire.WorkOpen{
			Topic: topic, Subscription: "work", Worker: "w", Want: 9, Instance: c.instance, From: wire.From{Kind: wire.FromLatest},
		})
		require.NoError(t, err)
		t.Cleanup(w.Close)
		time.Sleep(time.Second)
		c.partitions[0].Lead()
		c.partitions[0].SetTime(time.Now().UnixMilli())
		c.publish(0, text("", "new"))
		c.m.BecameLeader(protocol.TopicPartition{Topic: topic})
		got := (&worker{t: t, Worker: w}).next(1)
		require.Equal(t, []string{"new"}, values(got))
	})
}
