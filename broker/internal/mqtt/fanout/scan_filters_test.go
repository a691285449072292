package fanout

import (
	"context"
	"fmt"
	"log/slog"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/trunkline/trunkline/internal/engine/consume/consumetest"
	"github.com/trunkline/trunkline/internal/engine/keyscan"
	"github.com/trunkline/trunkline/protocol"
	"github.com/trunkline/trunkline/protocol/batch"
	"github.com/trunkline/trunkline/protocol/wire"
)

// slowLeader takes a second for each read. Its record at offset i has the key "fleet/state/" and i modulo 5000.
type slowLeader struct {
	*consumetest.Partition
	ignoresFilters bool
	reads, bytes   int
}

func newSlowLeader(t *testing.T) (*slowLeader, *Hub) {
	l, records := &slowLeader{Partition: consumetest.New()}, make([]batch.Record, 100)
	for first := 0; first < 10_000; first += len(records) {
		for i := range records {
			records[i] = batch.Record{Key: fmt.Append(nil, "fleet/state/", (first+i)%5000)}
		}
		l.Write(records...)
	}
	info := &wire.TopicInfo{Partitions: make([]wire.PartitionInfo, 1)}
	h := New(Config{Read: l.read, Topic: func(protocol.TopicID) *wire.TopicInfo { return info }, Log: slog.New(slog.DiscardHandler)})
	t.Cleanup(h.Close)
	return l, h
}

func (l *slowLeader) read(ctx context.Context, r *wire.ReadPartition) (_ *wire.PartitionRecords, err error) {
	time.Sleep(time.Second)
	page := &wire.PartitionRecords{End: l.End()}
	switch {
	case r.MaxBytes == 0:
		return page, nil
	case r.From == page.End:
		<-ctx.Done()
		return nil, ctx.Err()
	case len(r.Filters) == 0 || l.ignoresFilters:
		page.Batches, err = l.Read(r.From, 10_000, nil)
	default:
		page.Batches, _, err = keyscan.Read(l, r.Filters, r.From, 1) // one record at a time
	}
	l.reads, l.bytes = l.reads+1, l.bytes+len(page.Batches)
	return page, err
}

type offsetSink []protocol.Offset

func (s *offsetSink) Offer(m *Message, _ []*Filter) bool {
	*s = append(*s, m.Offset)
	return true
}

func (*offsetSink) Fail(error) {}

func settleScans() {
	time.Sleep(time.Minute)
	synctest.Wait()
}

func TestReadersWithTheSameFilterShareFilteredReads(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		l, h := newSlowLeader(t)
		sinks := make([]offsetSink, 20)
		for i := range sinks {
			defer h.Open(1, []protocol.Offset{protocol.Offset(i)}, &sinks[i], &Filter{Pattern: "fleet/+/70"}).Close()
		}
		settleScans()
		for _, s := range sinks {
			require.Equal(t, offsetSink{70, 5070}, s)
		}
		require.Equal(t, 2, l.reads)
		require.Less(t, l.bytes, 500)
	})
}

func TestFilteredReadHidesNothingFromFiltersThatCameDuringIt(t *testing.T) {
	for _, ignoresFilters := range []bool{false, true} {
		for _, delay := range []time.Duration{1500 * time.Millisecond, 2500 * time.Millisecond} { // the first and second read
			synctest.Test(t, func(t *testing.T) {
				l, h := newSlowLeader(t)
				l.ignoresFilters = ignoresFilters
				var first, second offsetSink
				r := h.Open(1, []protocol.Offset{0}, &first, &Filter{Pattern: "fleet/+/70"})
				defer r.Close()
				time.Sleep(delay)
				r.Add(&Filter{Pattern: "fleet/state/4000", From: []protocol.Offset{6000}})
				defer h.Open(1, []protocol.Offset{0}, &second, &Filter{Pattern: "+/state/9/#"}).Close()
				settleScans()
				require.Equal(t, offsetSink{70, 5070, 9000}, first)
				require.Equal(t, offsetSink{9, 5009}, second)
				require.Equal(t, []protocol.Offset{10_000}, r.Position(nil))
			})
		}
	}
}
