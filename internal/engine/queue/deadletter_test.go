package queue

import (
	"crypto/rand"
	"encoding/binary"
	"slices"
	"strconv"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/trunkline/trunkline/internal/engine/consume/consumetest"
	"github.com/trunkline/trunkline/internal/engine/state"
	"github.com/trunkline/trunkline/protocol"
	"github.com/trunkline/trunkline/protocol/attr"
	"github.com/trunkline/trunkline/protocol/batch"
	"github.com/trunkline/trunkline/protocol/wire"
)

const smallBatch = 4096

// smallPublisher returns a cluster that takes batches of smallBatch, with the topics "dead" and "further".
func smallPublisher(t *testing.T) (*cluster, *fakePublisher) {
	p := &fakePublisher{topics: map[string]*consumetest.Partition{"dead": consumetest.New(), "further": consumetest.New()}, maxBatchBytes: smallBatch}
	return newCluster(t, 1, func(cfg *Config) { cfg.Publisher, cfg.MaxBatchBytes = p, smallBatch }), p
}

// noise returns text that cannot be compressed.
func noise(n int) string {
	b := make([]byte, n)
	_, _ = rand.Read(b) // it never fails
	return string(b)
}

// TestDeadLettersFitBatchLimit guards against a batch that is refused for its size and resent for ever.
func TestDeadLettersFitBatchLimit(t *testing.T) {
	const full = smallBatch - batch.HeaderSize - 20
	packed := strings.Repeat("a", 10*smallBatch)
	for name, c := range map[string]struct {
		records []batch.Record
		verdict wire.Verdict
		whole   bool
	}{
		"many":               {slices.Repeat([]batch.Record{text("", noise(1000))}, 20), wire.VerdictReject, true},
		"long key":           {[]batch.Record{text(noise(full), "v")}, wire.VerdictReject, false},
		"long header":        {[]batch.Record{text("k", "v", "h", noise(full-10))}, wire.VerdictReject, false},
		"compressed":         {[]batch.Record{text("", packed)}, wire.VerdictReject, true},
		"forward full":       {[]batch.Record{text("", noise(full))}, wire.VerdictForward, true},
		"forward compressed": {[]batch.Record{text("", packed)}, wire.VerdictForward, true},
	} {
		t.Run(name, func(t *testing.T) {
			cl, p := smallPublisher(t)
			cl.publish(0, c.records...)
			w := cl.worker(len(c.records), &wire.Policy{DeadLetterTo: "dead"})
			w.settle(c.verdict, wire.NoMillis, "dead", w.next(len(c.records))...)
			require.Eventually(t, func() bool { return len(p.records(t, "dead")) == len(c.records) }, time.Minute, time.Millisecond)
			first := p.records(t, "dead")[0]
			require.True(t, !c.whole || first[""] == string(c.records[0].Value), "the value is lost")
			require.Equal(t, !c.whole, first[attr.Kind] == attr.KindTruncated)
			require.True(t, c.verdict == wire.VerdictForward || first[attr.OriginOffset] == "0", "the origin is lost")
		})
	}
}

// TestUnreadableMessages hold up no others, and leave dead letters that say where they are, under whichever leader.
func TestUnreadableMessages(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		p := &fakePublisher{topics: map[string]*consumetest.Partition{}}
		c := newCluster(t, 1, func(cfg *Config) { cfg.Publisher = p })
		raw := consumetest.MakeBatch(2, 0, 2, 10)
		binary.BigEndian.PutUint32(raw[batch.HeaderSize:], 0xc1c1c1c1) // not msgpack
		_, _, err := c.partitions[0].Put(raw)
		require.NoError(t, err)
		c.publish(0, text("", "next"))
		w := c.worker(3, &wire.Policy{DeadLetterTo: "dead"})
		w.settle(wire.VerdictAck, wire.NoMillis, "", w.next(1)...)
		c.elect()
		p.mu.Lock()
		p.topics["dead"] = consumetest.New()
		p.mu.Unlock()
		time.Sleep(time.Minute)
		letters := p.records(t, "dead")
		require.Len(t, letters, 2)
		require.Equal(t, "1", letters[1][attr.OriginOffset])
		require.Contains(t, letters[1][attr.Reason], "cannot be read")
		cur, _ := c.partitions[0].Cursor("work")
		require.EqualValues(t, 3, cur.Offset)
	})
}

// TestDeadLettersOfAnySize covers a message that fits in a batch only without the headers of its dead letter.
func TestDeadLettersOfAnySize(t *testing.T) {
	p := &fakePublisher{topics: map[string]*consumetest.Partition{"dead": consumetest.New(), "receipts": consumetest.New()}}
	c := newCluster(t, 1, func(cfg *Config) { cfg.Publisher = p })
	headers := []string{attr.ReceiptTo, "receipts"}
	for i := range protocol.MaxRecordHeaders - 1 {
		headers = append(headers, strconv.Itoa(i), "")
	}
	c.publish(0, text("k", "a", headers...))
	w := c.worker(1, &wire.Policy{DeadLetterTo: "dead"})
	w.settle(wire.VerdictReject, wire.NoMillis, "no", w.next(1)...)
	require.Eventually(t, func() bool { cur, _ := c.partitions[0].Cursor("work"); return cur.Offset == 1 }, 3*time.Second, time.Millisecond)
	require.Equal(t, "rejected", p.records(t, "dead")[0][attr.Outcome])
}

// TestLargeDeadLettersGetOwnBatch checks that a batch of dead letters never exceeds the batch limit.
func TestLargeDeadLettersGetOwnBatch(t *testing.T) {
	q := newCluster(t, 1, func(cfg *Config) { cfg.MaxBatchBytes = 1 << 20 })
	q.publish(0, text("", "small"), text("", string(make([]byte, 1<<20-batch.HeaderSize-30))), text("", "small"))
	w := q.worker(3, nil)
	w.next(3)
	all := make([]outboxEntry, 3)
	for i := range all {
		all[i].offset = protocol.Offset(i)
	}
	p := q.m.subscriptions[subscriptionKey{topic, "work"}].queues[0]
	for sent := 0; sent < len(all); {
		raw, n, err := p.buildBatch(producer{}, &state.OutboxBatch{Kind: state.DeadLetter}, all[sent:], maxOutboxBytes)
		require.NoError(t, err)
		_, err = batch.Check(raw, 1<<20)
		require.NoError(t, err)
		sent += n
	}
}

// TestDeadLettersDoNotLoop: two topics may each be the dead-letter topic of the other.
func TestDeadLettersDoNotLoop(t *testing.T) {
	p := &fakePublisher{topics: map[string]*consumetest.Partition{"dead": consumetest.New()}}
	c := newCluster(t, 1, func(cfg *Config) { cfg.Publisher = p })
	c.publish(0, text("", "a", attr.OriginTopic, "dead", attr.OriginTopic, "between"), text("", "b", attr.OriginTopic, "another"))
	w := c.worker(2, &wire.Policy{DeadLetterTo: "dead"})
	w.settle(wire.VerdictReject, wire.NoMillis, "", w.next(2)...)
	require.Eventually(t, func() bool { cur, _ := c.partitions[0].Cursor("work"); return cur.Offset == 2 }, 5*time.Second, time.Millisecond)
	all := p.records(t, "dead")
	require.Len(t, all, 1)
	require.Equal(t, "b", all[0][""])
}

func TestDeadLettersWaitForTheirTopic(t *testing.T) {
	p := &fakePublisher{topics: map[string]*consumetest.Partition{}}
	c := newCluster(t, 1, func(cfg *Config) { cfg.Publisher = p })
	c.publish(0, text("", "a"), text("", "b"))
	w := c.worker(10, &wire.Policy{DeadLetterTo: "dead"})
	jobs := w.next(2)
	w.settle(wire.VerdictReject, wire.NoMillis, "", jobs[0])
	w.settle(wire.VerdictAck, wire.NoMillis, "no answer", jobs[1])
	cur, _ := c.partitions[0].Cursor("work")
	require.Zero(t, cur.Offset, "nothing is lost meanwhile")
	refused := func() string {
		o, _ := c.m.Status(protocol.TopicPartition{Topic: topic}, "work")
		return o.PublishError
	}
	require.Eventually(t, func() bool { return refused() != "" }, 5*time.Second, time.Millisecond)
	p.mu.Lock()
	p.topics["dead"] = consumetest.New()
	p.mu.Unlock()
	require.Eventually(t, func() bool { cur, _ = c.partitions[0].Cursor("work"); return cur.Offset == 2 }, 5*time.Second, time.Millisecond)
	require.Len(t, p.records(t, "dead"), 1)
	require.Empty(t, refused())
}
