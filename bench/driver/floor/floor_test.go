package floor

import (
	"context"
	"fmt"
	"os"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/trunkline/trunkline/bench/chaos/fault"
	"github.com/trunkline/trunkline/bench/driver"
	"github.com/trunkline/trunkline/bench/driver/drivertest"
)

func TestMain(m *testing.M) {
	if len(os.Args) > 2 && os.Args[1] == NodeCommand {
		fmt.Println(RunNode(context.Background(), os.Args[2], os.Args[3:]))
		return
	}
	m.Run()
}

func open(t *testing.T) (context.Context, driver.System, driver.Producer) {
	ctx := drivertest.Within(t, time.Minute)
	sys, err := Driver{}.Open(ctx, driver.Options{Nodes: 3, Dir: t.TempDir()})
	require.NoError(t, err)
	t.Cleanup(func() { require.NoError(t, sys.Close(ctx)) })
	require.NoError(t, sys.CreateTopic(ctx, driver.Topic{Name: "t", Partitions: 4, Replicas: 3}))
	p, err := sys.Producer(ctx, driver.ProducerOptions{Topic: "t"})
	require.NoError(t, err)
	return ctx, sys, p
}

func TestAConsumerGetsTheBacklogAndThenNewMessages(t *testing.T) {
	ctx, sys, p := open(t)
	sender, inbox := drivertest.Sender{Shape: drivertest.InTurn(4)}, new(drivertest.Inbox)
	sender.Publish(t, ctx, p, 50_000)
	c := inbox.Join(t, ctx, sys, driver.ConsumerOptions{Topic: "t"})
	inbox.Await(t, 50_000)
	sender.Publish(t, ctx, p, 1)
	inbox.Await(t, 50_001)
	require.NoError(t, c.Close(ctx))
	require.NoError(t, p.Close(ctx))
	drivertest.RequireRefuses(t, p)
}

func TestOnlyAMajorityAcknowledges(t *testing.T) {
	ctx, sys, p := open(t)
	var sender drivertest.Sender
	sender.Publish(t, ctx, p, 1)
	require.NoError(t, sys.Pause(ctx, 2))
	sender.Publish(t, ctx, p, 1)
	require.NoError(t, sys.Pause(ctx, 3))
	for _, n := range sys.Nodes()[1:] {
		require.Eventually(t, func() bool { stopped, _ := fault.Stopped(n.PID); return stopped }, time.Minute, time.Millisecond)
	}
	sender.Send(ctx, p, 1)
	time.Sleep(200 * time.Millisecond)
	acked, err := sender.Answers()
	require.NoError(t, err)
	require.Len(t, acked, 2)
	require.NoError(t, sys.Resume(ctx, 2))
	require.Len(t, sender.Publish(t, ctx, p, 1), 4)
	require.NoError(t, p.Close(ctx))
}

func TestAGetFindsTheLastPut(t *testing.T) {
	ctx, sys, p := open(t)
	require.Contains(t, Driver{}.Features(), driver.Buckets)
	store := sys.(driver.KeyValueStore)
	require.NoError(t, store.CreateBucket(ctx, "b", 3))
	b, err := store.Bucket(ctx, "b")
	require.NoError(t, err)
	_, _, err = b.Get(ctx, "k")
	require.ErrorContains(t, err, "there is no key k")
	for _, value := range []string{"first", "second"} {
		put, err := b.Put(ctx, "k", []byte(value))
		require.NoError(t, err)
		got, revision, err := b.Get(ctx, "k")
		require.NoError(t, err)
		require.Equal(t, value, string(got))
		require.Equal(t, put, revision)
	}
	require.NoError(t, b.Close(ctx))
	require.NoError(t, p.Close(ctx))
}
