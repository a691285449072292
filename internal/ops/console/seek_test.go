package console

import (
	"context"
	"fmt"
	"sync"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/trunkline/trunkline/client"
	"github.com/trunkline/trunkline/internal/xslices"
)

func TestStuckConsumerIsFoundAndMovedWhileItRuns(t *testing.T) {
	const path = "topics/calls/subscriptions/billing"
	v := openReal(t, nil)
	v.topic("calls", "a", "poison", "b")
	billing := v.as("billing", `{"grant":[{"role":"consume","topics":"calls"}]}`)
	sub, err := billing.client.Subscribe(t.Context(), "calls", "billing", client.WithConsumerName("pod-1"))
	require.NoError(t, err)
	seen := make(chan string, 100)
	var running sync.WaitGroup
	t.Cleanup(running.Wait)
	running.Go(func() {
		_ = sub.Run(t.Context(), func(ctx context.Context, m *client.Message) error {
			if seen <- string(m.Value); string(m.Value) == "poison" {
				<-ctx.Done()
			}
			return ctx.Err()
		})
	})
	expect := func(values ...string) {
		t.Helper()
		for _, want := range values {
			await(t, func() bool { return len(seen) > 0 })
			require.Equal(t, want, <-seen)
		}
	}
	expect("a", "poison")
	v.awaitLag("calls", "billing", 2)
	found := get[clientList](v, "clients?topic=calls&subscription=billing").Clients
	require.Len(t, found, 1)
	require.Equal(t, []any{"rating", "billing", []consumerRow{{"calls", "billing", "pod-1"}}}, []any{found[0].Name, found[0].Identity, found[0].Consumers})
	require.Equal(t, 1, get[clientList](v, "clients?search=POD-1&identity=billing").Total)

	require.Equal(t, "in_use", v.refusal("POST", path+"/seek", `{"partition":0,"skip":1}`))
	require.Equal(t, "in_use", v.refusal("DELETE", path, ""))
	const skip = `{"partition":0,"skip":1,"force":true`
	require.Equal(t, seekResult{Partitions: 1, Skipped: 1}, call[seekResult](v, "POST", path+"/seek", skip+`,"dry_run":true}`))
	v.do("POST", path+"/seek", skip+"}")
	expect("b")
	require.Equal(t, "too_late", v.refusal("POST", path+"/seek", skip+"}"), "a second click must not skip a good record")
	v.awaitLag("calls", "billing", 0)
	require.Equal(t, seekResult{Partitions: 1, Replayed: 3}, call[seekResult](v, "POST", path+"/seek", `{"to":"2001-01-01T00:00:00Z","force":true}`))
	expect("a", "poison")
	require.Zero(t, call[seekResult](v, "POST", path+"/seek", `{"to":"2","rewind_only":true,"force":true}`), "a replay must not skip a backlog")
	v.do("POST", path+"/seek", `{"to":"end","force":true}`)

	connection := fmt.Sprintf(`{"broker":1,"number":%d,"address":%q}`, found[0].Number, found[0].Address)
	require.Equal(t, "forbidden", billing.refusal("POST", "clients/close", connection))
	v.do("POST", "clients/close", connection)
	await(t, func() bool { return v.refusal("POST", "clients/close", connection) == "not_found" })
	v.publish("calls", "c")
	expect("c")
}

func TestQueueIsReplayedAndPurgedWhileItHasWorkers(t *testing.T) {
	v := openReal(t, nil)
	v.topic("jobs", "a", "b")
	ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
	defer cancel()
	w, err := v.client.Worker(ctx, "jobs", "work")
	require.NoError(t, err)
	receive := func(want string) *client.Job {
		t.Helper()
		j, err := w.Receive(ctx)
		require.NoError(t, err)
		require.Equal(t, want, string(j.Value))
		return j
	}
	require.NoError(t, w.Ack(receive("a")))
	held := receive("b")
	v.awaitLag("jobs", "work", 1)
	v.do("POST", queuePath+"/seek", `{"to":"start","force":true}`)
	require.NoError(t, w.Ack(receive("a"), held), "the replay leaves the lease alone")
	v.awaitLag("jobs", "work", 0)
	v.publish("jobs", "stuck")
	receive("stuck")
	v.do("POST", queuePath+"/seek", `{"to":"end","force":true}`)
	v.awaitLag("jobs", "work", 0)
	v.publish("jobs", "c")
	receive("c")
}

func TestSeekLeavesOtherJobsAlone(t *testing.T) {
	v := openReal(t, nil)
	v.topic("jobs", "poison", "slow", "done")
	v.do("PUT", queuePath, `{"lease_ms":1000}`)
	jobs := v.lease(3, `,"lease_ms":600000`)
	v.settle(`"action":"ack"`, xslices.Filter(jobs, func(j jobRow) bool { return j.Offset == 2 })...)
	require.Equal(t, "invalid_request", v.refusal("POST", queuePath+"/seek", `{"to":"1767000000","force":true}`), "a Unix time must not purge the queue")
	v.do("POST", queuePath+"/seek", `{"partition":0,"skip":0,"force":true}`)
	moves, err := v.client.Admin().SeekSubscription(t.Context(), "jobs", "work", client.Seek{To: client.AtOffset(0), Force: true, ForwardOnly: true})
	require.NoError(t, err)
	require.Equal(t, []client.CursorMove{{Existed: true, From: 1, To: 1}}, moves)
	require.Empty(t, call[jobList](v, "POST", queuePath+"/lease", `{"wait_ms":2000}`).Jobs, "the long lease holds")
}
