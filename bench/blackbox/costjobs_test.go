package blackbox

import (
	"context"
	"fmt"
	"math/rand/v2"
	"sync/atomic"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/trunkline/trunkline/client"
)

// BenchmarkJobsWithOwnTimes compares the broker's processor time for a job of a campaign that was published in the order
// of its delivery times, and in a random order. The target is a ratio of at most 2.
func BenchmarkJobsWithOwnTimes(b *testing.B) {
	const perSecond, measured = 2000, 20_000
	e, jobs := up(b, 1, nil), sizeFromEnv(b, "MESSAGES", 200_000)
	round := func(slot func(int) int) func() float64 {
		return func() float64 {
			start := time.Now().Add(time.Second + time.Duration(jobs)*10*time.Microsecond)
			return e.jobCost(b, campaign{jobs: jobs, measured: min(jobs, measured), start: start, record: func(i int) client.Record {
				return client.Record{Key: numbered(i), DeliverAt: start.Add(time.Duration(slot(i)) * time.Second / perSecond)}
			}})
		}
	}
	order := rand.Perm(jobs)
	paired(b, "us", 3, round(func(i int) int { return i }), round(func(i int) int { return order[i] }))
}

// BenchmarkJobsWithFewKeys does the same for an ordered backlog with 100,000 keys and with 900.
func BenchmarkJobsWithFewKeys(b *testing.B) {
	e, jobs := up(b, 1, nil), sizeFromEnv(b, "MESSAGES", 150_000)
	round := func(keys int) func() float64 {
		return func() float64 {
			return e.jobCost(b, campaign{jobs: jobs, measured: jobs, ordered: true, record: func(int) client.Record {
				return client.Record{Key: numbered(rand.N(keys))}
			}})
		}
	}
	paired(b, "us", 5, round(100_000), round(900))
}

// BenchmarkJobsBesideRetries compares the time from a publish to the worker in an empty ordered queue, and in one with a
// million waiting retries. It also compares the time that a failover takes.
func BenchmarkJobsBesideRetries(b *testing.B) {
	e := up(b, 3, nil)
	empty, full := newWorkQueue(b, e, "empty", 0), newWorkQueue(b, e, "full", sizeFromEnv(b, "MESSAGES", 1_000_000))
	median := func(q *workQueue) func() float64 {
		return func() float64 {
			took := make([]float64, 100)
			for i := range took {
				began := time.Now()
				took[i] = milliseconds(q.pass().Sub(began))
			}
			return quantile(took, 0.5)
		}
	}
	b.Run("p50", func(b *testing.B) { paired(b, "ms", 8, median(empty), median(full)) })
	b.Run("failover", func(b *testing.B) { paired(b, "ms", 3, empty.failover, full.failover) })
}

// campaign is a backlog of short texts.
type campaign struct {
	jobs, measured int
	ordered        bool
	start          time.Time // of the measurement; zero to begin with the worker
	record         func(i int) client.Record
}

// jobCost publishes a campaign, and returns the microseconds of the only broker's processor time for each measured job.
func (e *env) jobCost(b *testing.B, c campaign) float64 {
	topic, pid := fmt.Sprint("campaign-", rand.Uint32()), e.Brokers()[0].PID
	e.createTopic(b, topic, 1, 1)
	ctx, nc := deadline(b, 5*time.Minute), e.connect(b)
	p, err := nc.Producer(ctx, topic)
	require.NoError(b, err)
	for i := range c.jobs {
		r := c.record(i)
		r.Value = fmt.Appendf(nil, "Your parcel is ready for collection at the counter. Show this code: %x%x%x", rand.Int(), rand.Int(), rand.Int())
		require.NoError(b, p.Send(ctx, r, nil))
	}
	require.NoError(b, p.Close(ctx))

	before := processorTime(b, pid)
	w, err := nc.Worker(ctx, topic, "work", client.StartAt(client.Earliest()), client.WithConcurrency(16),
		client.WithPolicy(client.JobPolicy{Ordered: c.ordered}))
	require.NoError(b, err)
	if !c.start.IsZero() {
		time.Sleep(time.Until(c.start))
		before = processorTime(b, pid)
	}
	running, stop := context.WithCancel(ctx)
	defer stop()
	var done atomic.Int64
	err = w.Run(running, func(context.Context, *client.Job) error {
		if done.Add(1) == int64(c.measured) {
			stop()
		}
		return nil
	})
	used := processorTime(b, pid) - before
	require.GreaterOrEqual(b, done.Load(), int64(c.measured), err)
	require.NoError(b, nc.Admin().DeleteTopic(ctx, topic))
	return 1000 * milliseconds(used) / float64(done.Load())
}
