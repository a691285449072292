package blackbox

import (
	"math/rand/v2"
	"strconv"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/trunkline/trunkline/client"
)

// BenchmarkMessageTrace traces messages among TRACED finished jobs with different keys, by default ten million. They are in
// one partition on one broker, so no search runs in parallel.
func BenchmarkMessageTrace(b *testing.B) {
	const round = 100_000
	count := sizeFromEnv(b, "TRACED", 10_000_000)
	for name, spec := range map[string]client.TopicSpec{"queue-retention": {QueueRetention: true}, "log": {}} {
		b.Run(name, func(b *testing.B) {
			e, ctx := up(b, 1, nil), deadline(b, 20*time.Minute)
			c := e.connect(b)
			spec.Partitions, spec.Replicas = 1, 1
			_, err := c.Admin().CreateTopic(ctx, scheduledTopic, spec)
			require.NoError(b, err)
			w, err := c.Worker(ctx, scheduledTopic, "work", client.WithPrefetch(1000))
			require.NoError(b, err)
			q := &scheduledQueue{env: e, partitions: 1, producer: costProducer(b, c, scheduledTopic)}
			for first := 0; first < count; first += round {
				jobs := min(round, count-first)
				q.fill(b, jobs, func(i int) client.Record { return client.Record{Key: []byte(strconv.Itoa(first + i))} })
				for range jobs {
					job, err := w.Receive(ctx)
					require.NoError(b, err)
					require.NoError(b, w.Ack(job))
				}
			}
			require.NoError(b, w.Commit(ctx))

			var byKey, byID []float64
			random := rand.New(rand.NewPCG(1, 1))
			for range 11 {
				began := time.Now()
				traces, err := c.TraceKey(ctx, scheduledTopic, strconv.Itoa(random.IntN(count)), time.Time{}, time.Time{})
				require.NoError(b, err)
				require.Len(b, traces, 1)
				byKey, began = append(byKey, milliseconds(time.Since(began))), time.Now()
				trace, err := c.TraceMessage(ctx, scheduledTopic, traces[0].ID)
				require.NoError(b, err)
				require.Equal(b, client.OutcomeDone, trace.Steps[0].Outcome)
				byID = append(byID, milliseconds(time.Since(began)))
			}
			b.ReportMetric(0, "ns/op")
			b.ReportMetric(byKey[0], "ms-first-by-key")
			b.ReportMetric(quantile(byKey, 0.5), "ms-by-key")
			b.ReportMetric(quantile(byID, 0.5), "ms-by-id")
		})
	}
}
