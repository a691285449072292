package native

import (
	"context"
	"io"
	"sync"
	"testing"
	"time"

	"github.com/prometheus/client_golang/prometheus/testutil"
	"github.com/stretchr/testify/require"

	"github.com/trunkline/trunkline/broker/internal/backend/backendtest"
	"github.com/trunkline/trunkline/broker/internal/transport"
	"github.com/trunkline/trunkline/broker/internal/transport/transporttest"
	"github.com/trunkline/trunkline/internal/budget"
	"github.com/trunkline/trunkline/internal/engine/consume/consumetest"
	"github.com/trunkline/trunkline/internal/testsize"
	"github.com/trunkline/trunkline/protocol"
	"github.com/trunkline/trunkline/protocol/batch"
	"github.com/trunkline/trunkline/protocol/frame"
	"github.com/trunkline/trunkline/protocol/wire"
)

func TestProduceAcksInOrder(t *testing.T) {
	simulate(t, func(t *testing.T) {
		w := newWorld(t, nil)
		c, _ := w.connect()
		l := w.produce(c, tp0, 7)
		const rounds, window = 200, protocol.MaxInFlightBatches
		for sent, acked := 0, 0; acked < rounds; {
			for ; sent < rounds && sent-acked < window/2; sent++ {
				l.batch(7, protocol.Sequence(sent*3), 3, 100)
			}
			a := l.wantAck()
			require.Equal(t, wire.ProduceAck{
				BaseSequence: protocol.Sequence(acked * 3), Count: 3, BaseOffset: protocol.Offset(acked * 3), Epoch: 1,
			}, a)
			acked++
		}
		l.batch(7, 0, 3, 100)
		require.True(t, l.wantAck().Duplicate)
		l.half()
		l.wantEnd()
		w.Partitions[tp0].Settle()
		require.EqualValues(t, rounds+1, testutil.ToFloat64(w.srv.cfg.Published.Batches))
		require.EqualValues(t, 1, testutil.ToFloat64(w.srv.cfg.Published.Duplicates))
		require.Zero(t, w.srv.cfg.Budgets().Publishes.Usage().Used)

		again := w.lane(c)
		again.send(protocol.KindProduceOpen, &wire.ProduceOpen{Topic: 1, Producer: 7})
		var ok wire.ProduceOpenOK
		again.want(protocol.KindProduceOpenOK, &ok)
		require.Equal(t, wire.ProduceOpenOK{Epoch: 1, NextSequence: rounds * 3}, ok)
	})
}

// slowStopStream lets its reader see the error of StopReading before that call returns.
type slowStopStream struct {
	*memStream
	stop  func()
	reset bool
}

func (s *slowStopStream) Read(p []byte) (int, error) {
	n, err := s.memStream.Read(p)
	if err != nil {
		err = io.ErrClosedPipe // not a timeout
	}
	return n, err
}

func (s *slowStopStream) StopReading(protocol.Code) {
	s.stop()
	time.Sleep(time.Millisecond)
}

func (s *slowStopStream) Reset(protocol.Code) { s.reset = true }

// A reset discards the refusal, so the client would send the batch again and could not tell its outcome.
func TestRefusalDoesNotResetTheStream(t *testing.T) {
	simulate(t, func(t *testing.T) {
		in := wire.AppendFrame(nil, protocol.KindProduceOpen, &wire.ProduceOpen{Topic: 1, Producer: 7})
		for _, sequence := range []protocol.Sequence{0, 5} {
			in = frame.Append(in, protocol.KindProduce, consumetest.MakeBatch(7, sequence, 1, 20))
		}
		c := &memConn{streams: make(chan transport.Stream, 2), answered: make(chan struct{})}
		c.ctx, c.end = context.WithCancel(context.Background())
		defer c.end()
		released := make(chan struct{})
		control := newMemStream(wire.AppendFrame(nil, protocol.KindHello, &hello), released, func() {})
		control.closed, control.answered = c.end, sync.OnceFunc(func() { close(c.answered) })
		s := &slowStopStream{memStream: newMemStream(in, make(chan struct{}), sync.OnceFunc(func() { close(released) }))}
		s.stop = func() { _ = s.SetReadDeadline(longAgo) }
		c.streams <- control
		c.streams <- s
		newConn(hostileServer(t), c).serve()
		require.NotZero(t, s.out.Len())
		require.False(t, s.reset)
	})
}

func TestLargeBatches(t *testing.T) {
	simulate(t, func(t *testing.T) {
		w := newWorld(t, nil)
		c, _ := w.connect()
		l := w.produce(c, tp0, 7)
		for i := range testsize.Pick(8, 2) {
			l.batch(7, protocol.Sequence(i*3), 3, 1<<20)
			require.Zero(t, l.wantAck().Code)
		}
		_, err := l.Write(frame.AppendHeader(nil, protocol.KindProduce, protocol.DefaultMaxBatchBytes+1))
		require.NoError(t, err)
		l.wantError(protocol.CodeBatchTooLarge)
	})
}

// TestRecordThatUnpacksToTooMuch: what readers need memory for is not what was sent.
func TestRecordThatUnpacksToTooMuch(t *testing.T) {
	simulate(t, func(t *testing.T) {
		w := newWorld(t, nil)
		c, _ := w.connect()
		l := w.produce(c, tp0, 7)
		for seq, size := range []int{protocol.DefaultMaxRecordBytes, 8 << 20} {
			b := batch.NewBuilder(batch.Zstd)
			require.NoError(t, b.Add(batch.Record{Value: make([]byte, size)}))
			raw, err := b.Build(nil, 7, 0, protocol.Sequence(seq))
			require.NoError(t, err)
			require.Less(t, len(raw), 10_000)
			_, err = l.Write(frame.Append(nil, protocol.KindProduce, raw))
			require.NoError(t, err)
		}
		require.Zero(t, l.wantAck().Code)
		l.wantError(protocol.CodeRecordTooLarge)
	})
}

func TestAnErrorAckIsTheLast(t *testing.T) {
	simulate(t, func(t *testing.T) {
		w := newWorld(t, nil)
		c, _ := w.connect()
		l := w.produce(c, tp0, 7)
		l.batch(7, 0, 2, 10)
		l.batch(7, 5, 2, 10) // a gap
		l.batch(7, 2, 2, 10) // would be right, but comes after an error
		require.Zero(t, l.wantAck().Code)
		a := l.wantAck()
		require.Equal(t, protocol.CodeOutOfSequence, a.Code)
		require.EqualValues(t, 5, a.BaseSequence)
		l.wantEnd()
	})
}

func TestLostLeadershipPointsElsewhere(t *testing.T) {
	simulate(t, func(t *testing.T) {
		w := newWorld(t, nil)
		c, _ := w.connect()
		l := w.produce(c, tp0, 7)
		w.Partitions[tp0].Lose()
		w.Leaders.Observe(wire.Leader{Topic: 1, Leader: 2, Epoch: 5})
		l.batch(7, 0, 1, 10)
		a := l.wantAck()
		require.Equal(t, protocol.CodeNotLeader, a.Code)
		require.EqualValues(t, 2, a.Leader)
		require.EqualValues(t, 5, a.Epoch)
		l.wantEnd()
		again := w.lane(c)
		again.send(protocol.KindProduceOpen, &wire.ProduceOpen{Topic: 1})
		require.EqualValues(t, 2, again.wantError(protocol.CodeNotLeader).Leader)
		elsewhere := w.lane(c)
		elsewhere.send(protocol.KindProduceOpen, &wire.ProduceOpen{Topic: 1, Partition: 3})
		require.EqualValues(t, 2, elsewhere.wantError(protocol.CodeNotLeader).Leader)
	})
}

// A batch that the partition refuses is answered after those it has taken, whenever they are.
func TestRefusedBatchWaitsForThoseBefore(t *testing.T) {
	simulate(t, func(t *testing.T) {
		w := newWorld(t, nil)
		c, _ := w.connect()
		p := w.Partitions[tp0]
		release := p.Hold()
		l := w.produce(c, tp0, 7)
		l.batch(7, 0, 1, 10)
		l.batch(7, 1, 1, 10)
		require.Eventually(t, func() bool { return p.Queued() == 1 }, patience, time.Millisecond)
		p.FailAppends(protocol.Errorf(protocol.CodeDiskReserve, "full"))
		l.batch(7, 2, 1, 10)
		require.Eventually(t, func() bool { return testutil.ToFloat64(w.srv.metrics.errors.WithLabelValues("disk_reserve")) == 1 },
			patience, time.Millisecond)
		release()
		require.Zero(t, l.wantAck().Code)
		require.Zero(t, l.wantAck().Code)
		require.Equal(t, protocol.CodeDiskReserve, l.wantAck().Code)
		l.wantEnd()
		require.Eventually(t, func() bool { return w.srv.cfg.Budgets().Publishes.Usage().Used == 0 }, patience, time.Millisecond)
	})
}

func TestBadBatchesEndTheStreamAfterTheAcksBefore(t *testing.T) {
	simulate(t, func(t *testing.T) {
		w := newWorld(t, nil)
		c, _ := w.connect()
		good := consumetest.MakeBatch(7, 0, 1, 10)
		damaged := consumetest.MakeBatch(7, 1, 1, 10)
		damaged[len(damaged)-1] ^= 1
		for name, bad := range map[string]struct {
			frame []byte
			code  protocol.Code
		}{
			"body CRC":       {frame.Append(nil, protocol.KindProduce, damaged), protocol.CodeCorruptBatch},
			"empty":          {frame.Append(nil, protocol.KindProduce, nil), protocol.CodeCorruptBatch},
			"wrong producer": {frame.Append(nil, protocol.KindProduce, consumetest.MakeBatch(8, 0, 1, 10)), protocol.CodeInvalidRequest},
			"wrong kind":     {wire.AppendFrame(nil, protocol.KindCredit, &wire.Credit{}), protocol.CodeUnexpectedFrame},
			"unknown kind":   {[]byte{0, 0, 0, 0, 250, 0, 0, 0}, protocol.CodeUnexpectedFrame},
			"cut off":        {frame.AppendHeader(nil, protocol.KindProduce, 100), protocol.CodeInvalidRequest},
		} {
			t.Log(name)
			l := w.produce(c, tp0, 7)
			_, err := l.Write(append(frame.Append(nil, protocol.KindProduce, good), bad.frame...))
			require.NoError(t, err)
			l.half()
			require.Zero(t, l.wantAck().Code)
			l.wantError(bad.code)
		}
		require.Eventually(t, func() bool { return w.srv.cfg.Budgets().Publishes.Usage().Used == 0 }, patience, time.Millisecond)
	})
}

func TestTooManyBatchesInFlight(t *testing.T) {
	simulate(t, func(t *testing.T) {
		w := newWorld(t, nil)
		c, _ := w.connect()
		release := w.Partitions[tp0].Hold()
		l := w.produce(c, tp0, 7)
		for i := range protocol.MaxInFlightBatches + 1 {
			l.batch(7, protocol.Sequence(i), 1, 10)
		}
		require.Eventually(t, func() bool { return testutil.ToFloat64(w.srv.metrics.errors.WithLabelValues("invalid_request")) == 1 },
			patience, time.Millisecond)
		release()
		for range protocol.MaxInFlightBatches {
			require.Zero(t, l.wantAck().Code)
		}
		l.wantError(protocol.CodeInvalidRequest)
	})
}

// A partition that does not take batches holds up its own streams and no others, on the same connection.
func TestStalledPartitionDoesNotStallOthers(t *testing.T) {
	simulate(t, func(t *testing.T) {
		w := newWorld(t, func(c *config) { c.Limits.InFlightBytes = 8 << 20 })
		c, ctl := w.connect()
		release := w.Partitions[tp0].Stall()
		defer release()
		var stalled []*lane
		for i := range 7 {
			l := w.produce(c, tp0, protocol.ProducerID(100+i))
			require.NoError(t, l.SetWriteDeadline(time.Now().Add(50*time.Millisecond)))
			b := frame.Append(nil, protocol.KindProduce, consumetest.MakeBatch(protocol.ProducerID(100+i), 0, 4, 900<<10))
			for range 3 {
				if _, err := l.Write(b); err != nil {
					break // pushed back
				}
			}
			stalled = append(stalled, l)
		}
		l := w.produce(c, tp1, 7)
		for i := range 50 {
			l.batch(7, protocol.Sequence(i), 1, 100<<10)
			require.Zero(t, l.wantAck().Code)
		}
		ping(t, ctl)
		require.LessOrEqual(t, w.srv.cfg.Budgets().Publishes.Usage().Used, budget.HardFactor*8<<20)
		for _, l := range stalled {
			l.Reset()
		}
		require.Eventually(t, func() bool { return w.srv.cfg.Budgets().Publishes.Usage().Used == 0 }, patience, time.Millisecond)
	})
}

// TestStalledPartitionDoesNotStallPipelines: a batch that was read while another one of its stream was in flight waits
// at the bound no longer than that one.
func TestStalledPartitionDoesNotStallPipelines(t *testing.T) {
	simulate(t, func(t *testing.T) {
		w := newWorld(t, func(c *config) { c.Limits.InFlightBytes = 8 << 20 })
		defer w.Partitions[tp0].Stall()()
		c, _ := w.connect()
		bound := w.srv.all()[0].inFlight
		for i := range protocol.ProducerID(3) {
			w.produce(c, tp0, 100+i).batch(100+i, 0, 4, 900<<10)
		}
		require.Eventually(t, func() bool { return bound.InUse() > 8<<20 }, patience, time.Millisecond)

		release := w.Partitions[tp1].Hold()
		defer release()
		l := w.produce(c, tp1, 7)
		for i := range protocol.Sequence(3) {
			l.batch(7, i, 1, 10)
		}
		require.Eventually(t, func() bool { return bound.Waiting() == 1 }, patience, time.Millisecond)
		release()
		for range 3 {
			require.Zero(t, l.wantAck().Code)
		}
	})
}

func TestClientsOfAStalledPartitionLeaveMemoryForOthers(t *testing.T) {
	simulate(t, func(t *testing.T) {
		shared := budget.NewPool("", "", 256<<10)
		w := newWorld(t, func(c *config) { c.Budgets.Publishes = shared })
		defer w.Partitions[tp0].Stall()()
		for id := range protocol.ProducerID(12) {
			c, _ := w.connect()
			w.produce(c, tp0, 100+id).batch(100+id, 0, 1, 24<<10)
		}
		require.Eventually(t, func() bool { return shared.Usage().Waiting == 8 }, patience, time.Millisecond)
		c, _ := w.connect()
		l := w.produce(c, tp1, 7)
		l.batch(7, 0, 1, 24<<10)
		require.Zero(t, l.wantAck().Code)
	})
}

// A client that announces batches and does not send them holds only its share of the broker's memory.
func TestAnnouncedBatchesKeepNobodyOut(t *testing.T) {
	simulate(t, func(t *testing.T) {
		shared := budget.NewPool("", "", 2<<20)
		w := newWorld(t, func(c *config) { c.Budgets.Publishes, c.Limits.BodyTimeout = shared, time.Hour })
		greedy, _ := w.connect()
		for id := range protocol.ProducerID(16) {
			_, err := w.produce(greedy, tp0, 100+id).Write(frame.AppendHeader(nil, protocol.KindProduce, 256<<10))
			require.NoError(t, err)
		}
		require.Eventually(t, func() bool { return shared.Usage().Waiting == 14 }, patience, time.Millisecond)
		c, _ := w.connect()
		l := w.produce(c, tp0, 7)
		for i := range 8 {
			l.batch(7, protocol.Sequence(i*3), 3, 64<<10)
			require.Zero(t, l.wantAck().Code)
		}
	})
}

func TestProducerThatVanishesLeavesNothing(t *testing.T) {
	simulate(t, func(t *testing.T) {
		w := newWorld(t, func(c *config) { c.Limits.HeartbeatLost = time.Second })
		c, _ := w.connect()
		release := w.Partitions[tp0].Hold()
		l := w.produce(c, tp0, 7)
		for i := range 10 {
			l.batch(7, protocol.Sequence(i), 1, 10)
		}
		c.Vanish()
		require.Eventually(t, func() bool { return w.srv.Connections() == 0 }, patience, 10*time.Millisecond)
		require.EqualValues(t, 1, testutil.ToFloat64(w.srv.metrics.lost))
		release()
		require.Eventually(t, func() bool { return w.srv.cfg.Budgets().Publishes.Usage().Used == 0 }, patience, time.Millisecond)
	})
}

func TestPanicEndsOneConnectionOnly(t *testing.T) {
	simulate(t, func(t *testing.T) {
		w := newWorld(t, nil)
		bad, _ := w.connect()
		good, ctl := w.connect()
		l := w.lane(bad)
		l.send(protocol.KindProduceOpen, &wire.ProduceOpen{Topic: 1, Producer: backendtest.PanicProducer})
		<-bad.Context().Done()
		code, _ := transporttest.CloseCode(context.Cause(bad.Context()))
		require.Equal(t, protocol.CodeInternal, code)
		require.EqualValues(t, 1, testutil.ToFloat64(w.srv.metrics.panics))
		ping(t, ctl)
		ok := w.produce(good, tp0, 7)
		ok.batch(7, 0, 1, 1)
		require.Zero(t, ok.wantAck().Code)
	})
}

func TestProduceOpenErrors(t *testing.T) {
	simulate(t, func(t *testing.T) {
		w := newWorld(t, nil)
		c, _ := w.connect()
		for _, x := range []struct {
			open wire.ProduceOpen
			code protocol.Code
		}{
			{wire.ProduceOpen{Topic: 9}, protocol.CodeUnavailable},
			{wire.ProduceOpen{Topic: 40}, protocol.CodeTopicNotFound},
			{wire.ProduceOpen{Topic: 1, Partition: 4}, protocol.CodePartitionUnknown},
		} {
			l := w.lane(c)
			l.send(protocol.KindProduceOpen, &x.open)
			l.wantError(x.code)
		}
		l := w.lane(c)
		_, err := l.Write(frame.Append(nil, protocol.KindProduceOpen, []byte{0xff, 0xff}))
		require.NoError(t, err)
		l.wantError(protocol.CodeInvalidRequest)
		_, err = l.Write([]byte("more"))
		if err == nil {
			_, err = io.ReadAll(l)
		}
		_ = err // the broker reads no more; how soon the client notices does not matter
	})
}

func TestFirstBatchIsNotRepeatedAfterAnEviction(t *testing.T) {
	simulate(t, func(t *testing.T) {
		w := newWorld(t, nil)
		c, _ := w.connect()
		publishOne := func(id protocol.ProducerID) {
			l := w.produce(c, tp0, id)
			l.batch(id, 0, 1, 10)
			require.Zero(t, l.wantAck().Code)
			l.half()
			l.wantEnd()
		}
		reopen := func(id protocol.ProducerID) *lane {
			l := w.lane(c)
			l.send(protocol.KindProduceOpen, &wire.ProduceOpen{Topic: tp0.Topic, Producer: id, UnansweredMillis: 60_000})
			return l
		}
		publishOne(1)
		reopen(2).want(protocol.KindProduceOpenOK, new(wire.ProduceOpenOK)) // Its batch has never arrived.
		const tableSize = 100
		for id := range protocol.ProducerID(tableSize) {
			publishOne(10 + id)
		}
		reopen(1).wantError(protocol.CodeProducerUnknown)
		reopen(10+tableSize-1).want(protocol.KindProduceOpenOK, new(wire.ProduceOpenOK))
	})
}
