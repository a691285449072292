package archive

import (
	"bytes"
	"fmt"
	"io"
	"os"
	"path/filepath"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/trunkline/trunkline/client"
	"github.com/trunkline/trunkline/protocol"
	"github.com/trunkline/trunkline/protocol/attr"
	"github.com/trunkline/trunkline/protocol/batch"
	"github.com/trunkline/trunkline/protocol/wire"
)

func newBucket(t *testing.T, c *client.Client, spec client.BucketSpec) *client.Bucket {
	_, err := c.Admin().CreateBucket(within(t), "t", spec)
	require.NoError(t, err)
	return openBucket(t, c, "t")
}

func openBucket(t *testing.T, c *client.Client, name string) *client.Bucket {
	b, err := c.Bucket(within(t), name)
	require.NoError(t, err)
	return b
}

func put(t *testing.T, b *client.Bucket, key, value string, opts ...client.WriteOption) client.Revision {
	revision, err := b.Put(within(t), key, []byte(value), opts...)
	require.NoError(t, err)
	return revision
}

func valuesOf(t *testing.T, b *client.Bucket) map[string]string {
	values := map[string]string{}
	for key, err := range b.Keys(within(t), "") {
		require.NoError(t, err)
		e, err := b.Get(within(t), key)
		require.NoError(t, err)
		values[key] = string(e.Value)
	}
	return values
}

func TestLogCompactionRoundTrip(t *testing.T) {
	c, dir := connect(t, cluster(t)), t.TempDir()
	original, err := c.Admin().CreateTopic(within(t), "t", client.TopicSpec{TopicConfig: client.TopicConfig{
		Compacted: true, LogCompaction: true, Retention: time.Hour, SegmentAge: time.Minute, KafkaSettings: "compression.type=lz4",
	}})
	require.NoError(t, err)
	put(t, openBucket(t, c, "t"), "k", "v")
	_, err = Export(within(t), c, "t", dir, ExportOptions{})
	require.NoError(t, err)
	text, err := os.ReadFile(filepath.Join(dir, manifestFile))
	require.NoError(t, err)
	require.Contains(t, string(text), `"version":3`, "earlier releases would restore a bucket")

	_, err = Import(within(t), c, dir, ImportOptions{Topic: "u"})
	require.NoError(t, err)
	restored, err := c.Admin().DescribeTopic(within(t), "u")
	require.NoError(t, err)
	require.Equal(t, original.Config, restored.Config)
	r, err := c.Reader(within(t), "u", client.StartAt(client.Earliest()))
	require.NoError(t, err)
	defer r.Close(within(t))
	m, err := r.Receive(within(t))
	require.NoError(t, err)
	require.Equal(t, "v", string(m.Value))
	require.Empty(t, m.Headers, "the retention is no time to live")
}

func TestImportKeepsThePartitionsThatAProducerChose(t *testing.T) {
	c, dir := connect(t, cluster(t)), t.TempDir()
	_, err := c.Admin().CreateTopic(within(t), "t", client.TopicSpec{NoStrictPartitioning: true, Partitions: 2, TopicConfig: client.TopicConfig{Compacted: true}})
	require.NoError(t, err)
	for p := range protocol.Partition(2) {
		_, err = c.Publish(within(t), "t", client.Record{Key: []byte("k"), Value: []byte("v"), Partition: &p})
		require.NoError(t, err)
	}
	m, err := Export(within(t), c, "t", dir, ExportOptions{})
	require.NoError(t, err)
	require.Equal(t, compactedVersion, versionFor(m))
	require.Equal(t, compactedVersion, versionFor(&ClusterBackup{Topics: []TopicBackup{{Shape: m.Topic}}}))
	r, err := Import(within(t), c, dir, ImportOptions{Topic: "u"})
	require.NoError(t, err)
	require.EqualValues(t, 2, r.Records)
}

func TestCompactedRoundTrip(t *testing.T) {
	fc := cluster(t)
	c, dir := connect(t, fc), t.TempDir()
	b := newBucket(t, c, client.BucketSpec{Partitions: 3, MaxBytes: 1 << 30, CompactionLag: time.Hour, TombstoneRetention: 2 * time.Hour})
	session, err := b.NewSession(client.WithSessionTTL(time.Minute))
	require.NoError(t, err)
	put(t, b, "updated", "new", client.IfRevision(put(t, b, "updated", "old", client.IfRevision(0))))
	put(t, b, "empty", "")
	put(t, b, "expiring", "v", client.WithTTL(time.Hour))
	put(t, b, "bound", "old")
	put(t, b, "bound", "v", client.WithSession(session))
	put(t, b, "deleted", "v")
	require.NoError(t, b.Delete(within(t), "deleted"))
	content := bytes.Repeat([]byte("0123456789"), 30_000)
	_, err = b.PutObject(within(t), "file", bytes.NewReader(content), client.IfNotExists())
	require.NoError(t, err)

	m, err := Export(within(t), c, "t", dir, ExportOptions{})
	require.NoError(t, err)
	require.EqualValues(t, 7, m.Records(), "four keys, two chunks and a description")
	text, err := os.ReadFile(filepath.Join(dir, manifestFile))
	require.NoError(t, err)
	require.Contains(t, string(text), `"version":3`, "earlier releases would drop strict partitioning")
	_, err = Import(within(t), c, dir, ImportOptions{})
	require.ErrorContains(t, err, "has been written to")
	fc.CreateTopic("ordinary", 3)
	_, err = Import(within(t), c, dir, ImportOptions{Topic: "ordinary"})
	require.ErrorIs(t, err, ErrShape)
	for _, before := range []uint64{0, 7} {
		r, err := Import(within(t), c, dir, ImportOptions{Topic: "u"})
		require.NoError(t, err)
		require.Equal(t, &Imported{Topic: "u", Created: before == 0, Records: 7, Before: before, Compacted: true, Held: true}, r)
	}
	require.NoError(t, c.Admin().ResumeTopic(within(t), "u"))
	require.Eventually(t, func() bool { // the key of the session has to expire
		_, err := openBucket(t, c, "u").Get(within(t), "bound")
		return err != nil
	}, 20*time.Second, time.Millisecond)

	u := openBucket(t, c, "u")
	require.Equal(t, map[string]string{"updated": "new", "empty": "", "expiring": "v"}, valuesOf(t, u))
	object, err := u.GetObject(within(t), "file")
	require.NoError(t, err)
	defer object.Close()
	got, err := io.ReadAll(object)
	require.NoError(t, err)
	require.True(t, bytes.Equal(content, got))
	require.NoError(t, u.DeleteObject(within(t), "file"))
	require.Eventually(t, func() bool {
		return fc.KeySummary("u", 0).Keys+fc.KeySummary("u", 1).Keys+fc.KeySummary("u", 2).Keys == 3
	}, 20*time.Second, time.Millisecond, "the object still owns its chunks")

	file, other := filepath.Join(t.TempDir(), "cluster.json"), connect(t, cluster(t))
	backup, err := BackupCluster(within(t), c, file)
	require.NoError(t, err)
	require.Equal(t, queuesVersion, versionFor(backup))
	require.Equal(t, sealedVersion, versionFor(&ClusterBackup{Topics: backup.Topics[:1]}))
	_, err = RestoreCluster(within(t), other, file)
	require.NoError(t, err)
	restored, err := findTopic(within(t), other.Admin(), "u")
	require.NoError(t, err)
	require.Equal(t, client.TopicConfig{
		Compacted: true, StrictPartitioning: true, RetentionBytes: 1 << 30, SegmentBytes: 16 << 20,
		CompactionLag: time.Hour, TombstoneRetention: 2 * time.Hour, Partitioner: protocol.PartitionerMurmur2, DefaultPartitioner: true,
	}, restored.Config)
}

func TestImportThatFillsABucketSaysHowToFinish(t *testing.T) {
	c, dir := connect(t, cluster(t)), t.TempDir()
	b := newBucket(t, c, client.BucketSpec{MaxBytes: 400})
	var err error
	for i := 0; err == nil && i < 100; i++ {
		_, err = b.Put(within(t), fmt.Sprint(i), []byte("v"))
	}
	require.ErrorIs(t, err, client.ErrLimitExceeded)
	_, err = c.Admin().AlterTopic(within(t), "t", client.TopicChange{Retention: new(time.Hour)})
	require.NoError(t, err)
	_, err = Export(within(t), c, "t", dir, ExportOptions{})
	require.NoError(t, err)
	_, err = Import(within(t), c, dir, ImportOptions{Topic: "u"})
	require.ErrorIs(t, err, client.ErrLimitExceeded)
	require.ErrorContains(t, err, "run the same import again")
}

func TestImportKeepsExpiryTimesAfterTheDefaultHasChanged(t *testing.T) {
	c, dir := connect(t, cluster(t)), t.TempDir()
	b := newBucket(t, c, client.BucketSpec{})
	for _, ttl := range []time.Duration{0, 9 * time.Hour, time.Hour} {
		_, err := c.Admin().AlterTopic(within(t), "t", client.TopicChange{Retention: &ttl})
		require.NoError(t, err)
		_, err = b.Put(within(t), ttl.String(), []byte("v"))
		require.NoError(t, err)
	}
	_, err := Export(within(t), c, "t", dir, ExportOptions{})
	require.NoError(t, err)
	_, err = Import(within(t), c, dir, ImportOptions{Topic: "u"})
	require.NoError(t, err)
	imported, err := c.Bucket(within(t), "u")
	require.NoError(t, err)
	for _, key := range []string{"0s", "9h0m0s", "1h0m0s"} {
		want, err := b.Get(within(t), key)
		require.NoError(t, err)
		got, err := imported.Get(within(t), key)
		require.NoError(t, err)
		require.WithinDuration(t, want.ExpiresAt, got.ExpiresAt, time.Minute, key)
	}
}

// interruptedExport leaves a plan and a file with the current keys, as an export does that stops just before it ends.
func interruptedExport(t *testing.T, c *client.Client) string {
	dir := t.TempDir()
	_, err := Export(within(t), c, "t", dir, ExportOptions{})
	require.NoError(t, err)
	require.NoError(t, os.Rename(filepath.Join(dir, manifestFile), filepath.Join(dir, planFile)))
	return dir
}

func TestCompactedExportEndsConsistently(t *testing.T) {
	fc := cluster(t)
	c := connect(t, fc)
	b := newBucket(t, c, client.BucketSpec{})
	put(t, b, "changed", "old")
	put(t, b, "deleted", "v")
	dir := interruptedExport(t, c)
	put(t, b, "changed", "new")
	require.NoError(t, b.Delete(within(t), "deleted"))
	require.NoError(t, fc.Compact("t"))
	_, err := Export(within(t), c, "t", dir, ExportOptions{})
	require.NoError(t, err)
	_, err = Import(within(t), c, dir, ImportOptions{Topic: "u"})
	require.NoError(t, err)
	require.Equal(t, map[string]string{"changed": "new"}, valuesOf(t, openBucket(t, c, "u")))
	_, err = Export(within(t), c, "t", t.TempDir(), ExportOptions{Until: map[protocol.Partition]protocol.Offset{0: 1}})
	require.ErrorContains(t, err, "up to an offset")

	m, err := Export(within(t), c, "t", t.TempDir(), ExportOptions{Replica: fc.Leader("t", 0)})
	require.NoError(t, err)
	require.EqualValues(t, 1, m.Records())
}

func TestCompactedExportRefusesToMissADeletion(t *testing.T) {
	fc := cluster(t)
	c := connect(t, fc)
	b := newBucket(t, c, client.BucketSpec{TombstoneRetention: time.Millisecond})
	put(t, b, "k", "v")
	dir := interruptedExport(t, c)
	require.NoError(t, b.Delete(within(t), "k"))
	require.Eventually(t, func() bool { return fc.KeySummary("t", 0).Purged > 0 }, 20*time.Second, time.Millisecond)
	require.NoError(t, fc.Compact("t"))
	_, err := Export(within(t), c, "t", dir, ExportOptions{})
	require.ErrorIs(t, err, ErrTombstonesExpired)
}

func TestCompactedImportResumesAndKeepsCursors(t *testing.T) {
	c, dir := connect(t, cluster(t)), t.TempDir()
	b := newBucket(t, c, client.BucketSpec{})
	for i, key := range []string{"a", "a", "b", "c", "b", "d", "c"} { // offsets 1, 4 and 6 remain
		put(t, b, key, fmt.Sprint(i))
	}
	require.NoError(t, b.Delete(within(t), "d"))
	s, err := c.Subscribe(within(t), "t", "s", client.StartAt(client.AtOffsets(map[protocol.Partition]protocol.Offset{0: 5})))
	require.NoError(t, err)
	require.NoError(t, s.Close(within(t)))
	m, err := Export(within(t), c, "t", dir, ExportOptions{})
	require.NoError(t, err)

	_, err = c.Admin().CreateBucket(within(t), "u", client.BucketSpec{})
	require.NoError(t, err)
	first := must(batch.AppendRestored(nil, 0, 2, []protocol.Offset{1}, []batch.Record{{Key: []byte("a"), Value: []byte("1")}}, false))
	for _, step := range []wire.ImportLog{{Action: wire.RestoreBegin}, {Action: wire.RestoreAppend, Batches: first}} {
		step.Source = must(exportID(m.ID))
		must(c.Admin().ImportLog(within(t), "u", step))
	}
	require.ErrorContains(t, c.Admin().ResumeTopic(within(t), "u"), "has not finished")
	r, err := Import(within(t), c, dir, ImportOptions{Topic: "u", Subscriptions: true})
	require.NoError(t, err)
	require.Equal(t, &Imported{Topic: "u", Records: 4, Before: 1, Cursors: 1, Compacted: true, Held: true}, r)
	require.Equal(t, map[string]string{"a": "1", "b": "4", "c": "6"}, valuesOf(t, openBucket(t, c, "u")))

	s, err = c.Subscribe(within(t), "u", "s")
	require.NoError(t, err)
	for _, want := range []string{"c=6", "d="} {
		got, err := s.Receive(within(t))
		require.NoError(t, err)
		require.Equal(t, want, fmt.Sprintf("%s=%s", got.Key, got.Value))
		require.NoError(t, s.Ack(got))
	}
}

func TestImportKeepsTheRemainingTimeToLive(t *testing.T) {
	k := keyRestorer{defaultTTL: 500, released: map[protocol.LeaseID]bool{7: true}}
	owner := []byte("p")
	for name, tc := range map[string]struct {
		appended   int64
		have, want attr.KeyOptions
		salvaged   bool
	}{
		"own":                {appended: 900, have: attr.KeyOptions{TTLMillis: 300}, want: attr.KeyOptions{TTLMillis: 200}},
		"salvaged":           {salvaged: true, appended: 900, want: attr.KeyOptions{TTLMillis: 400}},
		"expired":            {appended: 400, have: attr.KeyOptions{TTLMillis: 500}, want: attr.KeyOptions{TTLMillis: 1}},
		"before the default": {appended: 900, want: attr.KeyOptions{TTLMillis: attr.MaxTTLMillis}},
		"expired owner":      {appended: 400, have: attr.KeyOptions{TTLMillis: 500, OwnsPrefix: owner}, want: attr.KeyOptions{TTLMillis: 1, OwnsPrefix: owner}},
		"live lease":         {appended: 900, have: attr.KeyOptions{Lease: 8}, want: attr.KeyOptions{TTLMillis: 1}},
		"never":              {appended: 900, have: attr.KeyOptions{Lease: 7, TTLMillis: attr.MaxTTLMillis}, want: attr.KeyOptions{TTLMillis: attr.MaxTTLMillis}},
	} {
		r := batch.Record{Key: []byte("k"), Value: []byte("v"), Headers: tc.have.Set(nil)}
		k.salvaged = tc.salvaged
		require.NoError(t, k.rewrite(&r, tc.appended, 1000), name)
		got, err := attr.ParseKeyOptions(r.Headers)
		require.NoError(t, err, name)
		require.Equal(t, tc.want, got, name)
	}
}
