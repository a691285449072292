package overload

import (
	"context"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/prometheus/client_golang/prometheus/testutil"
	"github.com/stretchr/testify/require"

	"github.com/trunkline/trunkline/protocol"
	"github.com/trunkline/trunkline/protocol/wire"
)

func newGate(t *testing.T, cfg Config) *Gate {
	g := New(cfg)
	t.Cleanup(g.Close)
	return g
}

func only(class int) func() Mix {
	return func() (mix Mix) {
		mix[class] = 1
		return mix
	}
}

// ask requests admission on a new flow, and returns a channel with the ticket once it is granted.
func ask(t *testing.T, g *Gate, partition protocol.Partition, class, bytes int) <-chan *Ticket {
	granted := make(chan *Ticket, 1)
	go func() {
		r := Request{Flow: new(Flow), Partition: protocol.TopicPartition{Partition: partition}, Account: "ann", Bytes: bytes}
		if ticket, err := g.Admit(t.Context(), r, only(class)); err == nil {
			granted <- ticket
		}
	}()
	synctest.Wait()
	return granted
}

func TestFourTimesTheCapacity(t *testing.T) {
	for name, obeys := range map[string]bool{"clients that obey notices": true, "clients that ignore them": false} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				const fsync = 2 * time.Millisecond
				m := newModel(t, fsync)
				// The target latency is a multiple of the unloaded one. A gate that starts under overload can only guess that from
				// its first commit, whose size depends on the order of the goroutines, so the urgent class runs alone at first.
				m.produce(obeys, map[int]float64{1: .2})
				m.run(200 * time.Millisecond)
				for _, load := range []map[int]float64{{8: .5}, {16: 1.3}, {24: 2}} {
					m.produce(obeys, load)
				}
				onset, _ := m.run(time.Second) // until the gate knows the capacity, its queue depends on the order of the first batches
				results, goodput := m.run(3 * time.Second)
				require.Greater(t, goodput, 0.85)
				require.Zero(t, onset[1].shed+results[1].shed)
				// An urgent record waits for the commit in progress and for its own. Each takes an fsync, and holds the limit plus one
				// batch for each of the gate's two shares and for the one that fills it. The limit is the target latency times
				// the estimated capacity, which bursts of answers raise by up to a fifth.
				const limitTime = (minQueue + 2*fsync) * 6 / 5
				const batchTime = 256 * modelRecord * time.Second / modelRate
				require.Less(t, results[1].p99(), 2*(fsync+limitTime+3*batchTime))
				require.NotEmpty(t, results[24].latencies, "the trickle")
				require.Greater(t, len(results[8].latencies), 2*len(results[16].latencies))
				require.Equal(t, wire.CauseQueue, m.gate.Status().Cause)
				require.Less(t, results[8].shed, len(results[8].latencies)/50)
				relayed := Unpack(m.gate.PackedNotice())
				require.True(t, relayed.Active())
				require.Zero(t, relayed.ReducePercent)

				m.endLoad()
				m.run(2 * time.Second)
				require.False(t, Unpack(m.gate.PackedNotice()).Active())
				m.run(episodeGap)
				require.Nil(t, m.gate.Status())
			})
		})
	}
}

func TestASingleClassIsNotHeldBack(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		m := newModel(t, 3*time.Millisecond)
		m.produce(true, map[int]float64{16: 2})
		m.run(4 * time.Second)
		require.Zero(t, testutil.CollectAndCount(m.gate.metrics.heldBytes), "no batch has waited")
		require.Nil(t, m.gate.Status())
		require.True(t, m.gate.Saturated())
	})
}

func TestAPauseIsNotOverload(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		m := newModel(t, 2*time.Millisecond)
		m.produce(true, map[int]float64{1: .02})
		m.produce(true, map[int]float64{24: .05})
		m.run(time.Second)
		m.set(func() { m.pause = 700 * time.Millisecond })
		results, _ := m.run(3 * time.Second)
		require.Zero(t, results[1].shed+results[24].shed)
	})
}

func TestControlTrafficDoesNotWaitBehindItsClass(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		g := newGate(t, Config{MaxBytes: 1000})
		g.measured.mixedAt = time.Now()
		urgent, more := <-ask(t, g, 0, 1, 1000), ask(t, g, 0, 1, 1000)
		var older []<-chan *Ticket
		for range 5 {
			older = append(older, ask(t, g, 0, 16, 1000))
		}
		granted := make(chan *Ticket, 1)
		go func() {
			ticket, _ := g.Admit(t.Context(), Request{Flow: new(Flow), Bytes: 100, Control: true}, only(16))
			granted <- ticket
		}()
		synctest.Wait()
		require.Empty(t, granted, "the share is earned by commits")
		urgent.End(true)
		synctest.Wait()
		require.Len(t, more, 1)
		require.Len(t, granted, 1)
		require.Empty(t, older[1])
	})
}

func TestUrgentBatchesOvertake(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		g := newGate(t, Config{MaxBytes: 1000})
		first := <-ask(t, g, 0, 10, 1000)
		bulk, normal := ask(t, g, 0, 30, 1000), ask(t, g, 0, 20, 1000)
		require.Empty(t, bulk)
		require.Empty(t, normal)
		urgent := ask(t, g, 0, 0, 10)
		require.Len(t, urgent, 1, "less urgent batches in flight do not count")
		(<-urgent).End(false)
		first.End(false)
		next := <-normal
		require.Empty(t, bulk)
		next.End(false)
		(<-bulk).End(false)
	})
}

func TestAWaiterThatGivesUpIsRefused(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		g := newGate(t, Config{MaxBytes: 1000})
		first := <-ask(t, g, 0, 10, 1000)
		ctx, cancel := context.WithTimeout(t.Context(), time.Millisecond)
		defer cancel()
		_, err := g.Admit(ctx, Request{Flow: new(Flow)}, only(30))
		require.ErrorIs(t, err, protocol.ErrOverloaded)
		first.End(true)
		require.Zero(t, g.total+g.waiting.Len())
	})
}

func TestAStalledPartitionHoldsUpOnlyItself(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		g := newGate(t, Config{MaxBytes: 1 << 20})
		stuck := <-ask(t, g, 0, 10, 2<<20)
		time.Sleep(time.Second)
		for range 300 {
			other := ask(t, g, 1, 30, 1000)
			require.Len(t, other, 1)
			time.Sleep(10 * time.Millisecond)
			(<-other).End(true)
			require.Nil(t, g.Status())
		}
		stuck.End(false)
	})
}

func TestASlowPartitionHoldsUpOnlyItself(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		g := newGate(t, Config{})
		ctx, stop := context.WithCancel(t.Context())
		link := make(chan struct{}, 1)
		var urgent sync.WaitGroup
		defer urgent.Wait()
		defer stop()
		for range 100 {
			urgent.Go(func() {
				for ctx.Err() == nil {
					ticket, _ := g.Admit(ctx, Request{Flow: new(Flow), Bytes: 10_000}, only(2))
					link <- struct{}{}
					time.Sleep(5 * time.Millisecond)
					<-link
					ticket.End(true)
				}
			})
		}
		for range 1000 {
			healthy := ask(t, g, 1, 30, 50_000)
			require.Len(t, healthy, 1)
			time.Sleep(3 * time.Millisecond)
			(<-healthy).End(true)
			require.Nil(t, g.Status())
		}
		require.NotZero(t, testutil.CollectAndCount(g.metrics.heldBytes), "the slow partition has reached the limit")
	})
}

func TestOnlyTheFloodIsReduced(t *testing.T) {
	for name, account := range map[string]string{"another account": "bolt", "the same account": "acme"} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				m := newModel(t, 2*time.Millisecond)
				quiet := m.connect(account, 1, true, map[int]float64{16: .02})
				m.run(200 * time.Millisecond)
				flood := m.connect("acme", 4, true, map[int]float64{16: 4})
				m.run(4 * time.Second)
				m.set(func() { require.Zero(t, quiet.shed) })
				_, goodput := m.run(2 * time.Second)
				require.Greater(t, goodput, 0.85)
				m.set(func() {
					require.Zero(t, quiet.shed)
					require.Less(t, quiet.p99(), 4*minQueue)
					require.True(t, m.notices.For(flood.connection).Active())
				})
			})
		})
	}
}

func TestStreamsAndConnectionsBuyNoLargerShare(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		m, load := newModel(t, 25*time.Millisecond), map[int]float64{16: 1}
		single, narrow, wide := m.connect("bolt", 1, false, load), m.connect("acme", 2, false, load), m.connect("acme", 8, false, load)
		m.run(2 * time.Second)
		m.run(3 * time.Second)
		m.set(func() {
			require.InEpsilon(t, len(single.latencies), len(narrow.latencies)+len(wide.latencies), 0.35)
			require.InEpsilon(t, len(narrow.latencies), len(wide.latencies), 0.35)
		})
	})
}

// slowPacer delays every batch by a second.
type slowPacer struct{}

func (slowPacer) Cause() string { return "replica" }

func (slowPacer) AwaitPublish(context.Context, protocol.TopicPartition, uint64, uint8, int) time.Duration {
	time.Sleep(time.Second)
	return time.Second
}

func TestPacingIsReportedWithoutANotice(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		g := newGate(t, Config{Pacer: slowPacer{}})
		(<-ask(t, g, 0, 20, 1000)).End(true)
		require.Equal(t, &wire.OverloadStatus{
			Cause: "replica", Class: 20, HeldBackTotal: 1, HeldBack: []wire.HeldBack{{Account: "ann", Class: 20, Bytes: 1000, WaitMillis: 1000}},
		}, g.Status())
		require.Zero(t, g.PackedNotice())
		require.False(t, g.Saturated())
	})
}

func TestOnlyMoreUrgentForwardedBatchesLimitASingleClass(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		g := newGate(t, Config{MaxBytes: 1000})
		first := <-ask(t, g, 0, 20, 1000)
		g.ObserveForwarded(only(31)())
		second := ask(t, g, 0, 20, 1000)
		require.Len(t, second, 1)
		g.ObserveForwarded(only(2)())
		third := ask(t, g, 0, 20, 1000)
		require.Empty(t, third)
		first.End(false)
		(<-second).End(false)
		(<-third).End(false)
	})
}

func TestSlowReadsCountOnlyIfTheBrokerIsTheReason(t *testing.T) {
	for name, c := range map[string]struct {
		scarce        string
		slow, notices int
	}{
		"slow links to an idle broker": {"", 2, 0}, "one slow link": {wire.CauseProcessor, 1, 0}, "scarce processors": {wire.CauseProcessor, 2, 2},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				g := newGate(t, Config{Scarce: func() string { return c.scarce }})
				for i := range 300 {
					n := i % 3
					r := Request{Flow: new(Flow), Connection: uint64(n), Bytes: bulkBytes}
					if n < c.slow {
						r.Flow.Receiving = 100 * time.Millisecond
					}
					ticket, err := g.Admit(t.Context(), r, only(10*n))
					require.NoError(t, err)
					time.Sleep(10 * time.Millisecond)
					ticket.End(true)
				}
				all, _ := g.Notices()
				require.Len(t, all, c.notices)
				require.Zero(t, all.For(0).ReducePercent+all.For(2).ReducePercent)
				require.Equal(t, c.notices > 0, all.For(1).ReducePercent > 90)
			})
		})
	}
}

func TestAQuietConnectionThatHasLeftCostsNoThroughput(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		g, flow := New(Config{}), new(Flow)
		defer g.Close()
		send := func(connection uint64, bytes int) (limit int) {
			ticket, err := g.Admit(t.Context(), Request{Flow: flow, Connection: connection, Bytes: bytes}, func() Mix { return Mix{16: bytes} })
			require.NoError(t, err)
			ticket.End(true)
			time.Sleep(period / 2)
			g.mu.Lock()
			defer g.mu.Unlock()
			return g.measured.limit
		}
		send(1, 100)
		var limits []int
		for range 8 {
			limits = append(limits, send(2, 2<<20))
		}
		require.Greater(t, limits[7], 10*limits[1])
	})
}
