//go:build mix

package blackbox

import (
	"context"
	"fmt"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/trunkline/trunkline/client"
)

// requireWorkers asks that workers can share a subscription once the cluster is finalised.
func (m *mix) requireWorkers(t *testing.T) {
	t.Helper()
	ctx, cancel := context.WithTimeout(t.Context(), 20*time.Second)
	defer cancel()
	m.createTopic(t, "jobs", 3, 3)
	c := m.connect(t)
	w, err := c.Worker(ctx, "jobs", "work", client.StartAt(client.Latest()))
	require.NoError(t, err)
	_, err = c.Publish(ctx, "jobs", client.Record{Value: []byte("job")})
	require.NoError(t, err)
	j, err := w.Receive(ctx)
	require.NoError(t, err)
	require.Equal(t, "job", string(j.Value))
	require.NoError(t, w.Ack(j))
	require.NoError(t, w.Close(ctx))
}

// jobQueue is a shared subscription with unfinished jobs, whose state must survive a change of release.
type jobQueue struct {
	client    *client.Client
	published int
	open      map[string]bool // published and not acknowledged
}

const (
	queueTopic = "queue"
	queueJobs  = 20 // published at a time
)

func (m *mix) newJobQueue(t *testing.T) *jobQueue {
	t.Helper()
	m.createTopic(t, queueTopic, 2, 3)
	return &jobQueue{client: m.client, open: map[string]bool{}}
}

// advance publishes more jobs and acknowledges half as many.
func (q *jobQueue) advance(t *testing.T) {
	t.Helper()
	ctx := deadline(t, 30*time.Second)
	for range queueJobs {
		job := fmt.Sprint("job-", q.published)
		_, err := q.client.Publish(ctx, queueTopic, client.Record{Value: []byte(job)})
		require.NoError(t, err)
		q.open[job] = true
		q.published++
	}
	q.work(t, queueJobs/2)
}

// work acknowledges n jobs, none of which may have been acknowledged before.
func (q *jobQueue) work(t *testing.T, n int) {
	t.Helper()
	ctx := deadline(t, 30*time.Second)
	w, err := q.client.Worker(ctx, queueTopic, "work", client.StartAt(client.Earliest()))
	require.NoError(t, err)
	for range n {
		j, err := w.Receive(ctx)
		require.NoError(t, err, "%d jobs are open", len(q.open))
		require.True(t, q.open[string(j.Value)], "%s was acknowledged before", j.Value)
		delete(q.open, string(j.Value))
		require.NoError(t, w.Ack(j))
	}
	require.NoError(t, w.Close(ctx))
}
