package blackbox

import (
	"fmt"
	"math"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/trunkline/trunkline/bench/vitals"
	"github.com/trunkline/trunkline/client"
	"github.com/trunkline/trunkline/protocol"
)

// TestChargesAgreeWithTheHeap adds many objects of each kind to a broker, and compares what its live memory and its
// budget objects have gained.
func TestChargesAgreeWithTheHeap(t *testing.T) {
	skipIfShort(t)
	const count = 300
	partitions := func(t *testing.T, e *env, name string, n int) {
		e.createTopic(t, name, n, 1)
		e.leader(t, name, protocol.Partition(n-1))
	}
	publishToAll := func(t *testing.T, c *client.Client) {
		p, err := c.Producer(deadline(t, soon), "wide")
		require.NoError(t, err)
		for n := range protocol.Partition(count) {
			_, err := p.Publish(deadline(t, soon), client.Record{Value: []byte("x"), Partition: new(n)})
			require.NoError(t, err)
		}
	}
	for _, kind := range []struct {
		name         string
		prepare, add func(*testing.T, *env)
	}{
		{"replica", func(t *testing.T, e *env) { partitions(t, e, "first", 8) }, func(t *testing.T, e *env) { partitions(t, e, "wide", count) }},
		{"sleeping replica", func(t *testing.T, e *env) { e.addUsedTopics(t, "first", 400); e.awaitSleep(t, 400) }, func(t *testing.T, e *env) {
			e.addUsedTopics(t, "customer", 1000)
			e.awaitSleep(t, 1400)
		}},
		{"stream", func(t *testing.T, e *env) { partitions(t, e, "wide", count); publishToAll(t, e.client) }, func(t *testing.T, e *env) {
			publishToAll(t, e.connect(t))
			publishToAll(t, e.connect(t))
		}},
		{"queue", func(t *testing.T, e *env) { partitions(t, e, "jobs", 30); e.addQueues(t, "first", 1) }, func(t *testing.T, e *env) {
			e.addQueues(t, "link", 20)
		}},
	} {
		t.Run(kind.name, func(t *testing.T) {
			config, measures := map[string]string{}, []string{"go_memstats_heap_alloc_bytes", "go_memstats_stack_inuse_bytes"}
			if kind.name == "sleeping replica" { // It has no goroutine, and the stacks that it has left vary by a megabyte.
				config["topics.sleep_after"], measures = "1s", measures[:1]
			}
			e := up(t, 1, config)
			kind.prepare(t, e)
			live, charged := e.memory(t, measures)
			kind.add(t, e)
			liveAfter, chargedAfter := e.memory(t, measures)
			t.Logf("live %.0f KiB, charged %.0f KiB", (liveAfter-live)/1024, (chargedAfter-charged)/1024)
			require.InEpsilon(t, chargedAfter-charged, liveAfter-live, 1.0/3)
		})
	}
}

// addUsedTopics creates topics with one record each.
func (e *env) addUsedTopics(t *testing.T, prefix string, count int) {
	t.Helper()
	c := e.connect(t)
	inParallel(t, 16, 0, count, func(i int) error {
		topic, err := c.Admin().CreateTopic(t.Context(), fmt.Sprint(prefix, i), client.TopicSpec{Partitions: 1})
		if err == nil {
			_, err = c.Publish(t.Context(), topic.Name, client.Record{Value: []byte("x")})
		}
		return err
	})
	require.NoError(t, c.Close(deadline(t, soon)))
}

func (e *env) addQueues(t testing.TB, prefix string, count int) {
	t.Helper()
	for i := range count {
		w, err := e.client.Worker(deadline(t, soon), "jobs", fmt.Sprint(prefix, i), client.StartAt(client.Latest()))
		require.NoError(t, err)
		require.NoError(t, w.Close(deadline(t, soon)))
	}
}

// memory returns the sum of some metrics of the first broker, and the use of its budget objects, once its partitions have leaders.
func (e *env) memory(t *testing.T, measures []string) (live, charged float64) {
	t.Helper()
	broker := e.Brokers()[0]
	eventually(t, time.Minute, func() error {
		if replicas, leading := e.metric(t, "trunkline_controller_replicas"), e.metric(t, "trunkline_controller_leading"); leading < replicas {
			return fmt.Errorf("%v of %v partitions have a leader", leading, replicas)
		}
		return nil
	})
	live = math.Inf(1)
	for range 8 { // Garbage, and replicas that are still stopping, can only add to a sample.
		for range 2 { // Pools keep their objects through one collection.
			require.NoError(t, getOK("http://"+broker.Admin+"/debug/pprof/heap?gc=1"))
		}
		values, err := vitals.Metrics(t.Context(), broker, measures...)
		require.NoError(t, err)
		sum := 0.0
		for _, name := range measures {
			sum += values[name]
		}
		live = min(live, sum)
		time.Sleep(200 * time.Millisecond)
	}
	status, err := e.client.Admin().ClusterStatus(deadline(t, soon))
	require.NoError(t, err)
	for _, u := range status[0].Budgets {
		if u.Name == "objects" {
			charged = float64(u.Used)
		}
	}
	return live, charged
}
