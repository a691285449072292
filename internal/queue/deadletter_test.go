package queue

import (
	"context"
	"crypto/rand"
	"encoding/binary"
	"errors"
	"slices"
	"strings"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/trunkline/trunkline/internal/feed/feedtest"
	"github.com/trunkline/trunkline/protocol"
	"github.com/trunkline/trunkline/protocol/attr"
	"github.com/trunkline/trunkline/protocol/batch"
	"github.com/trunkline/trunkline/protocol/wire"
)

const smallBatch = 4096

// smallPost returns a cluster that takes batches of smallBatch, with the topics "dead" and "further".
func smallPost(t *testing.T) (*cluster, *post) {
	p := &post{topics: map[string]*feedtest.Partition{"dead": feedtest.New(), "further": feedtest.New()}, most: smallBatch}
	return newCluster(t, 1, func(cfg *Config) { cfg.Publisher, cfg.MaxBatchBytes = p, smallBatch }), p
}

// noise returns text that cannot be compressed.
func noise(n int) string {
	b := make([]byte, n)
	_, _ = rand.Read(b) // it never fails
	return string(b)
}

// TestLettersFitTheirTopic: a batch that is refused for its size would be sent again for ever, and no other one.
func TestLettersFitTheirTopic(t *testing.T) {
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
			cl, p := smallPost(t)
			cl.publish(0, c.records...)
			w := cl.worker(len(c.records), &wire.Policy{DeadLetterTo: "dead"})
			w.say(c.verdict, wire.NoMillis, "dead", w.next(len(c.records))...)
			require.Eventually(t, func() bool { return len(p.letters(t, "dead")) == len(c.records) }, time.Minute, time.Millisecond)
			first := p.letters(t, "dead")[0]
			require.True(t, !c.whole || first[""] == string(c.records[0].Value), "the value is lost")
			require.Equal(t, !c.whole, first[attr.Kind] == attr.KindTruncated)
			require.True(t, c.verdict == wire.VerdictForward || first[attr.OriginOffset] == "0", "the origin is lost")
		})
	}
}

// TestForwardedWholeOrNotAtAll: the limit was lowered since the message was published.
func TestForwardedWholeOrNotAtAll(t *testing.T) {
	c, p := smallPost(t)
	c.publish(0, text("", noise(2*smallBatch)))
	w := c.worker(1, nil)
	w.say(wire.VerdictForward, wire.NoMillis, "further", w.next(1)...)
	require.Eventually(t, func() bool {
		o, _ := c.m.Status(protocol.TopicPartition{Topic: topic}, "work")
		return strings.Contains(o.PublishError, "raise limits.max_batch")
	}, time.Minute, time.Millisecond)
	require.Empty(t, p.letters(t, "further"))
	q, _ := c.partitions[0].Queue("work")
	require.Zero(t, q.InFlight.Kind, "other letters can take off")
}

// TestLettersPassAllThatWait, however many topics these are for.
func TestLettersPassAllThatWait(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c, p := smallPost(t)
		c.publish(0, text("", "a"), text("", "b"), text("", "c"), text("", "d"))
		w := c.worker(4, nil)
		for n, j := range w.next(4) {
			w.say(wire.VerdictForward, wire.NoMillis, []string{"gone/0", "gone/1", "lost", "further"}[n], j)
		}
		time.Sleep(time.Minute)
		require.Len(t, p.letters(t, "further"), 1)
	})
}

// TestUnreadableMessages hold up no others, and leave dead letters that say where they are, under whichever leader.
func TestUnreadableMessages(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		p := &post{topics: map[string]*feedtest.Partition{}}
		c := newCluster(t, 1, func(cfg *Config) { cfg.Publisher = p })
		raw := feedtest.MakeBatch(2, 0, 2, 10)
		binary.BigEndian.PutUint32(raw[batch.HeaderSize:], 0xc1c1c1c1) // not msgpack
		_, _, err := c.partitions[0].Put(raw)
		require.NoError(t, err)
		c.publish(0, text("", "next"))
		w := c.worker(3, &wire.Policy{DeadLetterTo: "dead"})
		w.say(wire.VerdictAck, wire.NoMillis, "", w.next(1)...)
		c.elect()
		p.mu.Lock()
		p.topics["dead"] = feedtest.New()
		p.mu.Unlock()
		time.Sleep(time.Minute)
		letters := p.letters(t, "dead")
		require.Len(t, letters, 2)
		require.Equal(t, "1", letters[1][attr.OriginOffset])
		require.Contains(t, letters[1][attr.Reason], "cannot be read")
		cur, _ := c.partitions[0].Cursor("work")
		require.EqualValues(t, 3, cur.Offset)
	})
}

// cut is a courier whose batches do not arrive while it is down.
type cut struct {
	*post
	down *atomic.Bool
}

func (c cut) Append(ctx context.Context, to protocol.TopicPartition, b []byte) error {
	if c.down.Load() {
		return errors.New("nobody leads")
	}
	return c.post.Append(ctx, to, b)
}

// TestRetentionPassesAFlight: nothing empty is sent in place of a message. The leader that may have sent it sends the same again; the next one does without.
func TestRetentionPassesAFlight(t *testing.T) {
	for elect, want := range map[bool][]string{false: {"a", "b"}, true: {"b"}} {
		synctest.Test(t, func(t *testing.T) {
			p := cut{&post{topics: map[string]*feedtest.Partition{"further": feedtest.New()}}, new(atomic.Bool)}
			p.down.Store(true)
			c := newCluster(t, 1, func(cfg *Config) { cfg.Publisher = p })
			c.publish(0, text("", "a"))
			c.publish(0, text("", "b"))
			w := c.worker(2, nil)
			w.say(wire.VerdictForward, wire.NoMillis, "further", w.next(2)...)
			synctest.Wait()
			c.partitions[0].SetStart(1)
			if elect {
				c.elect()
			}
			time.Sleep(5 * mailPause)
			p.down.Store(false)
			time.Sleep(5 * mailPause)
			var got []string
			for _, l := range p.letters(t, "further") {
				got = append(got, l[""])
			}
			require.Equal(t, want, got)
			cur, _ := c.partitions[0].Cursor("work")
			require.EqualValues(t, 2, cur.Offset)
		})
	}
}
