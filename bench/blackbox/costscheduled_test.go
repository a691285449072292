package blackbox

import (
	"fmt"
	"math/rand/v2"
	"os"
	"slices"
	"strconv"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
	"golang.org/x/sync/errgroup"

	"github.com/trunkline/trunkline/bench/vitals"
	"github.com/trunkline/trunkline/client"
)

const (
	scheduledTopic = "texts"
	week           = 7 * 24 * time.Hour
)

// BenchmarkScheduledMessages compares an empty queue with one that holds SCHEDULED messages, by default ten million, which are
// due at random times within a week. Each queue has eight partitions and a cluster of its own.
func BenchmarkScheduledMessages(b *testing.B) {
	const partitions = 8
	empty, full := newScheduledQueue(b, partitions), newScheduledQueue(b, partitions)
	count, began := sizeFromEnv(b, "SCHEDULED", 10_000_000), time.Now()
	random, value := rand.New(rand.NewPCG(1, 1)), make([]byte, 32)
	full.fill(b, count, func(int) client.Record {
		return client.Record{Value: value, DeliverAfter: time.Duration(random.Int64N(int64(week)))}
	})
	full.deliver(b, partitions, 0, 0)
	filled := time.Since(began)

	compare := func(name, unit string, rounds int, measure func(*testing.B, *scheduledQueue) float64) {
		b.Run(name, func(b *testing.B) {
			paired(b, unit, rounds, func() float64 { return measure(b, empty) }, func() float64 { return measure(b, full) })
		})
	}
	latency := func(q float64, delay time.Duration) func(*testing.B, *scheduledQueue) float64 {
		return func(b *testing.B, queue *scheduledQueue) float64 {
			b.Helper()
			return quantile(queue.deliver(b, 200, 2*time.Millisecond, delay), q)
		}
	}
	compare("latency-p50", "ms", 11, latency(0.5, 0))
	compare("latency-p99", "ms", 11, latency(0.99, 0))
	compare("lateness-p50", "ms", 11, latency(0.5, 200*time.Millisecond))
	compare("throughput", "msg/s", 9, func(b *testing.B, q *scheduledQueue) float64 {
		b.Helper()
		const messages = 20_000
		began := time.Now()
		q.deliver(b, messages, 0, 0)
		return messages / time.Since(began).Seconds()
	})
	compare("failover", "ms", 7, func(b *testing.B, q *scheduledQueue) float64 {
		b.Helper()
		pause, _ := q.failover(b)
		return milliseconds(pause)
	})
	b.Run("memory", func(b *testing.B) {
		b.ReportMetric(0, "ns/op")
		for side, q := range map[string]*scheduledQueue{"without": empty, "with": full} {
			q.notePeaks(b)
			for id, peak := range q.peaks {
				b.ReportMetric(float64(peak)/(1<<20), fmt.Sprintf("peak-MiB-%s-broker-%d", side, id))
			}
		}
	})
	b.Run("fill", func(b *testing.B) {
		b.ReportMetric(0, "ns/op")
		b.ReportMetric(float64(count)/filled.Seconds(), "msg/s")
	})
}

// BenchmarkScheduledBehindHistory compares the bytes that brokers read during a failover, after HISTORY finished messages of
// 1000 bytes, by default 40,000, and after ten times as many. In both, 400 messages for next week are spread over the history.
func BenchmarkScheduledBehindHistory(b *testing.B) {
	const waiting = 400
	kibRead := func(finished int) func() float64 {
		q, every, value := newScheduledQueue(b, 1), finished/waiting+1, make([]byte, 1000)
		q.fill(b, every*waiting, func(i int) client.Record {
			if i%every == 0 {
				return client.Record{Value: value, DeliverAfter: week - time.Hour}
			}
			return client.Record{Value: value}
		})
		ctx := deadline(b, 5*time.Minute)
		for range (every - 1) * waiting {
			job, err := q.worker.Receive(ctx)
			require.NoError(b, err)
			require.NoError(b, q.worker.Ack(job))
		}
		require.NoError(b, q.worker.Commit(ctx))
		return func() float64 {
			_, read := q.failover(b)
			return float64(read) / 1024
		}
	}
	history := sizeFromEnv(b, "HISTORY", 40_000)
	paired(b, "KiB", 3, kibRead(history), kibRead(10*history))
}

// BenchmarkCampaign cancels CAMPAIGN scheduled messages by their header, by default a million, while other jobs flow.
func BenchmarkCampaign(b *testing.B) {
	q, count := newScheduledQueue(b, 8), sizeFromEnv(b, "CAMPAIGN", 1_000_000)
	header := client.Header{Key: "campaign", Value: []byte("spring")}
	q.fill(b, count, func(i int) client.Record {
		return client.Record{Key: []byte(strconv.Itoa(i)), Headers: []client.Header{header}, DeliverAfter: time.Hour}
	})
	c, ctx, began := q.connect(b), deadline(b, 5*time.Minute), time.Now()
	var group errgroup.Group
	var counts client.SelectionCounts
	var took time.Duration
	group.Go(func() (err error) {
		counts, err = c.CancelSelected(ctx, scheduledTopic, client.Selection{Header: header})
		took = time.Since(began)
		return err
	})
	latencies := q.deliver(b, 200, 5*time.Millisecond, 0)
	require.NoError(b, group.Wait())
	require.EqualValues(b, count, counts.Waiting)
	b.ReportMetric(0, "ns/op")
	b.ReportMetric(took.Seconds(), "s")
	b.ReportMetric(quantile(latencies, 0.5), "ms-p50-of-other-jobs")
}

// sizeFromEnv returns the positive number in an environment variable, or fallback if the variable is not set.
func sizeFromEnv(b *testing.B, name string, fallback int) int {
	b.Helper()
	if os.Getenv(name) == "" {
		return fallback
	}
	n, err := strconv.Atoi(os.Getenv(name))
	require.NoError(b, err, name)
	require.Positive(b, n, name)
	return n
}

// scheduledQueue is a cluster of three brokers with one topic, its producer, and a worker of its shared subscription.
type scheduledQueue struct {
	*env
	partitions int
	producer   *client.Producer
	worker     *client.Worker
	probes     int           // the number of messages that deliver has published
	peaks      map[int]int64 // by broker: the most resident memory that any of its processes had
}

func newScheduledQueue(b *testing.B, partitions int) *scheduledQueue {
	b.Helper()
	e := up(b, 3, nil)
	e.createTopic(b, scheduledTopic, partitions, 3)
	w, err := e.connect(b).Worker(b.Context(), scheduledTopic, "work", client.StartAt(client.Earliest()), client.WithPrefetch(1000))
	require.NoError(b, err)
	return &scheduledQueue{
		env: e, partitions: partitions, producer: costProducer(b, e.connect(b), scheduledTopic), worker: w, peaks: map[int]int64{},
	}
}

// fill publishes records to the partitions in turn, and waits until all are acknowledged.
func (q *scheduledQueue) fill(b *testing.B, count int, record func(i int) client.Record) {
	b.Helper()
	ctx, failed := deadline(b, 15*time.Minute), make(chan error, 1)
	done := func(_ client.Receipt, err error) {
		if err != nil {
			select {
			case failed <- err:
			default:
			}
		}
	}
	for i := 0; i < count && len(failed) == 0; i++ {
		r := record(i)
		r.Partition = client.OnPartition(i % q.partitions)
		done(client.Receipt{}, q.producer.Send(ctx, r, done))
	}
	require.NoError(b, q.producer.Flush(ctx))
	if len(failed) > 0 {
		b.Fatal(<-failed)
	}
}

// deliver publishes a message at each beat, to the partitions in turn, and returns for each the milliseconds from when it was due
// until the worker had it. Messages of fill that have become due are acknowledged on the way.
func (q *scheduledQueue) deliver(b *testing.B, count int, beat, delay time.Duration) []float64 {
	b.Helper()
	first, due, arrived := q.probes, make([]time.Time, count), make([]time.Time, count)
	q.probes += count
	group, ctx := errgroup.WithContext(deadline(b, 3*time.Minute))
	group.Go(func() error {
		began := time.Now()
		for i := range count {
			time.Sleep(time.Until(began.Add(time.Duration(i) * beat)))
			r := client.Record{Value: numbered(first + i), Partition: client.OnPartition(i % q.partitions)}
			if due[i] = time.Now(); delay > 0 {
				due[i] = due[i].Add(delay).Truncate(time.Millisecond)
				r.DeliverAt = due[i]
			}
			if err := q.producer.Send(ctx, r, nil); err != nil {
				return err
			}
		}
		return nil
	})
	group.Go(func() error {
		for missing := count; missing > 0; {
			job, err := q.worker.Receive(ctx)
			if err != nil {
				return fmt.Errorf("%d of %d due messages have not arrived: %w", missing, count, err)
			}
			if i := number(job.Value) - first; i >= 0 && arrived[i].IsZero() {
				arrived[i] = time.Now()
				missing--
			}
			if err := q.worker.Ack(job); err != nil {
				return err
			}
		}
		return q.worker.Commit(ctx)
	})
	require.NoError(b, group.Wait())
	late := make([]float64, count)
	for i := range late {
		late[i] = milliseconds(arrived[i].Sub(due[i]))
	}
	return late
}

// failover kills the leader of the first partition and restarts it afterwards. It returns the time until every partition had
// delivered a new message, and the bytes that the other brokers read until a second after that.
func (q *scheduledQueue) failover(b *testing.B) (pause time.Duration, read int64) {
	b.Helper()
	q.deliver(b, q.partitions, 0, 0)
	q.notePeaks(b)
	leader := q.leader(b, scheduledTopic, 0)
	before, began := q.bytesRead(b, leader), time.Now()
	require.NoError(b, q.Kill(deadline(b, soon), leader))
	pause = time.Since(began)
	pause += time.Duration(slices.Max(q.deliver(b, q.partitions, 0, 0)) * float64(time.Millisecond))
	time.Sleep(time.Second) // reading that is merely put off counts too
	read = q.bytesRead(b, leader) - before
	q.restart(b, leader)
	return pause, read
}

// bytesRead returns how much all brokers but one have read since they started.
func (q *scheduledQueue) bytesRead(b *testing.B, except int) (sum int64) {
	b.Helper()
	for _, broker := range q.Brokers() {
		if broker.ID != except {
			n, err := vitals.BytesRead(broker)
			require.NoError(b, err)
			sum += n
		}
	}
	return sum
}

// notePeaks records the peak memory of each broker, which the kernel forgets when the broker is killed.
func (q *scheduledQueue) notePeaks(b *testing.B) {
	b.Helper()
	for _, broker := range q.Brokers() {
		peak, err := vitals.PeakRSS(broker)
		require.NoError(b, err)
		q.peaks[broker.ID] = max(q.peaks[broker.ID], peak)
	}
}
