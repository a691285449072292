package consume_test

import (
	"io"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/trunkline/trunkline/internal/engine/consume"
	"github.com/trunkline/trunkline/internal/engine/consume/consumetest"
	"github.com/trunkline/trunkline/internal/engine/framesink"
	"github.com/trunkline/trunkline/internal/engine/state"
	"github.com/trunkline/trunkline/protocol"
	"github.com/trunkline/trunkline/protocol/wire"
)

func TestDeliveryKeepsWithinCredit(t *testing.T) {
	bubble(t, 1, func(t *testing.T, m *consume.Manager, p *consumetest.Partition) {
		p.Fill(100, 1, 1000)
		o := openReader()
		o.CreditBytes = 2500
		r := join(t, m, p, o)
		got := r.look()
		require.GreaterOrEqual(t, got.bytes, 2000)
		require.Less(t, got.bytes, 2500+1200, "at most one batch over")
		time.Sleep(time.Minute)
		require.Equal(t, got.bytes, r.look().bytes, "no credit, no records")
		for range 100 {
			r.c.Credit(1200)
		}
		require.EqualValues(t, 100, r.look().next)
		for range 10 {
			r.c.Credit(1 << 31) // more than is counted
		}
	})
}

func TestZeroCreditDeliversNothing(t *testing.T) {
	bubble(t, 1, func(t *testing.T, m *consume.Manager, p *consumetest.Partition) {
		p.Fill(1, 1, 10)
		o := openReader()
		o.CreditBytes = 0
		r := join(t, m, p, o)
		require.Zero(t, r.look().bytes)
		r.c.Credit(1)
		require.EqualValues(t, 1, r.look().next, "one whole batch always fits")
	})
}

func TestReaderStopsAtTheEndItSaw(t *testing.T) {
	bubble(t, 1, func(t *testing.T, m *consume.Manager, p *consumetest.Partition) {
		p.Fill(20, 10, 10)
		o := openReader()
		o.StopAtEnd, o.CreditBytes = true, 100
		r := join(t, m, p, o)
		require.EqualValues(t, 200, r.ok.Next)
		p.Fill(20, 10, 10)
		r.c.Credit(1 << 20)
		got := r.look()
		require.ErrorIs(t, got.err, io.EOF)
		require.EqualValues(t, 200, got.next)
		empty := openReader()
		empty.StopAtEnd, empty.From = true, wire.From{Kind: wire.FromLatest}
		require.ErrorIs(t, join(t, m, p, empty).look().err, io.EOF)
	})
}

// TestReplicaThatStartsIsNotRead: until it is ready its log looks shorter than it is, and a reader would end, or begin, too early.
func TestReplicaThatStartsIsNotRead(t *testing.T) {
	bubble(t, 1, func(t *testing.T, m *consume.Manager, p *consumetest.Partition) {
		p.Fill(20, 10, 10)
		p.Lose()
		o := openReader()
		o.AnyReplica, o.StopAtEnd, o.From = true, true, wire.From{Kind: wire.FromLatest}
		p.Starting(protocol.Errorf(protocol.CodeUnavailable, "starting"))
		_, _, err := m.Open(t.Context(), p, o)
		require.ErrorIs(t, err, &protocol.Error{Code: protocol.CodeUnavailable})
		p.Starting(nil)
		require.EqualValues(t, 200, join(t, m, p, o).ok.From)
	})
}

func TestStartPositions(t *testing.T) {
	bubble(t, 1, func(t *testing.T, m *consume.Manager, p *consumetest.Partition) {
		p.SetTime(1000)
		p.Fill(2, 10, 10)
		p.SetTime(2000)
		p.Fill(2, 10, 10)
		p.SetStart(10)
		for _, c := range []struct {
			from wire.From
			want protocol.Offset
			code protocol.Code
		}{
			{wire.From{Kind: wire.FromEarliest}, 10, 0},
			{wire.From{Kind: wire.FromLatest}, 40, 0},
			{wire.From{Kind: wire.FromOffset, Value: 33}, 33, 0},
			{wire.From{Kind: wire.FromOffset, Value: 40}, 40, 0},
			{wire.From{Kind: wire.FromOffset, Value: 41}, 0, protocol.CodeOffsetOutOfRange},
			{wire.From{Kind: wire.FromTime, Value: 1500}, 20, 0},
			{wire.From{Kind: wire.FromTime, Value: 1 << 63}, 40, 0},
			{wire.From{Kind: 9}, 0, protocol.CodeInvalidRequest},
		} {
			o := openReader()
			o.From = c.from
			if c.code != 0 {
				_, _, err := m.Open(t.Context(), p, o)
				require.ErrorIs(t, err, &protocol.Error{Code: c.code}, "%+v", c.from)
				continue
			}
			r := join(t, m, p, o)
			require.Equal(t, c.want, r.ok.From, "%+v", c.from)
			require.EqualValues(t, 40, r.look().next)
		}
	})
}

func TestFromCountsOnlyWhileTheSubscriptionIsNew(t *testing.T) {
	bubble(t, 1, func(t *testing.T, m *consume.Manager, p *consumetest.Partition) {
		p.Fill(1, 10, 10)
		o := openSub("a")
		o.From = wire.From{Kind: wire.FromOffset, Value: 6}
		join(t, m, p, o).hangUp()
		o.From = wire.From{Kind: wire.FromOffset, Value: 1 << 40}
		require.EqualValues(t, 6, join(t, m, p, o).ok.From)
	})
}

func TestBadOpenings(t *testing.T) {
	bubble(t, 1, func(t *testing.T, m *consume.Manager, p *consumetest.Partition) {
		for _, change := range []func(*wire.ConsumeOpen){
			func(o *wire.ConsumeOpen) { o.Subscription = "a/b" },
			func(o *wire.ConsumeOpen) { o.Consumer = "" },
			func(o *wire.ConsumeOpen) { o.AnyReplica = true },
			func(o *wire.ConsumeOpen) { o.StopAtEnd = true },
		} {
			o := openSub("a")
			change(o)
			_, _, err := m.Open(t.Context(), p, o)
			var pe *protocol.Error
			require.ErrorAs(t, err, &pe)
			require.False(t, pe.Code.Retryable())
		}
		p.FailWith(func(op string) error { return protocol.Errorf(protocol.CodeLimitExceeded, "full") })
		_, _, err := m.Open(t.Context(), p, openSub("a"))
		require.ErrorIs(t, err, &protocol.Error{Code: protocol.CodeLimitExceeded})
		_, all := m.Consumers(tp, "sub")
		require.Empty(t, all)
	})
}

func TestRetentionIsToldAsAGap(t *testing.T) {
	bubble(t, 1, func(t *testing.T, m *consume.Manager, p *consumetest.Partition) {
		p.Fill(10, 10, 10)
		a := join(t, m, p, openSub("a"))
		p.SetStart(40)
		time.Sleep(settle)
		got := a.look()
		require.Equal(t, wire.Gap{From: 0, To: 40}, got.gap)
		require.EqualValues(t, 100, got.next)
		require.NoError(t, a.ack(100))
		time.Sleep(settle)
		require.EqualValues(t, 100, a.look().ackOK.Offset)
	})
}

func TestGapUpToTheEnd(t *testing.T) {
	bubble(t, 1, func(t *testing.T, m *consume.Manager, p *consumetest.Partition) {
		p.Fill(10, 10, 10)
		o := openReader()
		o.CreditBytes = 0
		r := join(t, m, p, o)
		p.SetStart(100)
		r.c.Credit(1000)
		got := r.look()
		require.Equal(t, wire.Gap{From: 0, To: 100}, got.gap)
		p.Fill(1, 1, 1)
		require.EqualValues(t, 101, r.look().next)
	})
}

// TestGapBeyondTheEndOfAReader: retention passes the end at which a reader stops.
func TestGapBeyondTheEndOfAReader(t *testing.T) {
	bubble(t, 1, func(t *testing.T, m *consume.Manager, p *consumetest.Partition) {
		p.Fill(10, 10, 100)
		o := openReader()
		o.StopAtEnd, o.CreditBytes = true, 1
		r := join(t, m, p, o)
		require.EqualValues(t, 10, r.look().next)
		p.Fill(10, 10, 100)
		p.SetStart(150)
		r.c.Credit(1 << 20)
		got := r.look()
		require.Equal(t, wire.Gap{From: 10, To: 100}, got.gap)
		require.Equal(t, io.EOF, got.err)
	})
}

// TestSubscriptionThatWasToBeginBelowTheStart: the first consumer that becomes active is told what is missing, and no other one.
func TestSubscriptionThatWasToBeginBelowTheStart(t *testing.T) {
	bubble(t, 1, func(t *testing.T, m *consume.Manager, p *consumetest.Partition) {
		p.Fill(10, 10, 100)
		p.SetStart(60)
		o := openSub("a")
		o.From = wire.From{Kind: wire.FromOffset, Value: 25}
		a := join(t, m, p, o)
		time.Sleep(settle)
		require.Equal(t, wire.Gap{From: 25, To: 60}, a.look().gap)
		require.EqualValues(t, 100, a.look().next)
		a.hangUp()
		o = openSub("b")
		o.From = wire.From{Kind: wire.FromOffset, Value: 25}
		b := join(t, m, p, o)
		time.Sleep(settle)
		require.EqualValues(t, 100, b.look().next)
		require.Zero(t, b.look().gap)
	})
}

func TestDamageEndsTheStream(t *testing.T) {
	bubble(t, 1, func(t *testing.T, m *consume.Manager, p *consumetest.Partition) {
		p.Fill(3, 10, 10)
		p.Corrupt(15)
		r := join(t, m, p, openReader())
		require.ErrorIs(t, r.look().err, &protocol.Error{Code: protocol.CodeCorruptLog})
		require.Zero(t, r.look().bytes)
	})
}

// damaged has records at its start that cannot be read, until retention passes them while somebody waits for their repair.
type damaged struct{ *consumetest.Partition }

func (d damaged) Read(from protocol.Offset, most int, dst []byte) ([]byte, error) {
	if from < 10 {
		d.SetStart(10)
		return dst, protocol.Errorf(protocol.CodeCorruptLog, "no good copy")
	}
	return d.Partition.Read(from, most, dst)
}

func TestRetentionPassesDamage(t *testing.T) {
	bubble(t, 1, func(t *testing.T, m *consume.Manager, p *consumetest.Partition) {
		p.Fill(3, 10, 10)
		r := join(t, m, damaged{p}, openReader())
		synctest.Wait()
		require.NoError(t, r.look().err)
		require.Equal(t, wire.Gap{From: 0, To: 10}, r.look().gap)
		require.EqualValues(t, 30, r.look().next)
	})
}

// A consumer that never reads costs a bounded amount of memory, however often it is activated.
func TestControlFramesAreBounded(t *testing.T) {
	bubble(t, 1, func(t *testing.T, m *consume.Manager, p *consumetest.Partition) {
		owner, other := ownerOf(1, "a", "b")
		stuck, _, err := m.Open(t.Context(), p, openSub(other))
		require.NoError(t, err)
		defer stuck.Close()
		for range 3000 {
			fresh, _, err := m.Open(t.Context(), p, openSub(owner))
			require.NoError(t, err)
			time.Sleep(1100 * time.Millisecond)
			fresh.Close()
			time.Sleep(settle)
		}
		var sink framesink.Sink
		require.ErrorIs(t, stuck.Fill(&sink), protocol.ErrOverloaded)
		require.Less(t, sink.Len(), 66<<10)
	})
}

// A broker may lead all partitions of the largest topic, so a repeated notice must not count against a member.
func TestShareListsEachPartitionOnce(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		p := consumetest.New()
		_, err := p.Do(t.Context(), state.CursorOpen("sub", 0))
		require.NoError(t, err)
		m := consume.New(consume.Config{
			Partitions: func(protocol.TopicID) int { return 1 },
			Partition:  func(protocol.TopicPartition) (consume.Partition, bool) { return p, true },
		})
		defer m.Close()
		c, err := m.Join(&wire.Join{Topic: tp.Topic, Subscription: "sub", Consumer: "a", Positions: true})
		require.NoError(t, err)
		defer c.Close()
		for range protocol.MaxPartitions {
			m.BecameLeader(protocol.TopicPartition{Topic: tp.Topic})
		}
		var got, want framesink.Sink
		require.NoError(t, c.Fill(&got))
		want.Share(&wire.Share{Pending: true})
		want.Share(&wire.Share{Positioned: []protocol.Partition{0}, Pending: true})
		require.Equal(t, want, got)
	})
}

func TestAnAssignmentIsNotPendingAfterTheLeadership(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		f := newFleet(t, 1, 1)
		c, err := f.managers[0].Join(&wire.Join{Topic: tp.Topic, Subscription: "sub", Consumer: "a"})
		require.NoError(t, err)
		defer c.Close()
		f.parts[0].Lose()
		synctest.Wait()
		var got, want framesink.Sink
		require.NoError(t, c.Fill(&got))
		want.Share(&wire.Share{Pending: true})
		want.Share(&wire.Share{})
		require.Equal(t, want, got)
	})
}

// shareSink keeps the shares that a member is sent.
type shareSink struct {
	framesink.Sink
	shares []wire.Share
}

func (s *shareSink) Share(m *wire.Share) { s.shares = append(s.shares, *m) }

// A third consumer joins while the first is slow to hand over to the second. The names decide who gets the partition,
// so the test tries every order.
func TestAnAssignmentIsPendingDuringARevocation(t *testing.T) {
	assigned := 0
	for _, names := range []string{"abc", "acb", "bac", "bca", "cab", "cba"} {
		synctest.Test(t, func(t *testing.T) {
			f := newFleet(t, 1, 1)
			for _, name := range names[:2] {
				c, _, err := f.managers[0].Open(t.Context(), f.replica(0, 0), &wire.ConsumeOpen{
					Topic: tp.Topic, Subscription: "sub", Consumer: string(name), GraceMillis: 1000,
				})
				require.NoError(t, err)
				defer c.Close()
				time.Sleep(300 * time.Millisecond)
			}
			c, err := f.managers[0].Join(&wire.Join{Topic: tp.Topic, Subscription: "sub", Consumer: names[2:]})
			require.NoError(t, err)
			defer c.Close()
			var got shareSink
			for range 15 {
				time.Sleep(100 * time.Millisecond)
				require.NoError(t, c.Fill(&got))
			}
			for i, s := range got.shares {
				require.Equal(t, i < len(got.shares)-1, s.Pending, "%s: %v", names, got.shares)
				assigned += len(s.Partitions)
			}
		})
	}
	require.Positive(t, assigned)
}
