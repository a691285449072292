package archive

import (
	"fmt"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/trunkline/trunkline/client"
	"github.com/trunkline/trunkline/internal/engine/queuesnapshot"
	"github.com/trunkline/trunkline/protocol"
	"github.com/trunkline/trunkline/protocol/attr"
	"github.com/trunkline/trunkline/protocol/batch"
)

// exportOfQueue returns an export of "texts" whose records have the given offsets, and whose subscription "work" has a
// snapshot. Each record has its offset as its key.
func exportOfQueue(
	t *testing.T, s *queuesnapshot.Snapshot, headers []batch.HeaderField, offsets ...protocol.Offset,
) string {
	dir := t.TempDir()
	b, err := NewBuilder(dir, "c", Shape{Name: "texts", ID: 99, Partitions: 1, Replicas: 1})
	require.NoError(t, err)
	_, err = b.Add(0, func(add func(*batch.Header, []byte) error) (Extent, error) {
		for _, o := range offsets {
			builder := batch.NewBuilder(batch.None)
			require.NoError(t, builder.Add(batch.Record{Key: fmt.Append(nil, o), Value: []byte("v"), Headers: headers}))
			raw := must(builder.Build(nil, 7, 0, 0))
			batch.Stamp(raw, o, 1, 1)
			require.NoError(t, add(new(must(checkBatch(raw))), raw))
		}
		return Extent{
			Start: offsets[0], Cursors: map[string]protocol.Offset{"work": s.Cursor()},
			Policies: map[string]Policy{"work": {}}, Snapshots: map[string][]byte{"work": s.Encode()},
		}, nil
	})
	require.NoError(t, err)
	return dir
}

// statuses describes the first n messages of the subscription "work".
func statuses(t *testing.T, c *client.Client, topic string, n int) (all []string) {
	id := must(findTopic(within(t), c.Admin(), topic)).ID
	for o := range protocol.Offset(n) {
		s, err := c.LookUpMessage(within(t), topic, client.MessageID{Topic: id, Offset: o})
		require.NoError(t, err)
		if s[0].Outcome != "" { // No export has the outcomes, and the attempts of a finished job are part of them.
			s[0].Attempts = 0
		}
		all = append(all, fmt.Sprint(s[0].State, " ", s[0].Attempts, " ", s[0].DeliverAt))
	}
	return all
}

func TestImportKeepsTheStateOfEveryMessage(t *testing.T) {
	fc := cluster(t)
	fc.CreateTopic("texts", 1)
	c, ctx := connect(t, fc), within(t)
	var ids []client.MessageID
	for i, delay := range []time.Duration{time.Hour, time.Hour, time.Hour, 0, 0, 0} {
		r, err := c.Publish(ctx, "texts", client.Record{Key: fmt.Append(nil, i), DeliverAfter: delay})
		require.NoError(t, err)
		ids = append(ids, r.ID())
	}
	w, err := c.Worker(ctx, "texts", "work", client.StartAt(client.Earliest()))
	require.NoError(t, err)
	require.NoError(t, w.Ack(must(w.Receive(ctx))))
	require.NoError(t, w.NackAfter(time.Hour, must(w.Receive(ctx))))
	require.NoError(t, w.Park(time.Hour, must(w.Receive(ctx))))
	require.NoError(t, w.Close(ctx))
	require.NoError(t, c.CancelMessage(ctx, "texts", ids[1]))
	require.NoError(t, c.RescheduleMessage(ctx, "texts", ids[2], time.Now().Add(2*time.Hour)))
	want, dir := statuses(t, c, "texts", 6), t.TempDir()
	m, err := Export(ctx, c, "texts", dir, ExportOptions{})
	require.NoError(t, err)
	require.Equal(t, queuesVersion, versionFor(m), "earlier releases must refuse it")

	var warnings strings.Builder
	for range 2 {
		_, err = Import(ctx, c, dir, ImportOptions{Topic: "copy", Subscriptions: true, Warnings: &warnings})
		require.NoError(t, err)
		require.Equal(t, want, statuses(t, c, "copy", 6))
	}
	require.Empty(t, warnings.String())

	t.Run("into a topic that has the subscription", func(t *testing.T) {
		fc.CreateTopic("early", 1)
		require.NoError(t, must(c.Worker(ctx, "early", "work", client.StartAt(client.Latest()))).Close(ctx))
		must(Import(ctx, c, dir, ImportOptions{Topic: "early", Subscriptions: true}))
		require.Equal(t, want, statuses(t, c, "early", 6))
	})
	t.Run("from an earlier release", func(t *testing.T) {
		m.Queues = nil
		require.NoError(t, m.planChanges(ctx, c.Admin()))
		require.NoError(t, writeSealed(filepath.Join(dir, manifestFile), topicFormat, m))
		must(Import(ctx, c, dir, ImportOptions{Topic: "old", Subscriptions: true, Warnings: &warnings}))
		require.Equal(t, want[:3], statuses(t, c, "old", 3))
		require.Contains(t, warnings.String(), "delivered again")
	})
}

func TestImportSendsExactlyTheReceiptsThatAreOwed(t *testing.T) {
	fc := cluster(t)
	c, ctx := connect(t, fc), within(t)
	s := queuesnapshot.New(100)
	s.Final.AddRange(101, 201)
	s.Cancelled.Add(200)
	s.Jobs[201] = queuesnapshot.Job{Attempts: 1, Outcome: 1, Outputs: queuesnapshot.Receipt}
	s.Jobs[202] = queuesnapshot.Job{Attempts: 1, Outcome: 2, Outputs: queuesnapshot.Receipt} // its record is lost
	expired := fmt.Append(nil, time.Now().Add(-time.Hour).UnixMilli())
	headers := []batch.HeaderField{{Key: attr.ReceiptTo, Value: []byte("receipts")}, {Key: attr.ExpiresAt, Value: expired}}
	dir := exportOfQueue(t, s, headers, 100, 101, 200, 201, 203)

	_, err := Import(ctx, c, dir, ImportOptions{Subscriptions: true, Hold: new(false)})
	require.ErrorContains(t, err, "import or create that topic first")
	require.True(t, must(Import(ctx, c, dir, ImportOptions{Subscriptions: true, NoGap: true})).Held)
	fc.CreateTopic("receipts", 1)
	require.NoError(t, c.Admin().ResumeTopic(ctx, "texts"))
	require.Eventually(t, func() bool {
		cursor, _ := fc.Cursor("texts", 0, "work")
		return cursor == 204
	}, 20*time.Second, 5*time.Millisecond)
	var got []string
	for _, r := range content(t, c, "receipts")[0] {
		for _, h := range r.Headers {
			if h.Key == attr.Outcome {
				got = append(got, fmt.Sprintf("%s %s", r.Key, h.Value))
			}
		}
	}
	require.ElementsMatch(t, []string{"100 expired", "201 done", "203 expired"}, got)
}

func TestImportOfALargeSnapshot(t *testing.T) {
	c, s := connect(t, cluster(t)), queuesnapshot.New(0)
	for i := range 10_000 {
		s.Parked[fmt.Sprint("+4179", i)] = 0
	}
	s.Jobs[0] = queuesnapshot.Job{Outcome: 1, Outputs: queuesnapshot.Receipt} // as a transaction leaves it
	must(Import(within(t), c, exportOfQueue(t, s, nil, 0), ImportOptions{Subscriptions: true}))
	require.Equal(t, &client.QueueState{ParkedKeys: 10_000}, must(c.Admin().Subscriptions(within(t), "texts"))[0].Queue)
}

func TestImportOfACursorAloneInventsNoReceipts(t *testing.T) {
	fc := cluster(t)
	fc.CreateTopic("receipts", 1)
	c, ctx := connect(t, fc), within(t)
	headers := []batch.HeaderField{
		{Key: attr.ReceiptTo, Value: []byte("receipts")}, {Key: attr.ExpiresAt, Value: []byte("1000")},
	}
	dir := exportOfQueue(t, queuesnapshot.New(1), headers, 0, 1, 2)
	m := must(Verify(dir))
	m.Queues = nil
	require.NoError(t, writeSealed(filepath.Join(dir, manifestFile), topicFormat, m))

	var warnings strings.Builder
	must(Import(ctx, c, dir, ImportOptions{Warnings: &warnings}))
	require.Contains(t, warnings.String(), "repeat the import with --subscriptions")
	_, err := Import(ctx, c, dir, ImportOptions{Subscriptions: true})
	require.ErrorContains(t, err, "2 messages would get the receipt")
	require.Equal(t, 1, must(Import(ctx, c, dir, ImportOptions{Subscriptions: true, AllowRedelivery: true})).Cursors)
}
