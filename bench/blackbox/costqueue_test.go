package blackbox

import (
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/trunkline/trunkline/client"
	"github.com/trunkline/trunkline/internal/engine/state"
)

// BenchmarkFailoverWithOpenMessages compares how long after the death of its leader a partition hands out a new message, without
// retries and with about 100,000 waiting ones.
func BenchmarkFailoverWithOpenMessages(b *testing.B) {
	e := up(b, 3, nil)
	empty, full := newWorkQueue(b, e, "empty", 0), newWorkQueue(b, e, "full", state.MaxOpenJobs-100)
	paired(b, "ms", 15, empty.failover, full.failover)
}

// workQueue is a topic of one partition with a producer and a worker.
type workQueue struct {
	b        *testing.B
	e        *env
	topic    string
	open     int
	producer *client.Producer
	worker   *client.Worker
}

// newWorkQueue makes a queue whose open messages have failed once and wait for their next attempt.
func newWorkQueue(b *testing.B, e *env, topic string, open int) *workQueue {
	b.Helper()
	ctx, c := deadline(b, 2*time.Minute*time.Duration(1+open/state.MaxOpenJobs)), e.connect(b)
	e.createTopic(b, topic, 1, 3)
	w, err := c.Worker(b.Context(), topic, "work", client.StartAt(client.Earliest()), client.WithPrefetch(1000),
		client.WithPolicy(client.JobPolicy{Ordered: true, MaxDelay: 2 * time.Hour}))
	require.NoError(b, err)
	q := &workQueue{b: b, e: e, topic: topic, open: open, producer: costProducer(b, c, topic), worker: w}
	for i := range open {
		require.NoError(b, q.producer.Send(ctx, client.Record{Key: numbered(i), Value: make([]byte, 256)}, nil))
	}
	for range open {
		job, err := w.Receive(ctx)
		require.NoError(b, err)
		require.NoError(b, w.NackAfter(time.Hour, job))
	}
	require.NoError(b, w.Commit(ctx))
	return q
}

// failover kills the leader and returns the milliseconds until a message that is published then has reached the worker.
func (q *workQueue) failover() float64 {
	q.pass()
	leader := q.e.leader(q.b, q.topic, 0)
	began := time.Now()
	require.NoError(q.b, q.e.Kill(deadline(q.b, soon), leader))
	took := q.pass().Sub(began)

	q.e.restart(q.b, leader)
	subs, err := q.e.client.Admin().Subscriptions(deadline(q.b, soon), q.topic)
	require.NoError(q.b, err)
	require.EqualValues(q.b, q.open, subs[0].Queue.Delayed)
	return milliseconds(took)
}

// pass publishes a message and has it done. It returns when the worker got it.
func (q *workQueue) pass() time.Time {
	ctx := deadline(q.b, time.Minute)
	_, err := q.producer.Publish(ctx, client.Record{Key: []byte("new"), Value: make([]byte, 256)})
	require.NoError(q.b, err)
	job, err := q.worker.Receive(ctx)
	got := time.Now()
	require.NoError(q.b, err)
	require.Equal(q.b, "new", string(job.Key))
	require.NoError(q.b, q.worker.Ack(job))
	require.NoError(q.b, q.worker.Commit(ctx))
	return got
}
