package client_test

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/trunkline/trunkline/client"
	"github.com/trunkline/trunkline/client/internal/fakebroker"
	"github.com/trunkline/trunkline/protocol"
	"github.com/trunkline/trunkline/protocol/batch"
	"github.com/trunkline/trunkline/protocol/wire"
)

func TestPublish(t *testing.T) {
	simulate(t, func(t *testing.T) {
		fc := start(t, fakebroker.Config{})
		fc.CreateTopic("orders", 3)
		c := connect(t, fc)
		ctx := within(t)
		for _, k := range []client.Compression{client.NoCompression, client.Zstd, client.S2} {
			p, err := c.Producer(ctx, "orders", client.WithCompression(k))
			require.NoError(t, err)
			r, err := p.Publish(ctx, client.Record{
				Key: []byte("k"), Value: []byte(strings.Repeat("v", 1000)),
				Headers: []client.Header{{Key: "h", Value: []byte("x")}},
			})
			require.NoError(t, err)
			require.Equal(t, protocol.Partition(client.HashPartition([]byte("k"), 3)), r.Partition)
			require.Equal(t, protocol.Offset(k), r.Offset)
			require.Equal(t, protocol.Epoch(1), r.Epoch)
			require.Equal(t, protocol.Sequence(1), p.NextSequence(r.Partition))
			require.NoError(t, p.Close(ctx))
			_, err = p.Publish(ctx, client.Record{})
			require.ErrorIs(t, err, client.ErrClosed)
		}
	})
}

func TestSendCompletesInOrder(t *testing.T) {
	simulate(t, func(t *testing.T) {
		fc := start(t, fakebroker.Config{})
		fc.CreateTopic("t", 2)
		c := connect(t, fc)
		ctx := within(t)
		p, err := c.Producer(ctx, "t", client.WithBatchBytes(200), client.WithMaxInFlight(4))
		require.NoError(t, err)
		var got [2][]int
		const n = 500
		for i := range n {
			require.NoError(t, p.Send(ctx, record(i%2, i), func(r client.Receipt, err error) {
				require.NoError(t, err)
				require.Equal(t, protocol.Offset(len(got[i%2])), r.Offset)
				got[i%2] = append(got[i%2], i)
			}))
		}
		require.NoError(t, p.Close(ctx))
		for _, g := range got {
			require.Len(t, g, n/2)
			require.True(t, slices.IsSorted(g))
		}
	})
}

// TestNothingLingersAlone: a record waits for company only while a batch before it is owed an answer.
func TestNothingLingersAlone(t *testing.T) {
	simulate(t, func(t *testing.T) {
		fc := start(t, fakebroker.Config{})
		fc.CreateTopic("t", 1)
		c := connect(t, fc)
		ctx := within(t)
		p, err := c.Producer(ctx, "t", client.WithLinger(time.Hour))
		require.NoError(t, err)
		sent := make(chan error, 1)
		for i := range 3 { // each is answered before the next
			require.NoError(t, p.Send(ctx, record(0, i), func(_ client.Receipt, err error) { sent <- err }))
			select {
			case err := <-sent:
				require.NoError(t, err)
			case <-ctx.Done():
				require.Fail(t, "it lingers")
			}
		}
	})
}

// TestLeaderKilled kills the leader again and again while records flow: none is lost, repeated or out of
// order, and the pause is short because the new leader is pushed over a warm connection.
func TestLeaderKilled(t *testing.T) {
	simulate(t, func(t *testing.T) {
		fc := start(t, fakebroker.Config{})
		fc.CreateTopic("t", 1)
		c := connect(t, fc)
		ctx := within(t)
		p, err := c.Producer(ctx, "t")
		require.NoError(t, err)
		var acked atomic.Int64
		stop := make(chan struct{})
		var wg sync.WaitGroup
		wg.Go(func() {
			for i := 0; ; i++ {
				select {
				case <-stop:
					return
				default:
				}
				_, err := p.Publish(ctx, record(0, i))
				if err != nil {
					t.Errorf("publish %d: %v", i, err)
					return
				}
				acked.Add(1)
			}
		})
		for range 5 {
			waitFor(t, func() bool { return acked.Load() > 10 })
			leader := fc.Leader("t", 0)
			fc.Kill(leader)
			began := time.Now()
			fc.FailOver(leader)
			before := acked.Load()
			waitFor(t, func() bool { return acked.Load() > before+1 })
			t.Logf("pause %v", time.Since(began))
			require.Less(t, time.Since(began), time.Second)
			require.NoError(t, fc.Restart(leader)) // it is dialled at leisure, or when it leads again
		}
		close(stop)
		wg.Wait()
		require.Equal(t, sequence(int(acked.Load())), values(fc, "t", 0))
	})
}

func connectedTo(c *client.Client, id protocol.BrokerID) bool {
	for _, b := range c.Brokers() {
		if b.ID == id {
			return b.Connected
		}
	}
	return false
}

// connectToAll returns a client that is connected to each of three brokers, so that none of its streams is relayed.
func connectToAll(t *testing.T, fc *fakebroker.Cluster) *client.Client {
	t.Helper()
	c := connect(t, fc, client.WithWarmConnections(3))
	waitFor(t, func() bool { return connectedTo(c, 1) && connectedTo(c, 2) && connectedTo(c, 3) })
	return c
}

// waitFor polls, since what it waits for happens in other goroutines without a signal.
func waitFor(t testing.TB, ok func() bool) {
	t.Helper()
	require.Eventually(t, ok, patience, 2*time.Millisecond)
}

// TestHungLeader stops the leader: what is in flight moves as soon as another one is announced.
func TestHungLeader(t *testing.T) {
	simulate(t, func(t *testing.T) {
		fc := start(t, fakebroker.Config{})
		fc.CreateTopic("t", 3)
		c := connectToAll(t, fc) // a stream that the stopped broker relays would notice
		ctx := within(t)
		p, err := c.Producer(ctx, "t")
		require.NoError(t, err)
		for i := range 3 {
			publish(t, p, i, 0, 10)
		}
		leader := fc.Leader("t", 0)
		fc.Stop(leader)
		done := make(chan error, 1)
		require.NoError(t, p.Send(ctx, record(0, 10), func(_ client.Receipt, err error) { done <- err }))
		for i := range 20 { // the others do not notice
			began := time.Now()
			_, err := p.Publish(ctx, record(1+i%2, 10+i))
			require.NoError(t, err)
			require.Less(t, time.Since(began), 500*time.Millisecond)
		}
		fc.FailOver(leader)
		began := time.Now()
		require.NoError(t, <-done)
		require.Less(t, time.Since(began), 500*time.Millisecond)
		fc.Continue(leader)
		require.Equal(t, sequence(11), values(fc, "t", 0))
	})
}

// loses makes leaders read the batch that begins with a sequence, and lose it, until they are mended. read is called
// each time.
func loses(first protocol.Sequence, read func(), mended *atomic.Bool) func(protocol.TopicPartition, batch.Header) fakebroker.Fault {
	return func(_ protocol.TopicPartition, h batch.Header) (f fakebroker.Fault) {
		if h.BaseSequence == first && !mended.Load() {
			f.Action = fakebroker.Swallow
			read()
		}
		return f
	}
}

// TestUnknownKeepsItsPlace: a caller whose context ends while its record is in flight is told Unknown,
// later records come behind it, and it is appended once.
func TestUnknownKeepsItsPlace(t *testing.T) {
	simulate(t, func(t *testing.T) {
		ctx := within(t)
		short, cancel := context.WithCancel(ctx)
		defer cancel()
		var mended atomic.Bool
		fc := start(t, fakebroker.Config{Produce: loses(1, cancel, &mended)})
		fc.CreateTopic("t", 1)
		c := connect(t, fc)
		p, err := c.Producer(ctx, "t")
		require.NoError(t, err)
		publish(t, p, 0, 0, 1)

		_, err = p.Publish(short, record(0, 1))
		requireOutcome(t, err, client.Unknown)
		require.ErrorIs(t, err, context.Canceled)

		done := make(chan error, 1)
		require.NoError(t, p.Send(ctx, record(0, 2), func(_ client.Receipt, err error) { done <- err }))
		fc.FailOver(fc.Leader("t", 0))
		mended.Store(true)
		require.NoError(t, <-done)
		require.Equal(t, sequence(3), values(fc, "t", 0))
	})
}

// TestNotAppended: without a leader nothing is sent, so that the caller may be told so.
func TestNotAppended(t *testing.T) {
	simulate(t, func(t *testing.T) {
		fc := start(t, fakebroker.Config{})
		fc.CreateTopic("t", 2)
		c := connect(t, fc)
		ctx := within(t)
		p, err := c.Producer(ctx, "t")
		require.NoError(t, err)
		fc.Kill(fc.Leader("t", 0))

		short, cancel := context.WithTimeout(ctx, 100*time.Millisecond)
		defer cancel()
		results := make(chan client.PublishResults)
		go func() { results <- p.PublishAll(short, record(0, 0), record(0, 1), record(0, 2)) }()
		_, err = p.Publish(short, record(0, 10))
		for _, r := range <-results {
			requireOutcome(t, r.Err, client.NotAppended)
		}
		requireOutcome(t, err, client.NotAppended)
		t.Log(err)

		_, err = p.Publish(ctx, record(1, 0)) // the other partition does not care
		require.NoError(t, err)
		fc.FailOver(1)
		publish(t, p, 0, 0, 3)
		require.Equal(t, sequence(3), values(fc, "t", 0))
	})
}

func requireOutcome(t *testing.T, err error, o client.Outcome) {
	t.Helper()
	var pe *client.PublishError
	require.ErrorAs(t, err, &pe)
	require.Equal(t, o, pe.Outcome, "%v", err)
}

func TestBufferBoundBlocks(t *testing.T) {
	simulate(t, func(t *testing.T) {
		fc := start(t, fakebroker.Config{})
		fc.CreateTopic("t", 2)
		c := connect(t, fc)
		ctx := within(t)
		p, err := c.Producer(ctx, "t", client.WithBufferBytes(2000), client.WithBatchBytes(100))
		require.NoError(t, err)
		leader := fc.Leader("t", 0)
		fc.Kill(leader)
		const n = 200 // several times the bound
		var sent atomic.Int64
		done := make(chan error, 1)
		go func() {
			var err error
			for i := 0; i < n && err == nil; i++ {
				err = p.Send(ctx, record(0, i), nil)
				sent.Add(1)
			}
			done <- err
		}()
		waitFor(t, func() bool { return p.Blocked(0) == 1 })
		require.Less(t, sent.Load(), int64(n))
		short, cancel := context.WithTimeout(ctx, 50*time.Millisecond)
		defer cancel()
		err = p.Send(short, record(0, 0), nil)
		requireOutcome(t, err, client.NotAppended)
		require.ErrorIs(t, err, context.DeadlineExceeded)
		_, err = p.Publish(ctx, record(1, 0))
		require.NoError(t, err, "another partition is blocked")
		fc.FailOver(leader)
		require.NoError(t, <-done)
		require.NoError(t, p.Flush(ctx))
		require.Equal(t, sequence(n), values(fc, "t", 0))
	})
}

// TestMaxBlockSheds shows that who does not want to wait for room, or not for long, is told that the partition is busy,
// that nothing of what was refused gets into the log, and that nobody is refused when there is room again.
func TestMaxBlockSheds(t *testing.T) {
	for _, patience := range []time.Duration{-1, time.Millisecond} {
		runSimulated(t, patience.String(), func(t *testing.T) {
			fc := start(t, fakebroker.Config{})
			fc.CreateTopic("t", 1)
			c := connect(t, fc)
			ctx := within(t)
			p, err := c.Producer(ctx, "t", client.WithBufferBytes(2000), client.WithBatchBytes(100), client.WithMaxBlock(patience))
			require.NoError(t, err)
			publish(t, p, 0, 0, 1)
			leader := fc.Leader("t", 0)
			fc.Kill(leader)
			taken := 1
			for err == nil {
				if err = p.Send(ctx, record(0, taken), nil); err == nil {
					taken++
				}
			}
			require.ErrorIs(t, err, client.ErrBusy)
			require.ErrorContains(t, err, "2000 bytes")
			requireOutcome(t, err, client.NotAppended)
			_, err = p.Publish(ctx, record(0, taken))
			require.ErrorIs(t, err, client.ErrBusy)
			fc.FailOver(leader)
			require.NoError(t, p.Flush(ctx))
			publish(t, p, 0, taken, 1)
			require.Equal(t, sequence(taken+1), values(fc, "t", 0))
		})
	}
}

func TestRecordTooLarge(t *testing.T) {
	simulate(t, func(t *testing.T) {
		fc := start(t, fakebroker.Config{MaxRecordBytes: 1000, MaxBatchBytes: 1000})
		fc.CreateTopic("t", 1)
		c := connect(t, fc)
		ctx := within(t)
		p, err := c.Producer(ctx, "t")
		require.NoError(t, err)
		for _, size := range []int{2000, 950} { // the smaller one has no room in a batch, beside the batch's header
			_, err = p.Publish(ctx, client.Record{Value: make([]byte, size)})
			require.ErrorIs(t, err, client.ErrRecordTooLarge)
			require.ErrorContains(t, err, "limit of 920")
			requireOutcome(t, err, client.NotAppended)
		}
		_, err = p.Publish(ctx, client.Record{Partition: client.OnPartition(7)})
		require.ErrorIs(t, err, client.ErrPartitionUnknown)
		_, err = p.Publish(ctx, client.Record{Value: make([]byte, 900)})
		require.NoError(t, err)
	})
}

func TestNamedProducer(t *testing.T) {
	simulate(t, func(t *testing.T) {
		fc := start(t, fakebroker.Config{})
		fc.CreateTopic("t", 3)
		c1, c2 := connect(t, fc), connect(t, fc)
		ctx := within(t)
		p1, err := c1.Producer(ctx, "t", client.WithProducerName("billing"))
		require.NoError(t, err)
		for i := range 3 {
			publish(t, p1, i, 0, 5)
		}
		p2, err := c2.Producer(ctx, "t", client.WithProducerName("billing"))
		require.NoError(t, err)
		require.Equal(t, protocol.Sequence(5), p2.NextSequence(1))
		for i := range 3 { // whatever partition it tries first
			_, err = p1.Publish(ctx, record(i, 99))
			require.ErrorIs(t, err, client.ErrFenced)
			requireOutcome(t, err, client.NotAppended)
		}
		for i := range 3 {
			publish(t, p2, i, 5, 5)
			log := fc.Log("t", protocol.Partition(i))
			require.Equal(t, sequence(10), values(fc, "t", protocol.Partition(i)))
			for s, e := range log {
				require.Equal(t, protocol.Sequence(s), e.Sequence)
			}
		}
		id1, e1 := p1.ID()
		id2, e2 := p2.ID()
		require.Equal(t, id1, id2)
		require.Equal(t, e1+1, e2)

		_, err = c1.Producer(ctx, "t", client.WithProducerName("no spaces"))
		require.ErrorIs(t, err, client.ErrInvalidName)
	})
}

// TestNamedProducerNeedsAllLeaders: taking a name over is all or nothing within the deadline.
func TestNamedProducerNeedsAllLeaders(t *testing.T) {
	simulate(t, func(t *testing.T) {
		short, expire := context.WithCancelCause(within(t))
		defer expire(nil)
		fc := start(t, fakebroker.Config{Opening: func() { // it has its identity: the time is for the partitions
			time.AfterFunc(300*time.Millisecond, func() { expire(context.DeadlineExceeded) })
		}})
		fc.CreateTopic("t", 3)
		c := connect(t, fc)
		fc.Kill(2)
		_, err := c.Producer(short, "t", client.WithProducerName("x"))
		require.ErrorIs(t, err, context.DeadlineExceeded)
		require.ErrorContains(t, err, "open partition ") // the one without a leader, or one to which there was no connection in time
	})
}

// TestForgottenProducer: an idle anonymous producer that a partition forgot goes on, unnoticed.
func TestForgottenProducer(t *testing.T) {
	simulate(t, func(t *testing.T) {
		fc := start(t, fakebroker.Config{Nodes: 1})
		fc.CreateTopic("t", 1)
		lost := make(disconnects, 10)
		c := connect(t, fc, client.WithHooks(lost))
		p, err := c.Producer(within(t), "t")
		require.NoError(t, err)
		publish(t, p, 0, 0, 5)
		fc.Forget("t", 0)
		fc.DropConns(1)
		lost.await(t, 1)
		waitFor(t, func() bool { return p.NextSequence(0) == 0 }) // it has a new identity
		publish(t, p, 0, 5, 5)
		require.Equal(t, sequence(10), values(fc, "t", 0))
	})
}

// TestQuietProducerOutlastsItsEviction keeps the stream open, so that only the next batch reveals the eviction.
func TestQuietProducerOutlastsItsEviction(t *testing.T) {
	simulate(t, func(t *testing.T) {
		fc := start(t, fakebroker.Config{Nodes: 1})
		fc.CreateTopic("t", 1)
		p, err := connect(t, fc).Producer(within(t), "t")
		require.NoError(t, err)
		for round := range 3 {
			publish(t, p, 0, 5*round, 5)
			fc.Forget("t", 0)
		}
		require.Equal(t, sequence(15), values(fc, "t", 0))
	})
}

func TestFirstBatchIsNotRepeatedAfterAnEviction(t *testing.T) {
	simulate(t, func(t *testing.T) {
		var fc *fakebroker.Cluster
		var once sync.Once
		var opened atomic.Int32
		fc = start(t, fakebroker.Config{
			Nodes: 1,
			Produce: func(protocol.TopicPartition, batch.Header) (f fakebroker.Fault) {
				once.Do(func() { f.Action = fakebroker.LoseAck })
				return f
			},
			Opening: func() {
				if opened.Add(1) == 2 {
					fc.Forget("t", 0)
				}
			},
		})
		fc.CreateTopic("t", 1)
		p, err := connect(t, fc).Producer(within(t), "t")
		require.NoError(t, err)
		_, err = p.Publish(within(t), record(0, 0))
		requireOutcome(t, err, client.Unknown)
		publish(t, p, 0, 1, 2)
		require.Equal(t, sequence(3), values(fc, "t", 0))
	})
}

// TestLowerEpochIsAccepted covers a partition that was restored from an older copy, whose epoch stays lower.
func TestLowerEpochIsAccepted(t *testing.T) {
	simulate(t, func(t *testing.T) {
		var restored atomic.Bool
		fc := start(t, fakebroker.Config{Nodes: 1, Opened: func(ok *wire.ProduceOpenOK) {
			if restored.Load() {
				ok.Epoch--
			}
		}})
		fc.CreateTopic("t", 1)
		fc.Move("t", 0, 1, true)
		lost := make(disconnects, 10)
		p, err := connect(t, fc, client.WithHooks(lost)).Producer(within(t), "t", client.WithDeliveryTimeout(time.Minute))
		require.NoError(t, err)
		publish(t, p, 0, 0, 1)
		restored.Store(true)
		fc.DropConns(1)
		lost.await(t, 1)
		_, err = p.Publish(t.Context(), record(0, 1))
		require.NoError(t, err)
		require.Equal(t, sequence(2), values(fc, "t", 0))
	})
}

// TestDelayBeyondRetention checks that a producer refuses a record that retention may remove before it is due.
func TestDelayBeyondRetention(t *testing.T) {
	simulate(t, func(t *testing.T) {
		c := connect(t, start(t, fakebroker.Config{}))
		_, err := c.Admin().CreateTopic(within(t), "t", client.TopicSpec{TopicConfig: client.TopicConfig{Retention: time.Hour}})
		require.NoError(t, err)
		p, err := c.Producer(within(t), "t")
		require.NoError(t, err)
		delay := func(d time.Duration) error {
			_, err := p.Publish(within(t), client.Record{DeliverAfter: d})
			return err
		}
		require.ErrorContains(t, delay(2*time.Hour), "retention of 1h0m0s may remove it")
		require.NoError(t, delay(time.Minute))
	})
}

// disconnects are told of connections that ended: the next one may be there before anybody looks.
type disconnects chan disconnect

type disconnect struct {
	from protocol.BrokerID
	why  error
}

func (d disconnects) OnDisconnect(b protocol.BrokerID, _ string, err error) { d <- disconnect{b, err} }

// await waits until a connection to a broker has ended, and returns why.
func (d disconnects) await(t testing.TB, from protocol.BrokerID) error {
	t.Helper()
	for ctx := within(t); ; {
		select {
		case lost := <-d:
			if lost.from == from {
				return lost.why
			}
		case <-ctx.Done():
			require.FailNow(t, "the connection did not end", "broker %d", from)
		}
	}
}

// TestForgottenInFlight: if it had batches in flight their outcome is unknown, and those behind them get
// through.
func TestForgottenInFlight(t *testing.T) {
	simulate(t, func(t *testing.T) {
		var fc *fakebroker.Cluster
		var once sync.Once
		fc = start(t, fakebroker.Config{Produce: func(_ protocol.TopicPartition, h batch.Header) (f fakebroker.Fault) {
			if h.BaseSequence == 5 {
				once.Do(func() {
					fc.Forget("t", 0)
					f.Action = fakebroker.Swallow
				})
			}
			return f
		}})
		fc.CreateTopic("t", 1)
		c := connect(t, fc)
		ctx := within(t)
		p, err := c.Producer(ctx, "t")
		require.NoError(t, err)
		publish(t, p, 0, 0, 5)
		_, err = p.Publish(ctx, record(0, 5))
		requireOutcome(t, err, client.Unknown)
		publish(t, p, 0, 5, 5)
		require.Equal(t, sequence(10), values(fc, "t", 0))
	})
}

// TestDeliveryTimeout: the broker never takes the record with sequence 3. It is told by its sequence and not
// by the time, since a last attempt may still be on its way when the producer gives up, and would be appended:
// that is what Unknown means. The timeout is short for this record only, and once it was sent.
func TestDeliveryTimeout(t *testing.T) {
	for _, name := range []string{"", "named"} {
		runSimulated(t, "name="+name, func(t *testing.T) {
			var producer atomic.Pointer[client.Producer]
			hurry := sync.OnceFunc(func() { producer.Load().SetDeliveryTimeout(300 * time.Millisecond) })
			fc := start(t, fakebroker.Config{
				Produce: func(_ protocol.TopicPartition, h batch.Header) (f fakebroker.Fault) {
					if h.BaseSequence == 3 {
						hurry()
						f.Action = fakebroker.Swallow
					}
					return f
				},
			})
			fc.CreateTopic("t", 1)
			c := connect(t, fc)
			ctx := within(t)
			p, err := c.Producer(ctx, "t", client.WithDeliveryTimeout(time.Hour), client.WithProducerName(name))
			require.NoError(t, err)
			producer.Store(p)
			publish(t, p, 0, 0, 3)
			_, err = p.Publish(ctx, record(0, 99))
			requireOutcome(t, err, client.Unknown)
			require.ErrorContains(t, err, "delivery timeout")
			p.SetDeliveryTimeout(time.Hour)
			if name == "" { // the new identity counts from 0
				publish(t, p, 0, 3, 3)
				require.Equal(t, sequence(6), values(fc, "t", 0))
				return
			}
			_, err = p.Publish(ctx, record(0, 3))
			require.ErrorIs(t, err, client.ErrPoisoned)
			requireOutcome(t, err, client.NotAppended)
		})
	}
}

// TestRefusedBatch: a batch that no broker will take has an answer, and those behind it get through.
func TestRefusedBatch(t *testing.T) {
	for action, outcome := range map[fakebroker.Action]client.Outcome{
		fakebroker.Refuse:       client.NotAppended,
		fakebroker.RefuseStream: client.Unknown, // the broker does not say of which batch it speaks
	} {
		runSimulated(t, fmt.Sprint(outcome), func(t *testing.T) {
			var once sync.Once
			fc := start(t, fakebroker.Config{
				Produce: func(_ protocol.TopicPartition, h batch.Header) (f fakebroker.Fault) {
					if h.BaseSequence == 2 {
						once.Do(func() { f = fakebroker.Fault{Action: action, Code: protocol.CodeCorruptBatch} })
					}
					return f
				},
			})
			fc.CreateTopic("t", 1)
			c := connect(t, fc)
			ctx := within(t)
			p, err := c.Producer(ctx, "t")
			require.NoError(t, err)
			publish(t, p, 0, 0, 2)
			_, err = p.Publish(ctx, record(0, 99))
			require.ErrorIs(t, err, protocol.ErrCorruptBatch)
			requireOutcome(t, err, outcome)
			publish(t, p, 0, 2, 2)
			require.Equal(t, sequence(4), values(fc, "t", 0))
		})
	}
}

func TestTopicDeleted(t *testing.T) {
	simulate(t, func(t *testing.T) {
		fc := start(t, fakebroker.Config{})
		fc.CreateTopic("t", 2)
		c := connect(t, fc)
		ctx := within(t)
		p, err := c.Producer(ctx, "t")
		require.NoError(t, err)
		publish(t, p, 0, 0, 2)
		s, err := c.Subscribe(ctx, "t", "s")
		require.NoError(t, err)
		fc.DeleteTopic("t")
		fc.CreateTopic("t", 2)
		require.Eventually(t, func() bool {
			_, err := p.Publish(ctx, record(0, 0))
			return errors.Is(err, client.ErrTopicNotFound)
		}, patience, 10*time.Millisecond)
		_, err = p.Publish(ctx, record(1, 0)) // a partition it had not used
		require.ErrorIs(t, err, client.ErrTopicNotFound)
		for err = nil; err == nil; {
			_, err = s.Receive(ctx)
		}
		require.ErrorIs(t, err, client.ErrTopicNotFound)
		p, err = c.Producer(ctx, "t")
		require.NoError(t, err)
		publish(t, p, 0, 0, 1)
		_, err = c.Producer(ctx, "nope")
		require.ErrorIs(t, err, client.ErrTopicNotFound)
	})
}

func TestPartitionsAdded(t *testing.T) {
	simulate(t, func(t *testing.T) {
		fc := start(t, fakebroker.Config{})
		fc.CreateTopic("t", 1)
		c := connect(t, fc)
		ctx := within(t)
		p, err := c.Producer(ctx, "t")
		require.NoError(t, err)
		s, err := c.Subscribe(ctx, "t", "s", client.StartAt(client.Latest()))
		require.NoError(t, err)
		fc.AddPartitions("t", 3)
		waitFor(t, func() bool { return p.Partitions() == 3 })
		publish(t, p, 2, 0, 3)
		for i := range 3 {
			m, err := s.Receive(ctx)
			require.NoError(t, err)
			require.Equal(t, string(value(i)), string(m.Value))
			require.NoError(t, s.Ack(m))
		}
		require.NoError(t, s.Commit(ctx))
	})
}

// TestAddedPartitionsAreThere when the call that adds them has returned.
func TestAddedPartitionsAreThere(t *testing.T) {
	simulate(t, func(t *testing.T) {
		fc := start(t, fakebroker.Config{Nodes: 1})
		fc.CreateTopic("t", 1)
		c := connect(t, fc)
		p, err := c.Producer(within(t), "t")
		require.NoError(t, err)
		for n := 2; n < 20; n++ {
			_, err := c.Admin().AlterTopic(within(t), "t", client.TopicChange{Partitions: &n})
			require.NoError(t, err)
			publish(t, p, n-1, 0, 1)
		}
	})
}

// TestCloseFails: what can not be flushed has an answer when Close returns.
func TestCloseFails(t *testing.T) {
	simulate(t, func(t *testing.T) {
		ctx := within(t)
		read, cancel := context.WithCancel(ctx)
		fc := start(t, fakebroker.Config{Produce: loses(1, cancel, new(atomic.Bool))})
		fc.CreateTopic("t", 1)
		c := connect(t, fc)
		p, err := c.Producer(ctx, "t", client.WithMaxInFlight(1))
		require.NoError(t, err)
		publish(t, p, 0, 0, 1)
		var outcomes []client.Outcome
		note := func(_ client.Receipt, err error) {
			if pe, ok := errors.AsType[*client.PublishError](err); ok && errors.Is(err, client.ErrClosed) {
				outcomes = append(outcomes, pe.Outcome)
			}
		}
		require.NoError(t, p.Send(ctx, record(0, 1), note))
		<-read.Done()
		require.NoError(t, p.Send(ctx, record(0, 2), note))
		short, cancel := context.WithTimeout(ctx, 50*time.Millisecond)
		defer cancel()
		require.ErrorIs(t, p.Close(short), context.DeadlineExceeded)
		require.Equal(t, []client.Outcome{client.Unknown, client.NotAppended}, outcomes)
	})
}

func TestHooks(t *testing.T) {
	simulate(t, func(t *testing.T) {
		fc := start(t, fakebroker.Config{})
		fc.CreateTopic("t", 1)
		h := &hooks{}
		c := connect(t, fc, client.WithHooks(h))
		ctx := within(t)
		p, err := c.Producer(ctx, "t")
		require.NoError(t, err)
		publish(t, p, 0, 0, 10)
		fc.Move("t", 0, 2, true)
		publish(t, p, 0, 10, 10)
		require.NoError(t, p.Close(ctx))
		h.mu.Lock()
		defer h.mu.Unlock()
		require.Equal(t, 20, h.sent)
		require.Equal(t, 20, h.done)
		require.Equal(t, 20, h.batched)
		require.NotZero(t, h.connects)
		require.NotZero(t, h.leaders)
	})
}

type hooks struct {
	mu                                     sync.Mutex
	sent, done, batched, connects, leaders int
}

func (h *hooks) count(n *int, by int) {
	h.mu.Lock()
	defer h.mu.Unlock()
	*n += by
}

func (h *hooks) OnRecordSend(context.Context, string, *client.Record) { h.count(&h.sent, 1) }
func (h *hooks) OnRecordDone(string, *client.Record, client.Receipt, error) {
	h.count(&h.done, 1)
}
func (h *hooks) OnBatch(e client.BatchEvent) { h.count(&h.batched, e.Records) }
func (h *hooks) OnConnect(protocol.BrokerID, string, time.Duration) {
	h.count(&h.connects, 1)
}
func (h *hooks) OnLeaderChange(protocol.TopicPartition, protocol.BrokerID, protocol.Epoch) {
	h.count(&h.leaders, 1)
}

func TestSpread(t *testing.T) {
	simulate(t, func(t *testing.T) {
		fc := start(t, fakebroker.Config{})
		fc.CreateTopic("t", 4)
		c := connect(t, fc)
		ctx := within(t)
		p, err := c.Producer(ctx, "t")
		require.NoError(t, err)
		for range 100 {
			require.NoError(t, p.Send(ctx, client.Record{Value: make([]byte, 2000)}, nil))
		}
		require.NoError(t, p.Flush(ctx))
		for i := range 4 {
			require.NotEmpty(t, fc.Log("t", protocol.Partition(i)), fmt.Sprint(i))
		}
	})
}

// retries hears why streams are opened again.
type retries chan error

func (r retries) OnRetry(e client.RetryEvent) { r <- e.Err }

// TestARefusalIsHeardWhileWriting: a broker that refuses a batch reads no more, which meets whoever writes the next
// ones first.
func TestARefusalIsHeardWhileWriting(t *testing.T) {
	simulate(t, func(t *testing.T) {
		const times = 5
		var refused atomic.Int64
		fc := start(t, fakebroker.Config{Nodes: 1, Produce: func(protocol.TopicPartition, batch.Header) fakebroker.Fault {
			if refused.Add(1) > times {
				return fakebroker.Fault{}
			}
			return fakebroker.Fault{Action: fakebroker.Refuse, Code: protocol.CodeDiskReserve}
		}})
		fc.CreateTopic("t", 1)
		why := make(retries, 100)
		c := connect(t, fc, client.WithHooks(why))
		ctx := within(t)
		p, err := c.Producer(ctx, "t", client.WithBufferBytes(32<<20))
		require.NoError(t, err)
		for range 30 {
			require.NoError(t, p.Send(ctx, client.Record{Value: make([]byte, 900_000)}, nil))
		}
		require.NoError(t, p.Flush(ctx))
		require.Len(t, why, times)
		for range times {
			require.ErrorIs(t, <-why, protocol.ErrDiskReserve)
		}
	})
}
