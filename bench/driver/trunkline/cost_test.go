package trunkline

import (
	"context"
	"crypto/rand"
	"fmt"
	"path/filepath"
	"runtime/metrics"
	"sync"
	"sync/atomic"
	"syscall"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/trunkline/trunkline/bench/driver"
)

// These benchmarks tell what a message costs the client library with this driver, down to the socket: the broker is another process.

func BenchmarkPublish(b *testing.B) {
	for _, c := range []struct{ size, producers, inFlight int }{{256, 4, pipelined}, {1024, 4, pipelined}, {256, 1, 1}, {256, 16, 1}} {
		b.Run(fmt.Sprintf("%dB-%dp-%d", c.size, c.producers, c.inFlight), func(b *testing.B) {
			publish := publisher(b, alone(b), c.size, c.producers, c.inFlight)
			publish(c.producers * max(c.inFlight, 600)) // every partition has its stream
			defer costs(b)()
			publish(b.N)
		})
	}
}

func BenchmarkCatchUp(b *testing.B) {
	s := alone(b)
	publisher(b, s, 1024, 4, pipelined)(b.N)
	var got atomic.Int64
	ended := make(chan error, 2)
	report := costs(b)
	c, err := s.Consumer(b.Context(), driver.ConsumerOptions{
		Topic: "t", Subscription: "s", Failed: func(err error) { ended <- err },
		Deliver: func(*driver.Delivery) {
			if got.Add(1) == int64(b.N) {
				ended <- nil
			}
		},
	})
	require.NoError(b, err)
	require.NoError(b, <-ended)
	report()
	require.NoError(b, c.Close(b.Context()))
}

// alone starts one broker with a topic.
func alone(b *testing.B) driver.System {
	s, err := Driver{}.Open(b.Context(), driver.Options{Nodes: 1, Dir: filepath.Join(b.TempDir(), "nodes"), Binary: daemon})
	require.NoError(b, err)
	b.Cleanup(func() { require.NoError(b, s.Close(context.Background())) })
	require.NoError(b, s.CreateTopic(b.Context(), driver.Topic{Name: "t", Partitions: 8, Replicas: 1}))
	return s
}

// publisher opens producers, and returns what has them publish n messages together and waits for the answers.
func publisher(b *testing.B, s driver.System, size, producers, inFlight int) func(n int) {
	var answers sync.WaitGroup
	m := &driver.Message{Partition: driver.AnyPartition, Payload: make([]byte, size), Done: func(_ *driver.Message, a driver.Ack) {
		if a.Err != nil {
			b.Error(a.Err)
		}
		answers.Done()
	}}
	_, _ = rand.Read(m.Payload) // it never fails
	all := make([]driver.Producer, producers)
	for id := range all {
		p, err := s.Producer(b.Context(), driver.ProducerOptions{Topic: "t", ID: id, MaxInFlight: inFlight})
		require.NoError(b, err)
		b.Cleanup(func() { require.NoError(b, p.Close(context.Background())) })
		all[id] = p
	}
	return func(n int) {
		answers.Add(n)
		for id, p := range all {
			answers.Go(func() {
				ctx := b.Context()
				for i := id; i < n; i += producers {
					p.Send(ctx, m)
				}
			})
		}
		answers.Wait()
	}
}

// costs begins to measure, and returns what reports processor time and how often a goroutine was woken.
func costs(b *testing.B) (report func()) {
	b.ReportAllocs()
	b.ResetTimer()
	cpu, woken := spent(b)
	return func() {
		b.StopTimer()
		cpuNow, wokenNow := spent(b)
		b.ReportMetric(float64(cpuNow-cpu)/float64(b.N), "cpu-ns/op")
		b.ReportMetric(float64(wokenNow-woken)/float64(b.N), "wakes/op")
	}
}

// spent returns the totals of this process.
func spent(b *testing.B) (cpu time.Duration, woken uint64) {
	const sampled = 8 // the runtime times one in so many wake-ups of each goroutine
	var u syscall.Rusage
	require.NoError(b, syscall.Getrusage(syscall.RUSAGE_SELF, &u))
	waits := []metrics.Sample{{Name: "/sched/latencies:seconds"}}
	metrics.Read(waits)
	for _, n := range waits[0].Value.Float64Histogram().Counts {
		woken += sampled * n
	}
	return time.Duration(u.Utime.Nano() + u.Stime.Nano()), woken
}
