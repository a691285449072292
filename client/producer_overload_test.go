package client_test

import (
	"context"
	"errors"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/trunkline/trunkline/client"
	"github.com/trunkline/trunkline/client/internal/fakebroker"
	"github.com/trunkline/trunkline/protocol"
	"github.com/trunkline/trunkline/protocol/attr"
	"github.com/trunkline/trunkline/protocol/batch"
	"github.com/trunkline/trunkline/protocol/wire"
)

var failFast = client.WithOverloadPolicy(client.OverloadFail)

// notice returns a notice that is valid for ten seconds.
func notice(class, percent uint8) wire.Overload {
	return wire.Overload{Sequence: 1, Class: class, ReducePercent: percent, ValidMillis: 10_000, Cause: "disk", DefaultClass: attr.DefaultPriority}
}

func classed(class uint8, i int) client.Record {
	r := record(0, i)
	r.Priority = client.AtPriority(class)
	return r
}

// overloadEvents is a [client.HookOverload] that keeps its events.
type overloadEvents struct {
	mu     sync.Mutex
	events []client.OverloadEvent
}

func (o *overloadEvents) OnOverload(_ context.Context, e client.OverloadEvent) {
	o.mu.Lock()
	defer o.mu.Unlock()
	o.events = append(o.events, e)
}

// loneProducer returns a producer for the topic "t", whose only partition broker 1 leads.
func loneProducer(t *testing.T, cfg fakebroker.Config, opts ...client.ProducerOption) (*fakebroker.Cluster, *client.Producer, *overloadEvents) {
	t.Helper()
	cfg.Nodes = 1
	fc, hook := start(t, cfg), new(overloadEvents)
	fc.CreateTopic("t", 1)
	p, err := connect(t, fc, client.WithHooks(hook)).Producer(within(t), "t", opts...)
	require.NoError(t, err)
	return fc, p, hook
}

// refusals sends a record 100 times, and returns how often it was refused and the longest run of refusals.
func refusals(t *testing.T, p *client.Producer, r client.Record) (refused, longestRun int) {
	t.Helper()
	run := 0
	for range 100 {
		if err := p.Send(t.Context(), r, nil); err != nil {
			require.ErrorIs(t, err, client.ErrOverloaded)
			refused, run = refused+1, run+1
		} else {
			run = 0
		}
		longestRun = max(longestRun, run)
	}
	require.NoError(t, p.Flush(within(t)))
	return refused, longestRun
}

func requireRefused(t *testing.T, percent int, p *client.Producer, r client.Record) {
	t.Helper()
	refused, _ := refusals(t, p, r)
	if percent == 0 {
		require.Zero(t, refused)
	}
	require.InDelta(t, percent, refused, 3)
}

func TestOverloadFailRefusesByClass(t *testing.T) {
	simulate(t, func(t *testing.T) {
		fc, p, hook := loneProducer(t, fakebroker.Config{}, failFast)
		fc.Overload(1, notice(10, 50))
		requireRefused(t, 0, p, classed(9, 0))
		half, longestRun := refusals(t, p, classed(10, 0))
		require.InDelta(t, 50, half, 3)
		require.LessOrEqual(t, longestRun, 2, "the refusals are spread evenly")
		most, _ := refusals(t, p, classed(11, 0))
		require.GreaterOrEqual(t, most, 99)
		require.Len(t, fc.Log("t", 0), 300-half-most)
		require.Len(t, hook.events, half+most)
		require.Equal(t, client.OverloadEvent{Topic: "t", Broker: 1, Cause: "disk", Class: 10, Refused: true}, hook.events[0])

		began := time.Now()
		err := errors.Join(p.Send(t.Context(), classed(20, 0), nil), p.Send(t.Context(), classed(20, 0), nil))
		require.Zero(t, time.Since(began))
		var failed *client.PublishError
		require.ErrorAs(t, err, &failed)
		require.Equal(t, client.NotAppended, failed.Outcome)
		var why *client.OverloadError
		require.ErrorAs(t, err, &why)
		require.Equal(t, client.OverloadError{Broker: 1, Cause: "disk", Class: 20, RetryAfter: why.RetryAfter}, *why)
		require.InDelta(t, 7.5, why.RetryAfter.Seconds(), 2.6, "half to all of the notice's validity")
	})
}

func TestOverloadFailKeepsATrickle(t *testing.T) {
	simulate(t, func(t *testing.T) {
		fc, p, _ := loneProducer(t, fakebroker.Config{}, failFast)
		fc.Overload(1, notice(10, 50))
		for range 200 {
			refusals(t, p, classed(31, 0))
			time.Sleep(10 * time.Millisecond)
		}
		require.InDelta(t, 19, len(fc.Log("t", 0)), 3, "ten records a second")
	})
}

func TestOverloadNoticesEnd(t *testing.T) {
	ends := map[string]func(*fakebroker.Cluster){
		"by a later one": func(fc *fakebroker.Cluster) { fc.Overload(1, wire.Overload{Sequence: 6, Class: 31, ValidMillis: 1000}) },
		"by expiry":      func(*fakebroker.Cluster) { time.Sleep(10 * time.Second) },
	}
	for name, end := range ends {
		runSimulated(t, name, func(t *testing.T) {
			fc, p, _ := loneProducer(t, fakebroker.Config{}, failFast)
			current := notice(10, 50)
			current.Sequence = 5
			fc.Overload(1, current)
			fc.Overload(1, notice(31, 0))
			requireRefused(t, 100, p, classed(20, 0)) // the stale notice has not ended the overload
			end(fc)
			requireRefused(t, 0, p, classed(20, 0))
			fc.Overload(1, notice(0, 100))
			requireRefused(t, 0, p, classed(20, 0)) // nor does a stale one begin it again
		})
	}
}

func TestOverloadUsesTheClassesOfTheIdentity(t *testing.T) {
	simulate(t, func(t *testing.T) {
		fc, p, _ := loneProducer(t, fakebroker.Config{}, failFast)
		m := notice(20, 50)
		m.DefaultClass = 25
		fc.Overload(1, m)
		requireRefused(t, 100, p, record(0, 0))
		requireRefused(t, 0, p, client.Record{Headers: []client.Header{{Key: attr.Priority, Value: []byte("16")}}})
		m.MostUrgentClass = 20
		fc.Overload(1, m)
		requireRefused(t, 50, p, classed(0, 0))
	})
}

func TestProducerPriority(t *testing.T) {
	simulate(t, func(t *testing.T) {
		_, c, _ := filled(t, 1, 0)
		_, err := c.Producer(within(t), "t", client.WithPriority(client.AtPriority(32)))
		require.ErrorContains(t, err, "priority 32")
		p, err := c.Producer(within(t), "t", client.WithPriority(client.AtPriority(3)))
		require.NoError(t, err)
		require.NoError(t, p.PublishAll(within(t), record(0, 0), classed(7, 1)).FirstErr())
		s, err := c.Subscribe(within(t), "t", "s")
		require.NoError(t, err)
		got := receive(t, s, 2)
		require.Equal(t, []uint8{3, 7}, []uint8{got[0].Priority.Level(), got[1].Priority.Level()})
	})
}

// TestOverloadAppliesToTheLeader uses a client that has no connection to the overloaded leader at first.
func TestOverloadAppliesToTheLeader(t *testing.T) {
	simulate(t, func(t *testing.T) {
		fc := start(t, fakebroker.Config{})
		fc.CreateTopic("t", 3)
		c := connect(t, fc)
		p, err := c.Producer(within(t), "t", failFast)
		require.NoError(t, err)
		far := 0
		for connectedTo(c, fc.Leader("t", protocol.Partition(far))) {
			far++
		}
		leader := fc.Leader("t", protocol.Partition(far))
		fc.Overload(leader, notice(10, 50))
		requireRefused(t, 100, p, record(far, 0))
		requireRefused(t, 0, p, record((far+1)%3, 0))
		requireRefused(t, 0, p, client.Record{Value: make([]byte, 4<<10)}) // it may go anywhere
		fc.Move("t", protocol.Partition(far), leader%3+1, true)
		time.Sleep(time.Second)
		requireRefused(t, 0, p, record(far, 0))
	})
}

func TestOverloadDelayKeepsOrderAndATrickle(t *testing.T) {
	simulate(t, func(t *testing.T) {
		fc, p, hook := loneProducer(t, fakebroker.Config{})
		m := notice(10, 50)
		m.ValidMillis = 2000
		fc.Overload(1, m)
		var sender sync.WaitGroup
		sender.Go(func() {
			for i := range 200 {
				require.NoError(t, p.Send(t.Context(), classed(uint8(20*(i%2)), i), nil))
			}
		})
		time.Sleep(time.Second)
		require.InDelta(t, 2*9, len(fc.Log("t", 0)), 4, "each second record waits for the trickle")
		sender.Wait()
		require.NoError(t, p.Flush(within(t)))
		require.Equal(t, sequence(200), values(fc, "t", 0))
		first := hook.events[0]
		require.Equal(t, client.OverloadEvent{Topic: "t", Broker: 1, Cause: "disk", Class: 20, Delay: first.Delay}, first)
		require.GreaterOrEqual(t, first.Delay, 100*time.Millisecond)
	})
}

func TestOverloadDelayEnds(t *testing.T) {
	simulate(t, func(t *testing.T) {
		fc, p, hook := loneProducer(t, fakebroker.Config{})
		fc.Overload(1, notice(10, 50))
		ctx, cancel := context.WithTimeout(t.Context(), 50*time.Millisecond)
		defer cancel()
		_, err := p.Publish(ctx, classed(20, 0))
		require.ErrorIs(t, err, context.DeadlineExceeded)
		require.ErrorIs(t, err, client.ErrOverloaded)
		require.True(t, hook.events[0].Refused)

		blocked := make(chan error)
		go func() { blocked <- p.Send(t.Context(), classed(20, 0), nil) }()
		synctest.Wait()
		_, err = p.Publish(within(t), classed(0, 1))
		require.NoError(t, err)
		require.Equal(t, 1, p.Blocked(0), "the urgent record has overtaken the blocked caller")
		require.NoError(t, p.Close(within(t)))
		require.ErrorIs(t, <-blocked, client.ErrClosed)
		require.Len(t, fc.Log("t", 0), 1)
	})
}

func TestOverloadDelayObeysMaxBlock(t *testing.T) {
	simulate(t, func(t *testing.T) {
		fc, p, _ := loneProducer(t, fakebroker.Config{}, client.WithMaxBlock(-1))
		fc.Overload(1, notice(10, 50))
		require.NoError(t, p.Send(t.Context(), classed(20, 0), nil), "the trickle")
		err := p.Send(t.Context(), classed(20, 1), nil)
		require.ErrorIs(t, err, client.ErrBusy)
		require.ErrorIs(t, err, client.ErrOverloaded)
	})
}

// slowBroker appends a record in a millisecond.
func slowBroker() fakebroker.Config {
	return fakebroker.Config{Produce: func(_ protocol.TopicPartition, h batch.Header) fakebroker.Fault {
		time.Sleep(time.Duration(h.Count) * time.Millisecond)
		return fakebroker.Fault{}
	}}
}

// TestUrgentRecordsFindAShortQueue saturates a partition with a producer whose buffer holds eight seconds of records.
func TestUrgentRecordsFindAShortQueue(t *testing.T) {
	limits := map[string]struct {
		begin   func(*testing.T, *fakebroker.Cluster, *client.Producer)
		latency time.Duration
	}{
		"under a notice": {func(_ *testing.T, fc *fakebroker.Cluster, _ *client.Producer) { fc.Overload(1, notice(20, 100)) }, 100 * time.Millisecond},
		"with mixed classes": {func(t *testing.T, _ *fakebroker.Cluster, p *client.Producer) {
			require.NoError(t, p.PublishAll(within(t), classed(0, 0)).FirstErr())
		}, 300 * time.Millisecond},
	}
	for name, limit := range limits {
		runSimulated(t, name, func(t *testing.T) {
			fc, p, _ := loneProducer(t, slowBroker())
			limit.begin(t, fc, p)
			var stop atomic.Bool
			var sender sync.WaitGroup
			sender.Go(func() {
				for bulk := (client.Record{Value: make([]byte, 1000), Priority: client.AtPriority(20)}); !stop.Load(); {
					require.NoError(t, p.Send(t.Context(), bulk, nil))
				}
			})
			time.Sleep(3 * time.Second)
			require.Greater(t, len(fc.Log("t", 0)), 2700, "the broker was never idle")
			began := time.Now()
			_, err := p.Publish(within(t), classed(0, 0))
			require.NoError(t, err)
			require.Less(t, time.Since(began), limit.latency)
			stop.Store(true)
			sender.Wait()
		})
	}
}

// TestSendInACallbackIsNotHeldBack: the callback would wait for an acknowledgement that its own goroutine has to read.
func TestSendInACallbackIsNotHeldBack(t *testing.T) {
	simulate(t, func(t *testing.T) {
		fc, p, _ := loneProducer(t, fakebroker.Config{})
		fc.Overload(1, notice(10, 50))
		began := time.Now()
		require.NoError(t, p.Send(t.Context(), classed(0, 0), func(client.Receipt, error) {
			for i := range 20 {
				require.NoError(t, p.Send(t.Context(), classed(20, i), nil))
			}
		}))
		require.NoError(t, p.Flush(within(t)))
		require.Less(t, time.Since(began), 100*time.Millisecond)
	})
}

func TestUrgentRecordsEndALongLinger(t *testing.T) {
	simulate(t, func(t *testing.T) {
		fc, p, _ := loneProducer(t, fakebroker.Config{Produce: func(protocol.TopicPartition, batch.Header) fakebroker.Fault {
			time.Sleep(time.Second)
			return fakebroker.Fault{}
		}}, client.WithLinger(time.Minute))
		require.NoError(t, p.Send(t.Context(), classed(20, 0), nil))
		time.Sleep(100 * time.Millisecond)
		require.NoError(t, p.Send(t.Context(), classed(0, 1), nil))
		time.Sleep(100 * time.Millisecond)
		require.NoError(t, p.Send(t.Context(), classed(20, 2), nil))
		time.Sleep(1900 * time.Millisecond)
		require.Equal(t, sequence(2), values(fc, "t", 0), "the urgent record has left without the one after it")
	})
}

func TestOverloadHoldsBackTransactions(t *testing.T) {
	simulate(t, func(t *testing.T) {
		fc, _, _ := loneProducer(t, fakebroker.Config{})
		delaying, failing := connect(t, fc), connect(t, fc, client.WithClientOverloadPolicy(client.OverloadFail))
		fc.Overload(1, notice(10, 50))
		transact := func(c *client.Client, first, second uint8) error {
			return c.Transact(within(t), func(tx *client.Transaction) error {
				return errors.Join(tx.Publish("t", classed(first, 0)), tx.Publish("t", classed(second, 1)))
			})
		}
		require.NoError(t, transact(failing, 20, 0), "the most urgent record decides")
		began := time.Now()
		require.NoError(t, transact(delaying, 20, 20))
		require.GreaterOrEqual(t, time.Since(began), 100*time.Millisecond)
		require.Len(t, fc.Log("t", 0), 4)
		require.ErrorIs(t, errors.Join(transact(failing, 20, 20), transact(failing, 20, 20)), client.ErrOverloaded)
	})
}

func TestOverloadSparesLocksAndSmallBucketWrites(t *testing.T) {
	simulate(t, func(t *testing.T) {
		fc, _, _ := loneProducer(t, fakebroker.Config{})
		fc.CreateCompactedTopic("b", 1, wire.TopicConfig{})
		b, err := connect(t, fc).Bucket(within(t), "b")
		require.NoError(t, err)
		s, err := b.NewSession(client.WithSessionTTL(time.Second))
		require.NoError(t, err)
		fc.Overload(1, notice(10, 50))
		began := time.Now()
		var large sync.WaitGroup
		large.Go(func() {
			for range 20 {
				_, err := b.Put(within(t), "large", make([]byte, 10_000))
				require.NoError(t, err)
			}
		})
		for range 20 {
			_, err := b.Create(within(t), "lock", nil, client.WithSession(s))
			require.NoError(t, err)
			require.NoError(t, b.Delete(within(t), "lock"))
		}
		require.Less(t, time.Since(began), 500*time.Millisecond)
		large.Wait()
		require.GreaterOrEqual(t, time.Since(began), 2*time.Second, "large writes get only the trickle")
		require.NoError(t, s.Err())
	})
}

func TestRepliesHaveThePriorityOfTheirRequest(t *testing.T) {
	simulate(t, func(t *testing.T) {
		fc, _, _ := loneProducer(t, fakebroker.Config{})
		c := connect(t, fc, client.WithClientOverloadPolicy(client.OverloadFail))
		s, err := c.Subscribe(within(t), "t", "s")
		require.NoError(t, err)
		fc.Overload(1, notice(10, 50))
		var responder sync.WaitGroup
		defer responder.Wait() // the reply can reach the requester before its acknowledgement reaches the responder
		responder.Go(func() {
			_, err := c.Reply(within(t), receive(t, s, 1)[0], client.Record{})
			require.NoError(t, err)
		})
		reply, err := c.Request(within(t), "t", classed(2, 0))
		require.NoError(t, err)
		require.Equal(t, client.AtPriority(2), reply.Priority)
	})
}

func TestUrgentRecordsFindRoomInAFullBuffer(t *testing.T) {
	for name, policy := range map[string]client.OverloadPolicy{"delay": client.OverloadDelay, "fail": client.OverloadFail} {
		runSimulated(t, name, func(t *testing.T) {
			_, p, _ := loneProducer(t, slowBroker(), client.WithBufferBytes(80<<10), client.WithMaxBlock(-1), client.WithOverloadPolicy(policy))
			require.NoError(t, p.PublishAll(within(t), classed(0, 0), classed(8, 0)).FirstErr())
			for _, class := range []uint8{20, 8, 0} {
				var err error
				accepted := -1
				for ; err == nil; accepted++ {
					err = p.Send(t.Context(), client.Record{Value: make([]byte, 200), Priority: client.AtPriority(class)}, nil)
				}
				require.ErrorIs(t, err, client.ErrBusy)
				require.GreaterOrEqual(t, accepted, 3, "class %d", class)
			}
			require.NoError(t, p.Flush(within(t)))
		})
	}
}

// TestOverloadKeepsSequencesAcrossAFailover refuses some records of a named producer, and moves the partition while
// others are in flight.
func TestOverloadKeepsSequencesAcrossAFailover(t *testing.T) {
	simulate(t, func(t *testing.T) {
		fc := start(t, slowBroker())
		fc.CreateTopic("t", 1)
		p, err := connect(t, fc).Producer(within(t), "t", failFast, client.WithProducerName("p"))
		require.NoError(t, err)
		leader := fc.Leader("t", 0)
		fc.Overload(leader, notice(10, 50))
		refused := 0
		for i := range 200 {
			for p.Send(t.Context(), classed(10, i), nil) != nil {
				refused++
				time.Sleep(100 * time.Microsecond)
			}
			if i == 100 {
				fc.Move("t", 0, leader%3+1, true)
			}
		}
		require.NoError(t, p.Flush(within(t)))
		require.Greater(t, refused, 90)
		require.Equal(t, sequence(200), values(fc, "t", 0))
	})
}

func TestOverloadNeverRefusesATransactionThatAcknowledges(t *testing.T) {
	simulate(t, func(t *testing.T) {
		fc, p, _ := loneProducer(t, fakebroker.Config{})
		fc.CreateTopic("out", 1)
		require.NoError(t, p.PublishAll(within(t), record(0, 0), record(0, 1), record(0, 2)).FirstErr())
		c := connect(t, fc, client.WithClientOverloadPolicy(client.OverloadFail))
		s, err := c.Subscribe(within(t), "t", "s")
		require.NoError(t, err)
		fc.Overload(1, notice(10, 50))
		began := time.Now()
		for i, m := range receive(t, s, 3) {
			require.NoError(t, c.Transact(within(t), func(tx *client.Transaction) error {
				return errors.Join(tx.Publish("out", classed(20, i)), tx.Ack(m))
			}))
		}
		require.GreaterOrEqual(t, time.Since(began), 300*time.Millisecond)
		require.Equal(t, sequence(3), values(fc, "out", 0))
	})
}
