package main

import (
	"context"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/trunkline/trunkline/broker"
	"github.com/trunkline/trunkline/client"
	"github.com/trunkline/trunkline/client/archive"
	"github.com/trunkline/trunkline/internal/ports"
)

// startAlone starts a cluster of one broker, and returns a client and a function that stops both.
func startAlone(ctx context.Context, t *testing.T, dir string, changes ...func(*broker.Config)) (c *client.Client, stop func()) {
	at, err := ports.Reserve(t.TempDir(), 3)
	require.NoError(t, err)
	cfg := broker.Config{
		Broker: 1, DataDir: dir, Limits: broker.LimitsConfig{DiskReserve: 1}, Log: broker.LogConfig{Level: "error"},
		Members: []broker.Member{{ID: 1, Listen: at[0].String(), Raft: at[1].String(), Admin: at[2].String()}},
	}
	cfg.Kafka.Listen = "127.0.0.1:0"
	for _, change := range changes {
		change(&cfg)
	}
	b, err := broker.Open(ctx, cfg)
	require.NoError(t, err)
	c, err = client.Connect(ctx, []string{b.Addr()}, client.WithCA(b.CAFile()))
	require.NoError(t, err)
	stop = sync.OnceFunc(func() {
		c.Close(ctx)
		require.NoError(t, b.Close())
	})
	t.Cleanup(stop)
	return c, stop
}

func runSalvage(t *testing.T, dir string) (out, report string, err error) {
	var text strings.Builder
	s := salvager{out: t.TempDir(), report: &text}
	err = s.run(t.Context(), dir)
	return s.out, text.String(), err
}

func TestSalvageKeepsWhatAnExportKeeps(t *testing.T) {
	ctx, cancel := context.WithTimeout(t.Context(), 2*time.Minute)
	defer cancel()
	dir := t.TempDir()
	c, stop := startAlone(ctx, t, dir)
	_, err := c.Admin().CreateTopic(ctx, "jobs", client.TopicSpec{})
	require.NoError(t, err)
	policy := client.JobPolicy{Ordered: true, MaxAttempts: 3, Lease: time.Minute}
	w, err := c.Worker(ctx, "jobs", "work", client.WithPolicy(policy), client.StartAt(client.Latest()))
	require.NoError(t, err)
	for i, delay := range []time.Duration{time.Hour, 0, 0} {
		_, err := c.Publish(ctx, "jobs", client.Record{Key: fmt.Append(nil, i), DeliverAfter: delay})
		require.NoError(t, err)
	}
	delay := func(j ...*client.Job) error { return w.NackAfter(time.Hour, j...) }
	for _, settle := range []func(...*client.Job) error{w.Ack, delay} {
		j, err := w.Receive(ctx)
		require.NoError(t, err)
		require.NoError(t, settle(j))
	}
	require.NoError(t, w.Close(ctx))
	_, err = c.Admin().ImportGroupOffsets(ctx, "jobs", []client.GroupOffset{{Group: "billing", Offset: 2, Metadata: "m"}})
	require.NoError(t, err)
	want, err := archive.Export(ctx, c, "jobs", t.TempDir(), archive.ExportOptions{})
	require.NoError(t, err)
	require.Len(t, want.Groups, 1)
	require.Len(t, want.Queues, 1)
	replica, err := archive.Export(ctx, c, "jobs", t.TempDir(), archive.ExportOptions{Replica: 1})
	require.NoError(t, err)
	stop()

	out, report, err := runSalvage(t, dir)
	require.NoError(t, err, report)
	topics, err := os.ReadDir(out)
	require.NoError(t, err)
	require.Len(t, topics, 1, "internal topics are not exported")
	salvaged, err := archive.Verify(filepath.Join(out, "jobs"))
	require.NoError(t, err)
	for _, got := range []*archive.Manifest{replica, salvaged} {
		require.Equal(t, want.Topic, got.Topic)
		require.Equal(t, want.Subscriptions, got.Subscriptions)
		require.Equal(t, want.Queues, got.Queues)
		require.Equal(t, want.Groups, got.Groups)
		require.Empty(t, got.Losses())
	}

	_, report, err = runSalvage(t, salvaged.Partitions[0].Salvaged.Directory)
	require.Equal(t, exitLosses, exitCode(err), report)
	require.Contains(t, report, "may lack the offsets of Kafka consumer groups")
}
