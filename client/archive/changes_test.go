package archive

import (
	"context"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/trunkline/trunkline/client"
)

func TestImportKeepsCancellationsAndNewDeliveryTimes(t *testing.T) {
	fc := cluster(t)
	fc.CreateTopic("texts", 1)
	c, ctx := connect(t, fc), within(t)
	var ids []client.MessageID
	for range 8 { // all are due, so the worker that makes the imported subscription shared could take them
		r, err := c.Publish(ctx, "texts", client.Record{Value: []byte("text")})
		require.NoError(t, err)
		ids = append(ids, r.ID())
	}
	w, err := c.Worker(ctx, "texts", "work", client.StartAt(client.Earliest()))
	require.NoError(t, err)
	require.NoError(t, w.Close(ctx))
	due := time.UnixMilli(time.Now().Add(time.Hour).UnixMilli())
	for k, ids := range map[changeKey][]client.MessageID{{"work", 0}: {ids[2], ids[3], ids[6]}, {"work", due.UnixMilli()}: {ids[4]}} {
		_, err = insist(ctx, func(ctx context.Context) (int64, error) { return k.apply(ctx, c, "texts", ids) })
		require.NoError(t, err)
	}
	dir := filepath.Join(t.TempDir(), "export")
	m, err := Export(ctx, c, "texts", dir, ExportOptions{})
	require.NoError(t, err)
	require.Equal(t, []MessageChange{{"work", 0, 2, 4, 0}, {"work", 0, 4, 5, due.UnixMilli()}, {"work", 0, 6, 7, 0}}, m.Changes)

	var warnings strings.Builder
	for range 2 {
		_, err = Import(ctx, c, dir, ImportOptions{Topic: "copy", Subscriptions: true, Warnings: &warnings})
		require.NoError(t, err)
	}
	require.Empty(t, warnings.String())
	changes, err := c.Admin().MessageChanges(ctx, "copy", "work", 0, 0)
	require.NoError(t, err)
	var restored Manifest
	for _, s := range changes {
		restored.addChange(s)
	}
	require.Equal(t, m.Changes, restored.Changes)
}

func TestChangesFollowTheirRecordsToNewOffsets(t *testing.T) {
	m := Manifest{
		Partitions: []Partition{{Start: 100, End: 110, Records: 10}},
		Changes:    []MessageChange{{Subscription: "work", From: 98, To: 101}, {Subscription: "work", From: 109, To: 120}},
	}
	ids, err := m.changedIDs("", 7)
	require.NoError(t, err)
	require.Equal(t, map[changeKey][]client.MessageID{{"work", 0}: {{Topic: 7}, {Topic: 7, Offset: 9}}}, ids)
}
