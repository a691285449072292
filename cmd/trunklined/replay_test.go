package main

import (
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/trunkline/trunkline/broker"
	"github.com/trunkline/trunkline/broker/salvage"
	"github.com/trunkline/trunkline/client"
	export "github.com/trunkline/trunkline/client/archive"
	"github.com/trunkline/trunkline/internal/archive"
	"github.com/trunkline/trunkline/internal/objectstore"
	"github.com/trunkline/trunkline/internal/wait"
)

// exported imports an export under a new name, and returns the values of its records.
func exported(ctx context.Context, t *testing.T, c *client.Client, out, topic string) (values []string) {
	done, err := export.Import(ctx, c, filepath.Join(out, topic), export.ImportOptions{Topic: topic + filepath.Base(out)})
	require.NoError(t, err)
	r, err := c.Reader(ctx, done.Topic, client.StartAt(client.Earliest()))
	require.NoError(t, err)
	defer r.Close(ctx)
	for range done.Records {
		m, err := r.Receive(ctx)
		require.NoError(t, err)
		values = append(values, string(m.Value))
	}
	return values
}

// The archive and the unreplicated tail together have each record once, although only the journal had the tail.
func TestTheTailCompletesTheArchive(t *testing.T) {
	ctx, cancel := context.WithTimeout(t.Context(), 2*time.Minute)
	defer cancel()
	dir, store, crashed := t.TempDir(), t.TempDir(), t.TempDir()
	var cfg broker.Config
	c, stop := startAlone(ctx, t, dir, func(c *broker.Config) {
		c.Archive.URL = "file://" + store
		cfg = *c
	})
	publish := func(value string, topics ...string) {
		for _, topic := range topics {
			_, err := c.Publish(ctx, topic, client.Record{Key: []byte(value), Value: []byte(value)})
			require.NoError(t, err)
		}
	}
	for _, name := range []string{"calls", "keys", "idle", "last"} {
		_, err := c.Admin().CreateTopic(ctx, name, client.TopicSpec{Partitions: 1, TopicConfig: client.TopicConfig{Compacted: name == "keys"}})
		require.NoError(t, err)
		publish("archived", name)
	}
	o, before := salvage.ReplayOptions{URL: cfg.Archive.URL, Dir: t.TempDir(), Topic: "last"}, salvager{report: io.Discard}
	require.NoError(t, wait.Until(ctx, 50*time.Millisecond, func() error { return before.replay(ctx, o) }))
	o.Topic, before.out = "", t.TempDir()
	require.NoError(t, before.replay(ctx, o))
	o.Dir = dir
	require.ErrorContains(t, before.replay(ctx, o), "neither empty nor")

	fork, err := archiveAt(t, o.URL).State(ctx, 0)
	require.NoError(t, err)
	publish("lost", "calls", "keys")
	copyLive(ctx, t, crashed, dir)
	stop()
	cfg.DataDir = crashed
	promoteAnotherSite(ctx, t, archiveAt(t, o.URL), fork)
	standby, err := broker.Open(ctx, cfg)
	require.NoError(t, err)
	defer standby.Close()
	require.NoError(t, wait.Until(ctx, 20*time.Millisecond, func() error {
		if left, _ := filepath.Glob(filepath.Join(crashed, "partitions/*/identity")); len(left) > 0 {
			return fmt.Errorf("the standby has not taken over %v", left)
		}
		return nil
	}))

	tail, report, err := runSalvage(t, filepath.Join(crashed, "partitions/unreplicated/1"))
	require.NoError(t, err, report)
	require.NoDirExists(t, filepath.Join(tail, "idle"))
	require.NoError(t, standby.Close())
	whole, _, _ := runSalvage(t, crashed) // without a journal, it cannot vouch for the ends
	c, _ = startAlone(ctx, t, t.TempDir())
	for _, topic := range []string{"calls", "keys"} {
		require.Equal(t, []string{"archived"}, exported(ctx, t, c, before.out, topic))
		require.Equal(t, []string{"archived"}, exported(ctx, t, c, whole, topic), "a standby outlives its archive")
		require.Equal(t, []string{"lost"}, exported(ctx, t, c, tail, topic), report)
	}
}

// copyLive copies a directory in which temporary files may come and go.
func copyLive(ctx context.Context, t *testing.T, to, from string) {
	require.NoError(t, wait.Until(ctx, time.Millisecond, func() error { return errors.Join(os.RemoveAll(to), os.CopyFS(to, os.DirFS(from))) }))
}

func archiveAt(t *testing.T, url string) *archive.Archive {
	store, err := objectstore.Open(url)
	require.NoError(t, err)
	return archive.New(store, nil)
}

func promoteAnotherSite(ctx context.Context, t *testing.T, a *archive.Archive, fork *archive.State) {
	head, err := a.State(ctx, 0)
	require.NoError(t, err)
	member := head.Timeline.Members[0]
	member.DirID = strings.Repeat("b", 32)
	cut, err := archive.NewTimeline(head, fork, archive.Timeline{Site: "b", Fences: []string{head.Timeline.ID}, Members: []archive.Member{member}})
	require.NoError(t, err)
	require.NoError(t, a.Publish(ctx, cut))
}
