package blackbox

import (
	"cmp"
	"fmt"
	"os"
	"strconv"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
	"golang.org/x/sync/errgroup"

	"github.com/trunkline/trunkline/bench/vitals"
	"github.com/trunkline/trunkline/client"
)

// BenchmarkSleepingTopics gives three brokers of 2 GiB 100,000 topics (TOPICS), of which 1 % are used.
func BenchmarkSleepingTopics(b *testing.B) {
	topics, err := strconv.Atoi(cmp.Or(os.Getenv("TOPICS"), "100000"))
	require.NoError(b, err)
	b.Setenv("GOMEMLIMIT", "1536MiB")
	e := up(b, 3, map[string]string{"topics.sleep_after": "20s", "log.level": "warn"})
	name := func(i int) string { return fmt.Sprint("customer-", i) }
	create := func(i int) error {
		_, err := e.client.Admin().CreateTopic(b.Context(), name(i), client.TopicSpec{Partitions: 1, Replicas: 3})
		return err
	}
	publish := func(i int) error {
		_, err := e.client.Publish(b.Context(), name(topics-1-i), client.Record{Value: make([]byte, 256)})
		return err
	}
	report := func(unit string, value float64) {
		b.ReportMetric(value, unit)
		b.Log(unit, value)
	}
	const few, sample, callers = 200, 100, 256
	used := topics / 100
	inParallel(b, callers, 0, few, create)
	report("create-beside-few-ms", medianMillis(b, few, few+sample, create))
	inParallel(b, callers, few+sample, topics-sample, create)
	report("create-beside-all-ms", medianMillis(b, topics-sample, topics, create))
	e.awaitSleep(b, topics)
	report("heap-KiB/replica", e.metric(b, "go_memstats_heap_inuse_bytes")/1024/float64(topics))
	report("publish-to-new-ms", medianMillis(b, 0, sample, publish))
	inParallel(b, callers, sample, used, publish)
	e.awaitSleep(b, topics)
	report("idle-cpu-%", e.processorTimeOf(b, 1, func() { time.Sleep(18 * time.Second) })()/3/20e4)
	report("publish-to-sleeping-ms", medianMillis(b, 0, sample, publish))
	report("publish-to-awake-ms", medianMillis(b, 0, sample, publish))
	inParallel(b, callers, 0, used, publish)
	peak, err := vitals.PeakRSS(e.Brokers()[0])
	require.NoError(b, err)
	report("peak-MiB", vitals.MiB(peak))

	begun := time.Now()
	require.NoError(b, e.Kill(deadline(b, soon), 2))
	inParallel(b, callers, 0, used, publish)
	report("failover-and-publish-ms", milliseconds(time.Since(begun)))
	begun = time.Now()
	require.NoError(b, e.Start(deadline(b, time.Minute), 2))
	report("restart-ms", milliseconds(time.Since(begun)))
	all, err := e.client.Admin().ListTopics(deadline(b, time.Minute))
	require.NoError(b, err)
	require.GreaterOrEqual(b, len(all), topics)
}

func (e *env) metric(b testing.TB, name string) float64 {
	b.Helper()
	values, err := vitals.Metrics(b.Context(), e.Brokers()[0], name)
	require.NoError(b, err)
	return values[name]
}

// awaitSleep waits until the first broker has that many sleeping replicas.
func (e *env) awaitSleep(b testing.TB, replicas int) {
	b.Helper()
	eventually(b, 2*time.Minute, func() error {
		const all, awake = "trunkline_controller_replicas", "trunkline_controller_replicas_awake"
		values, err := vitals.Metrics(b.Context(), e.Brokers()[0], all, awake)
		if asleep := int(values[all] - values[awake]); err == nil && asleep < replicas {
			time.Sleep(time.Second)
			return fmt.Errorf("%d of %d replicas sleep", asleep, replicas)
		}
		return err
	})
}

func inParallel(b testing.TB, callers, from, to int, do func(int) error) {
	b.Helper()
	var g errgroup.Group
	g.SetLimit(callers)
	for i := from; i < to; i++ {
		g.Go(func() error { return do(i) })
	}
	require.NoError(b, g.Wait())
}

func medianMillis(b *testing.B, from, to int, do func(int) error) float64 {
	b.Helper()
	var took []float64
	for i := from; i < to; i++ {
		begun := time.Now()
		require.NoError(b, do(i))
		took = append(took, milliseconds(time.Since(begun)))
	}
	return quantile(took, 0.5)
}
