package consume_test

import (
	"context"
	"fmt"
	"testing"
	"testing/synctest"

	"github.com/prometheus/client_golang/prometheus"
	"github.com/stretchr/testify/require"

	"github.com/trunkline/trunkline/internal/engine/consume"
	"github.com/trunkline/trunkline/internal/engine/framesink"
	"github.com/trunkline/trunkline/protocol"
	"github.com/trunkline/trunkline/protocol/batch"
	"github.com/trunkline/trunkline/protocol/wire"
)

// keyed is a record as the tests of key filters see it. A tombstone has no value.
type keyed struct {
	offset     protocol.Offset
	key, value string
}

func put(key, value string) batch.Record { return batch.Record{Key: []byte(key), Value: []byte(value)} }

func tombstone(key string) batch.Record { return batch.Record{Key: []byte(key)} }

func prefixes(texts ...string) *wire.KeySelection {
	k := &wire.KeySelection{}
	for _, text := range texts {
		k.Filters = append(k.Filters, wire.KeyFilter{Kind: wire.FilterPrefix, Text: []byte(text)})
	}
	return k
}

func latest(texts ...string) *wire.KeySelection {
	k := prefixes(texts...)
	k.Latest = true
	return k
}

func selecting(o *wire.ConsumeOpen, k *wire.KeySelection) *wire.ConsumeOpen {
	o.Keys = k
	return o
}

// numbered returns n records whose keys are the prefix and a number.
func numbered(prefix string, n int) (records []batch.Record) {
	for i := range n {
		records = append(records, put(fmt.Sprint(prefix, i), "v"))
	}
	return records
}

// keyBroker is a manager with its metrics.
type keyBroker struct {
	*consume.Manager
	t   testing.TB
	reg *prometheus.Registry
}

func newKeyBroker(t testing.TB, cfg consume.Config) *keyBroker {
	reg := prometheus.NewRegistry()
	cfg.Partitions, cfg.Registerer = func(protocol.TopicID) int { return 1 }, reg
	b := &keyBroker{consume.New(cfg), t, reg}
	t.Cleanup(b.Close)
	return b
}

func (b *keyBroker) metric(name string) int {
	families, err := b.reg.Gather()
	require.NoError(b.t, err)
	for _, f := range families {
		if m := f.GetMetric()[0]; f.GetName() == "trunkline_feed_"+name {
			return int(m.GetCounter().GetValue() + m.GetGauge().GetValue())
		}
	}
	require.Fail(b.t, "no such metric", name)
	return 0
}

// keyStream is a stream that delivers only when the test says so. It checks that deliveries leave no holes.
type keyStream struct {
	framesink.Sink
	t  testing.TB
	c  *consume.Consumer
	ok wire.ConsumeOpenOK

	activation protocol.Activation
	next       protocol.Offset
	got        []keyed
	gaps       []wire.Gap
	caughtUp   []protocol.Offset
	frames     int
	bytes      int
	err        error
}

func (b *keyBroker) open(p consume.Partition, o *wire.ConsumeOpen) *keyStream {
	c, ok, err := b.Open(b.t.Context(), p, o)
	require.NoError(b.t, err)
	require.True(b.t, ok.Selects)
	b.t.Cleanup(c.Close)
	return &keyStream{t: b.t, c: c, ok: ok, next: ok.From}
}

func (s *keyStream) Activate(m *wire.Activate) { s.activation, s.next = m.Activation, m.From }

func (s *keyStream) Gap(m *wire.Gap) {
	require.Equal(s.t, s.next, m.From)
	s.gaps, s.next = append(s.gaps, *m), m.To
}

func (s *keyStream) CaughtUp(m *wire.CaughtUp) {
	require.Equal(s.t, s.next, m.Next)
	s.caughtUp = append(s.caughtUp, m.Next)
}

func (s *keyStream) BatchBuffer() []byte { return nil }

func (s *keyStream) Deliver(h wire.DeliverHeader, rest []byte) {
	s.frames, s.bytes = s.frames+1, s.bytes+len(rest)
	for len(rest) > 0 {
		b, more, err := batch.Split(rest)
		require.NoError(s.t, err)
		it, err := batch.Records(b, batch.ReadOptions{})
		require.NoError(s.t, err)
		bh := it.Header()
		if bh.BaseOffset > s.next || bh.Sparse && bh.BaseOffset < s.next || bh.Next() <= s.next {
			s.t.Fatalf("got [%d, %d) at offset %d", bh.BaseOffset, bh.Next(), s.next)
		}
		for r, ok := it.Next(); ok; r, ok = it.Next() {
			if it.Offset() >= s.next {
				s.got = append(s.got, keyed{it.Offset(), string(r.Key), string(r.Value)})
			}
		}
		require.NoError(s.t, it.Err())
		s.next, rest = bh.Next(), more
	}
	require.Equal(s.t, s.next, h.Next)
}

var cancelled = func() context.Context {
	ctx, cancel := context.WithCancel(context.Background())
	cancel()
	return ctx
}()

// step calls Fill once if Wait does not block, and reports whether it did.
func (s *keyStream) step() bool {
	if s.err != nil || s.c.Wait(cancelled) != nil {
		return false
	}
	s.err = s.c.Fill(s)
	return true
}

// drain steps until the broker has nothing more for the stream.
func (s *keyStream) drain() *keyStream {
	for synctest.Wait(); s.step(); {
		synctest.Wait()
	}
	return s
}

func (s *keyStream) keys() (keys []string) {
	for _, r := range s.got {
		keys = append(keys, r.key)
	}
	return keys
}

// fold returns the values that remain after the records.
func fold(records []keyed) map[string]string {
	values := map[string]string{}
	for _, r := range records {
		if values[r.key] = r.value; r.value == "" {
			delete(values, r.key)
		}
	}
	return values
}
