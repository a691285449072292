package blackbox

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"io"
	"math/rand/v2"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/trunkline/trunkline/bench/chaos/fault"
	"github.com/trunkline/trunkline/bench/chaos/payload"
	"github.com/trunkline/trunkline/client"
	"github.com/trunkline/trunkline/client/archive"
	"github.com/trunkline/trunkline/protocol"
)

const (
	sweepBucket, sweepQueue, sweepWorkers = "files", "jobs", "work"

	// Each round writes sweepKeys keys, an object of sweepChunks chunks, and sweepDueJobs jobs that are due soon.
	sweepRounds, sweepKeys, sweepChunks, sweepDueJobs = 3, 20, 3, 5
	sweepBucketRecords                                = sweepRounds * (sweepKeys + sweepChunks + 1)
	// sweepLateJobs are never due. They are enough for a run of timers and a run of keys.
	sweepLateJobs = 33_000
)

func sweepObject(round int) []byte {
	content := make([]byte, sweepChunks*60_000) // a chunk is just below limits.max_record
	rand.NewChaCha8([32]byte{byte(round)}).Read(content)
	return content
}

// fillIndexes takes the place of fill. A restart between its rounds saves the indexes, so that there are older copies
// of them, and the last round stays behind the checkpoint.
func (s *sweep) fillIndexes(t *testing.T) {
	ctx, admin, all := deadline(t, 5*time.Minute), s.client.Admin(), fault.FirstIDs(len(s.Brokers()))
	s.createTopic(t, sweepQueue, 1, len(all))
	s.victim = s.leader(t, sweepQueue, 0) // a follower's queue index answers no worker
	creator, err := s.client.Worker(ctx, sweepQueue, sweepWorkers, client.WithPolicy(client.JobPolicy{Ordered: true}))
	require.NoError(t, err)
	require.NoError(t, creator.Close(ctx))
	_, err = admin.CreateBucket(ctx, sweepBucket, client.ObjectBucketSpec())
	require.NoError(t, err)
	s.writeRound(t, 0)
	s.schedule(t, "late", 0, sweepLateJobs, 1000*time.Hour)
	eventually(t, time.Minute, func() error {
		keys, _ := filepath.Glob(filepath.Join(s.dataDir(s.victim), "partitions/*/data/keys.*/*.blob"))
		runs, _ := filepath.Glob(filepath.Join(s.dataDir(s.victim), "partitions/*/data/queues.*/*.????????????????"))
		return errors.Join(atLeast(len(keys), 1), atLeast(len(runs), 2))
	})
	for round := 1; round < sweepRounds; round++ {
		require.NoError(t, s.client.Close(ctx))
		require.NoError(t, fault.Each(all, func(id int) error { return s.Stop(ctx, id) }))
		s.older = append(s.older, filepath.Join(t.TempDir(), fmt.Sprint("before-round-", round)))
		copyTree(t, s.dataDir(s.victim), s.older[round-1])
		require.NoError(t, fault.Each(all, func(id int) error { return s.Start(ctx, id) }))
		s.client, err = s.dial(ctx)
		require.NoError(t, err)
		s.writeRound(t, round)
	}
}

func (s *sweep) writeRound(t *testing.T, round int) {
	ctx := deadline(t, time.Minute)
	s.schedule(t, "due", round*sweepDueJobs, sweepDueJobs, 15*time.Second)
	b, err := s.client.Bucket(ctx, sweepBucket)
	require.NoError(t, err)
	for n := round * sweepKeys; n < (round+1)*sweepKeys; n++ {
		_, err = b.Put(ctx, fmt.Sprint("key/", n), numbered(n))
		require.NoError(t, err)
	}
	_, err = b.PutObject(ctx, fmt.Sprint(round), bytes.NewReader(sweepObject(round)))
	require.NoError(t, errors.Join(err, b.Close(ctx)))
}

func (s *sweep) schedule(t *testing.T, prefix string, first, jobs int, after time.Duration) {
	records := make([]client.Record, jobs)
	for i := range records {
		records[i] = client.Record{Key: fmt.Append(nil, prefix, first+i), Value: []byte("v"), DeliverAfter: after}
	}
	require.NoError(t, s.client.PublishAll(deadline(t, time.Minute), sweepQueue, records...).FirstErr())
}

// servesBucket returns an error unless the leader has every key and object, and all replicas have the same records.
func (s *sweep) servesBucket(ctx context.Context, c *client.Client) error {
	b, err := c.Bucket(ctx, sweepBucket)
	if err != nil {
		return err
	}
	defer b.Close(ctx)
	for n := range sweepRounds * sweepKeys {
		e, err := b.Get(ctx, fmt.Sprint("key/", n))
		if errors.Is(err, client.ErrKeyNotFound) || err == nil && !bytes.Equal(e.Value, numbered(n)) {
			return fault.Final(fmt.Errorf("key %d is missing or has another value", n))
		}
		if err != nil {
			return err
		}
	}
	for round := range sweepRounds {
		if err := checkSweepObject(ctx, b, round); err != nil {
			return err
		}
	}
	var previous []string
	for _, broker := range s.Brokers() {
		var records []string
		collect := func(m *client.Message) { records = append(records, string(m.Key)+string(m.Value)) }
		err := payload.ReadAll(ctx, c, sweepBucket, collect, client.FromReplica(protocol.BrokerID(broker.ID)))
		if err != nil || len(records) != sweepBucketRecords {
			return fmt.Errorf("broker %d serves %d of %d records (%w)", broker.ID, len(records), sweepBucketRecords, err)
		}
		if previous != nil && !slices.Equal(previous, records) {
			return fault.Final(fmt.Errorf("broker %d serves other records of the bucket", broker.ID))
		}
		previous = records
	}
	return nil
}

func checkSweepObject(ctx context.Context, b *client.Bucket, round int) error {
	var content []byte
	r, err := b.GetObject(ctx, fmt.Sprint(round))
	if err == nil {
		defer r.Close()
		content, err = io.ReadAll(r)
	}
	if errors.Is(err, client.ErrObjectNotFound) || errors.Is(err, client.ErrObjectCorrupt) ||
		errors.Is(err, client.ErrObjectChanged) || err == nil && !bytes.Equal(content, sweepObject(round)) {
		return fault.Final(fmt.Errorf("object %d is missing or has other content (%w)", round, err))
	}
	return err
}

// servesJobs returns an error unless a worker gets all due jobs, and no other. done has those of earlier calls.
func servesJobs(ctx context.Context, c *client.Client, done map[string]bool) error {
	w, err := c.Worker(ctx, sweepQueue, sweepWorkers)
	if err != nil {
		return err
	}
	defer w.Close(ctx)
	for len(done) < sweepRounds*sweepDueJobs {
		j, err := w.Receive(ctx)
		if err != nil {
			return fmt.Errorf("after %d jobs: %w", len(done), err)
		}
		if !strings.HasPrefix(string(j.Key), "due") {
			return fault.Final(fmt.Errorf("job %s was delivered before it was due", j.Key))
		}
		done[string(j.Key)] = true
		if err := w.Ack(j); err != nil {
			return err
		}
	}
	return nil
}

// salvageIndexes requires an export with all jobs, and with the whole bucket unless it reports the damaged key index.
func (s *sweep) salvageIndexes(t *testing.T) {
	out, program := t.TempDir(), filepath.Join(binaries, "trunklined")
	salvage := exec.CommandContext(deadline(t, soon), program, "salvage", s.dataDir(1), "--out", out)
	report, failed := salvage.CombinedOutput()
	require.False(t, goPanic.Match(report), "salvage: %s", report)
	want := map[string]int{sweepQueue: sweepLateJobs + sweepRounds*sweepDueJobs}
	if !bytes.Contains(report, []byte("key index")) {
		assert.NoError(t, failed, "salvage: %s", report)
		want[sweepBucket] = sweepBucketRecords
	}
	for topic, records := range want {
		m, err := archive.Verify(filepath.Join(out, topic))
		require.NoError(t, err, "salvage: %s", report)
		assert.EqualValues(t, records, m.Partitions[0].Records, "salvage: %s", report)
	}
}
