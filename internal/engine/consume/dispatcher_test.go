package consume_test

import (
	"encoding/binary"
	"fmt"
	"hash/crc32"
	"io"
	"slices"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/trunkline/trunkline/internal/engine/consume"
	"github.com/trunkline/trunkline/internal/engine/consume/consumetest"
	"github.com/trunkline/trunkline/internal/engine/framesink"
	"github.com/trunkline/trunkline/protocol"
	"github.com/trunkline/trunkline/protocol/batch"
	"github.com/trunkline/trunkline/protocol/wire"
)

func TestFilteredStreamsShareOneDecodingAndWakeOnlyForMatches(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		b, p := newKeyBroker(t, consume.Config{}), consumetest.New()
		p.Write(numbered("old/", 10)...)
		var streams []*keyStream
		for i := range 50 {
			streams = append(streams, b.open(p, selecting(openReader(), prefixes(fmt.Sprintf("%d/", i), fmt.Sprintf("%d/a", i)))).drain())
		}
		p.Write(put("7/a", "x"), put("nobody", "y"), put("7/b", "z"))
		synctest.Wait()
		for i, s := range streams {
			require.Equal(t, i == 7, s.step(), "stream %d", i)
		}
		require.Equal(t, []keyed{{10, "7/a", "x"}, {12, "7/b", "z"}}, streams[7].got)
		require.Equal(t, 1, b.metric("filter_decoded_batches_total"), "the filter index rules out the old batch")
		require.Equal(t, 50, b.metric("filter_streams"))
	})
}

func TestStreamsWithoutMatchesMoveOnRarelyAndSeeNoGap(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		b, p := newKeyBroker(t, consume.Config{}), consumetest.New()
		s := b.open(p, selecting(openSub("a"), prefixes("mine/")))
		time.Sleep(time.Second)
		s.drain()
		for range 10 {
			p.Write(put("other", "v"))
			s.drain()
		}
		p.SetStart(10)
		require.Zero(t, s.drain().frames)
		time.Sleep(5 * time.Second)
		require.Equal(t, protocol.Offset(10), s.drain().next)
		require.NoError(t, s.c.Ack(wire.Ack{Activation: s.activation, Offset: 10}))
		time.Sleep(time.Hour)
		require.Equal(t, 1, s.drain().frames, "the log has not grown")
		require.Empty(t, s.gaps)
		cur, _ := p.Cursor("sub")
		require.Equal(t, protocol.Offset(10), cur.Offset)
	})
}

func TestProgressReportsOfManyStreamsAreSpread(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		b, p := newKeyBroker(t, consume.Config{}), consumetest.New()
		var waiting []*keyStream
		for range 200 {
			waiting = append(waiting, b.open(p, selecting(openReader(), prefixes("mine/"))).drain())
		}
		p.Write(put("other", "v"))
		for range 20 {
			time.Sleep(500 * time.Millisecond)
			before := len(waiting)
			waiting = slices.DeleteFunc(waiting, func(s *keyStream) bool { return s.drain().next == 1 })
			require.LessOrEqual(t, before-len(waiting), 30)
		}
		require.Empty(t, waiting)
		time.Sleep(time.Hour)
		require.Equal(t, 200, b.metric("filter_streams"))
	})
}

func TestSlowStreamsLeaveTheDispatcherAndReturn(t *testing.T) {
	for name, c := range map[string]struct {
		cfg   consume.Config
		pause time.Duration
	}{
		"its queue is full":        {cfg: consume.Config{ChunkBytes: 1000}},
		"all queues are full":      {cfg: consume.Config{QueueBytes: 1000}},
		"it does not take records": {pause: 10 * time.Second},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				b, p := newKeyBroker(t, c.cfg), consumetest.New()
				slow := b.open(p, selecting(openReader(), prefixes("k"))).drain()
				fast := b.open(p, selecting(openReader(), prefixes("k"))).drain()
				for i := range 100 {
					p.Write(put("k", strings.Repeat("v", 20)), put("other", "v"))
					require.Len(t, fast.drain().got, i+1)
				}
				time.Sleep(c.pause)
				synctest.Wait()
				require.Equal(t, 1, b.metric("filter_streams"))
				require.Equal(t, fast.got, slow.drain().got)
				require.Equal(t, 2, b.metric("filter_streams"))
				require.Equal(t, 100, b.metric("filter_decoded_batches_total"))
			})
		})
	}
}

func TestFilteredStreamKeepsToItsCreditAndLosesOnlyWhatRetentionTook(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		b, p := newKeyBroker(t, consume.Config{}), consumetest.New()
		o := selecting(openReader(), prefixes("k"))
		o.CreditBytes = 1
		s := b.open(p, o).drain()
		p.Write(put("k0", "v"), put("k1", "v"))
		require.Equal(t, []string{"k0"}, s.drain().keys())
		require.Zero(t, b.metric("filter_streams"))
		p.Write(put("k2", "v"))
		p.SetStart(2)
		s.c.Credit(1000)
		require.Equal(t, []string{"k0", "k2"}, s.drain().keys())
		require.Equal(t, []wire.Gap{{From: 1, To: 2}}, s.gaps)
	})
}

func TestFilteredReaderStopsAtTheEnd(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		b, p := newKeyBroker(t, consume.Config{}), consumetest.New()
		p.Write(put("k0", "v"), put("other", "v"))
		o := selecting(openReader(), prefixes("k"))
		o.StopAtEnd = true
		s := b.open(p, o)
		p.Write(put("k1", "v"))
		require.ErrorIs(t, s.drain().err, io.EOF)
		require.Equal(t, []string{"k0"}, s.keys())
		require.Equal(t, protocol.Offset(2), s.next)
	})
}

func TestFilteredSubscriptionResumesAtTheCursorAfterAHandover(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		b, p := newKeyBroker(t, consume.Config{}), consumetest.New()
		owner, other := ownerOf(1, "a", "b")
		first := b.open(p, selecting(openSub(other), prefixes("k")))
		time.Sleep(time.Second)
		first.drain()
		p.Write(numbered("k", 3)...)
		require.NoError(t, first.drain().c.Ack(wire.Ack{Activation: first.activation, Offset: 1}))
		p.Write(put("k3", "v")) // stays in the queue

		second := b.open(p, selecting(openSub(owner), prefixes("k")))
		time.Sleep(2 * time.Second)
		require.Equal(t, []string{"k1", "k2", "k3"}, second.drain().keys())
		require.NoError(t, second.c.Ack(wire.Ack{Activation: second.activation, Offset: 2}))
		second.c.Close()
		time.Sleep(time.Second)
		require.Equal(t, []string{"k0", "k1", "k2", "k2", "k3"}, first.drain().keys())
	})
}

func TestFilteredStreamsSkipAMalformedBatch(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		b, p := newKeyBroker(t, consume.Config{}), consumetest.New()
		live := b.open(p, selecting(openReader(), prefixes("k"))).drain()
		builder := batch.NewBuilder(batch.None)
		require.NoError(t, builder.Add(put("k-good", "v")))
		require.NoError(t, builder.Add(put("k-bad", "v")))
		bad, err := builder.Build(nil, 0, 0, 0)
		require.NoError(t, err)
		bad[len(bad)-1] = 0xc1 // never used in msgpack
		binary.BigEndian.PutUint32(bad[36:], crc32.Checksum(bad[40:], crc32.MakeTable(crc32.Castagnoli)))
		_, _, err = p.Put(bad)
		require.NoError(t, err)
		p.Write(put("k-after", "v"))
		require.Equal(t, []keyed{{2, "k-after", "v"}}, live.drain().got)
		require.Equal(t, live.got, b.open(p, selecting(openReader(), prefixes("k"))).drain().got)
		require.Equal(t, 1, b.metric("filter_malformed_batches_total"))
	})
}

func TestFilteredStreamsEndWithTheirReplica(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		b, p := newKeyBroker(t, consume.Config{}), consumetest.New()
		o := selecting(openReader(), prefixes("k"))
		p.Write(put("k", "v"))
		p.Corrupt(0)
		require.ErrorIs(t, b.open(p, o).drain().err, &protocol.Error{Code: protocol.CodeCorruptLog})
		o.AnyReplica, o.From.Kind = true, wire.FromLatest
		s := b.open(p, o).drain()
		p.Close()
		require.ErrorIs(t, s.drain().err, protocol.ErrUnavailable)
	})
}

func TestBatchOfTinyRecordsIsDecodedInParts(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		b, p := newKeyBroker(t, consume.Config{}), consumetest.New()
		records := slices.Repeat([]batch.Record{{Headers: make([]batch.HeaderField, 8)}}, 40_000)
		var want []keyed
		for _, i := range []int{0, 16_384, 16_385, 16_386, 39_999} { // the first part ends among these
			records[i].Key, want = []byte("k"), append(want, keyed{protocol.Offset(i), "k", ""})
		}
		p.Write(records...)
		require.Equal(t, want, b.open(p, selecting(openReader(), prefixes("k"))).drain().got)
		require.Equal(t, 3, b.metric("filter_decoded_batches_total"))
	})
}

// BenchmarkFanOut measures one delivery to one of 2000 filtered streams, without the network. Each batch has one record
// for each of 10 keys, and 20 streams follow each key.
func BenchmarkFanOut(b *testing.B) {
	const streams, keys, perBatch = 2000, 100, 10
	m, p := newKeyBroker(b, consume.Config{ProgressInterval: time.Hour}), consumetest.New()
	var delivered, running sync.WaitGroup
	b.Cleanup(running.Wait)
	for i := range streams {
		c := m.open(p, selecting(openReader(), prefixes(fmt.Sprintf("room/%d/", i%keys)))).c
		require.NoError(b, c.Fill(&framesink.Sink{}))
		running.Go(func() {
			for sink := (framesink.Sink{}); c.Wait(b.Context()) == nil && c.Fill(&sink) == nil; sink.Truncate(0) {
				if sink.Len() > 0 {
					c.Credit(uint32(sink.Len()))
					delivered.Done()
				}
			}
		})
	}
	records, value, n := make([]batch.Record, perBatch), strings.Repeat("v", 100), 0
	b.ReportAllocs()
	for b.Loop() {
		for i := range records {
			records[i], n = put(fmt.Sprintf("room/%d/text", n%keys), value), n+1
		}
		delivered.Add(perBatch * streams / keys)
		p.SetStart(p.Write(records...))
		delivered.Wait()
	}
	b.ReportMetric(float64(b.Elapsed())/float64(n*streams/keys), "ns/delivery")
}
