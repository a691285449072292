package blackbox

import (
	"context"
	"fmt"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/trunkline/trunkline/client"
)

// TestDeadLetters rejects every third message while a broker dies, and sends them back: each comes back once.
func TestDeadLetters(t *testing.T) {
	skipIfShort(t)
	t.Parallel()
	const messages = 300
	e := up(t, 3, nil)
	e.createTopic(t, "jobs", 3, 3)
	e.createTopic(t, "jobs.dead", 2, 3)
	ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
	defer cancel()
	c := e.connect(t)
	w, err := c.Worker(ctx, "jobs", "work", client.WithPolicy(client.JobPolicy{DeadLetterTopic: "jobs.dead"}))
	require.NoError(t, err)
	go func() {
		for i := range messages {
			_, _ = c.Publish(ctx, "jobs", client.Record{Key: []byte(fmt.Sprint(i % 7)), Value: []byte(fmt.Sprint(i))}) // what is missing is seen below
		}
	}()
	times := map[string]int{}
	work := func(n int, judge func(*client.Job) error) {
		for range n {
			j, err := w.Receive(ctx)
			require.NoError(t, err, "%d of %d messages came", len(times), messages)
			times[string(j.Value)]++
			require.NoError(t, judge(j))
			if len(times) == messages/2 {
				require.NoError(t, e.Kill(ctx, 2))
			}
		}
		require.NoError(t, w.Commit(ctx))
	}
	rejected := 0
	work(messages, func(j *client.Job) error {
		if rejected < messages/3 && len(times)%3 == 0 {
			rejected++
			return w.Reject("broken", j)
		}
		return w.Ack(j)
	})
	require.NoError(t, e.Start(ctx, 2))
	sent := 0
	for sent < rejected { // they are sent to the dead-letter topic in the background
		n, err := c.Admin().ResendDeadLetters(ctx, "jobs.dead", func(d *client.DeadLetter) (bool, error) {
			require.Equal(t, "jobs", d.Topic)
			require.Equal(t, "broken", d.Reason)
			require.Equal(t, 1, d.Attempts)
			return true, nil
		})
		require.NoError(t, err)
		sent += n
	}
	work(rejected, func(j *client.Job) error { return w.Ack(j) })
	again := 0
	for _, n := range times {
		again += n - 1
	}
	require.Equal(t, rejected, again)
	quiet, stop := context.WithTimeout(ctx, time.Second)
	defer stop()
	_, err = w.Receive(quiet)
	require.ErrorIs(t, err, context.DeadlineExceeded, "nothing comes twice")
	require.NoError(t, w.Close(ctx))
}
