//go:build mix

package blackbox

import (
	"bytes"
	"context"
	"crypto/sha256"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"maps"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/trunkline/trunkline/bench/chaos/payload"
	"github.com/trunkline/trunkline/client"
	"github.com/trunkline/trunkline/client/archive"
	"github.com/trunkline/trunkline/protocol"
)

// compressions are the topics that hold batches of each kind.
var compressions = map[string]client.Compression{"plain": client.NoCompression, "zstd": client.Zstd, "s2": client.S2}

const (
	storedPartitions = 2
	storedRecords    = 150 // of a partition of each of these topics, added at a time
	passing          = "passing"
)

// holder is a cluster that has something of everything that brokers keep, and what was put in.
type holder struct {
	*mix
	values map[string]map[protocol.Partition][]string // of these topics, in order
	acked  map[string]map[protocol.Partition]int      // of the subscription "billing"
}

// TestMixedData has the release before store something of everything, and takes it to this release, back, and here again; all brokers end
// at once, so that nobody can help out with a snapshot. Each time all of it is the same on every replica, byte by byte and record by record,
// and the applications continue with it. The last restart follows the finalisation, and so replays commands of both levels.
func TestMixedData(t *testing.T) {
	t.Parallel()
	before, _ := previous(t)
	s := upHolder(t, before)
	jobs := s.newJobQueue(t)
	s.startApplications(t)
	s.advanceApplications(t)
	for _, dir := range []string{s.now, s.before, s.now} {
		jobs.advance(t)
		s.reopen(t, dir)
		s.add(t)
	}
	s.awaitFinaliseDue(t)
	s.finalise(t)
	s.advanceApplications(t)
	s.reopen(t, s.now)
	s.advanceApplications(t)
	jobs.work(t, len(jobs.open))
	s.requireUnderstood(t)
}

// awaitFinaliseDue waits until the health check asks to finalise, unless this release adds no level.
func (s *holder) awaitFinaliseDue(t *testing.T) {
	t.Helper()
	const warning = 2 // because some topics have two replicas
	if l := s.levels(t); l.Newest > l.Level {
		eventually(t, 30*time.Second, func() error { return s.health(t, warning, "finalize_due") })
	}
}

// upHolder starts a cluster with the binaries in before, and stores something of everything in it.
func upHolder(t *testing.T, before string) *holder {
	t.Helper()
	s := &holder{
		mix:    upMixed(t, before, nil),
		values: map[string]map[protocol.Partition][]string{}, acked: map[string]map[protocol.Partition]int{},
	}
	s.createTopics(t)
	s.add(t)
	s.moveAway(t)
	return s
}

// createTopics lets a fourth broker join first, so that it gets replicas.
func (s *holder) createTopics(t *testing.T) {
	t.Helper()
	_, err := s.Join(deadline(t, 30*time.Second))
	require.NoError(t, err)
	ctx := deadline(t, 20*time.Second)
	for name := range compressions {
		_, err := s.client.Admin().CreateTopic(ctx, name, client.TopicSpec{
			Partitions: storedPartitions, Replicas: 2, TopicConfig: client.TopicConfig{SegmentBytes: 64 << 10},
		})
		require.NoError(t, err)
		s.values[name], s.acked[name] = map[protocol.Partition][]string{}, map[protocol.Partition]int{}
	}
	_, err = s.client.Admin().CreateTopic(ctx, passing, client.TopicSpec{
		Replicas: 3, TopicConfig: client.TopicConfig{SegmentBytes: 64 << 10, RetentionBytes: 256 << 10},
	})
	require.NoError(t, err)
	s.createTopic(t, "bulk", 1, 3)
}

// moveAway empties the broker that joined, so that replicas are elsewhere than they were made, and its ID is used up.
func (s *holder) moveAway(t *testing.T) {
	t.Helper()
	const joined = 4
	placed := 0
	for name := range compressions {
		d, err := s.client.Admin().DescribeTopic(deadline(t, 5*time.Second), name)
		require.NoError(t, err)
		for _, p := range d.Partitions {
			if slices.Contains(p.Replicas, joined) {
				placed++
			}
		}
	}
	require.Positive(t, placed, "nothing is on broker %d that could move", joined)
	t.Log(s.tool(t, s.before, "", "broker", "decommission", fmt.Sprint(joined), "--wait", "50s"))
	eventually(t, 10*time.Second, func() error {
		if b, err := s.Broker(joined); err != nil || b.PID != 0 {
			return fmt.Errorf("broker %d (pid %d) was retired and runs: %w", joined, b.PID, err)
		}
		return nil
	})
	require.NoError(t, s.Remove(joined))
}

// add stores more of everything. Named producers and subscriptions go on where they were.
func (s *holder) add(t *testing.T) {
	t.Helper()
	for name, compression := range compressions {
		s.publish(t, name, compression)
		s.consume(t, name)
	}
	s.pass(t)
	s.advanceApplications(t)
	s.bulk(t, "bulk") // logs are compacted
	ctx := deadline(t, 20*time.Second)
	s.createTopic(t, "deleted", 1, 3)
	require.NoError(t, s.client.Admin().DeleteTopic(ctx, "deleted"))
}

func (s *holder) publish(t *testing.T, topic string, compression client.Compression) {
	t.Helper()
	ctx := deadline(t, 30*time.Second)
	p, err := s.client.Producer(ctx, topic, client.WithProducerName("ledger-"+topic), client.WithCompression(compression))
	require.NoError(t, err)
	for part := range storedPartitions {
		partition := protocol.Partition(part)
		require.Equal(t, protocol.Sequence(len(s.values[topic][partition])), p.NextSequence(partition), "%s/%d", topic, part)
		for range storedRecords {
			n := len(s.values[topic][partition])
			value := strings.Repeat(fmt.Sprintf("%s/%d/%d;", topic, part, n), 1+n*n%100)
			s.values[topic][partition] = append(s.values[topic][partition], value)
			require.NoError(t, p.Send(ctx, client.Record{
				Key: fmt.Append(nil, n%7), Value: []byte(value), Partition: &partition, Timestamp: time.UnixMilli(int64(n)),
				Headers: []client.Header{{Key: "n", Value: fmt.Append(nil, n)}},
			}, nil))
		}
	}
	require.NoError(t, p.Flush(ctx))
	require.NoError(t, p.Close(ctx))
}

// consume acknowledges half of what was published last, and what was left before.
func (s *holder) consume(t *testing.T, topic string) {
	t.Helper()
	ctx := deadline(t, 30*time.Second)
	sub, err := s.client.Subscribe(ctx, topic, "billing")
	require.NoError(t, err)
	left := 0
	for p, values := range s.values[topic] {
		left += len(values) - s.acked[topic][p]
	}
	for range left - storedRecords/2 {
		r, err := sub.Receive(ctx)
		require.NoError(t, err)
		require.Equal(t, protocol.Offset(s.acked[topic][r.Partition]), r.Offset, "%s/%d", topic, r.Partition)
		s.acked[topic][r.Partition]++
		require.NoError(t, sub.Ack(r))
	}
	require.NoError(t, sub.Close(ctx))
}

// pass publishes until retention has taken records that were there.
func (s *holder) pass(t *testing.T) {
	t.Helper()
	ctx := deadline(t, 30*time.Second)
	p, err := s.client.Producer(ctx, passing, client.WithCompression(client.NoCompression))
	require.NoError(t, err)
	d, err := s.client.Admin().DescribeTopic(ctx, passing)
	require.NoError(t, err)
	end := d.Partitions[0].Next
	eventually(t, 20*time.Second, func() error {
		_, err := p.Publish(ctx, client.Record{Value: bytes.Repeat([]byte("p"), 32<<10)})
		require.NoError(t, err)
		d, err := s.client.Admin().DescribeTopic(ctx, passing)
		require.NoError(t, err)
		return atLeast(int(d.Partitions[0].Start), int(end)+1)
	})
	require.NoError(t, p.Close(ctx))
}

// reopen ends all brokers at once, two of them without a warning, and starts them with the binaries in dir; they hold what they held.
func (s *holder) reopen(t *testing.T, dir string) {
	t.Helper()
	s.requireUnderstood(t) // counters begin anew
	s.settle(t)
	want := s.holdings(t)
	var wg sync.WaitGroup
	for id, end := range map[int]func(context.Context, int) error{1: s.Kill, 2: s.Kill, 3: s.Stop} {
		s.run(t, id, dir)
		wg.Go(func() {
			if err := end(deadline(t, 30*time.Second), id); err != nil {
				t.Errorf("end broker %d: %v", id, err)
			}
		})
	}
	wg.Wait()
	for _, b := range s.Brokers() {
		require.NoError(t, s.Spawn(b.ID))
	}
	for _, b := range s.Brokers() {
		require.NoError(t, s.WaitReady(deadline(t, 60*time.Second), b.ID))
	}
	s.settle(t)
	if dir == s.now {
		s.requireEqualReplicas(t)
	}
	got := s.holdings(t)
	require.Equal(t, slices.Sorted(maps.Keys(want)), slices.Sorted(maps.Keys(got)))
	for what, lines := range want {
		if strings.HasPrefix(what, passing+"/") && len(got[what]) > 0 {
			// Retention goes on when brokers start, but never below what it has to keep: 256 KiB in batches of 32 KiB.
			if gone := slices.Index(lines, got[what][0]); gone > 0 {
				require.GreaterOrEqual(t, len(got[what]), 8, "%s, opened by %s", what, dir)
				lines = lines[gone:]
			}
		}
		for i := range min(len(lines), len(got[what])) {
			require.Equal(t, lines[i], got[what][i], "%s, line %d, opened by %s", what, i, dir)
		}
		require.Len(t, got[what], len(lines), "%s, opened by %s", what, dir)
	}
}

// settle waits until replicas are alike and neither retention nor a move changes anything.
func (s *holder) settle(t *testing.T) {
	t.Helper()
	last := ""
	eventually(t, 60*time.Second, func() error {
		ctx := deadline(t, 10*time.Second)
		now := ""
		for _, topic := range s.topics(t) {
			d, err := s.client.Admin().DescribeTopic(ctx, topic.Name)
			if err != nil {
				return err
			}
			for _, p := range d.Partitions {
				for _, r := range p.States {
					if r.Err != nil || r.Start != p.Start || r.Next != p.Next {
						return fmt.Errorf("%s/%d: broker %d has %d to %d of %d to %d (%w)", topic.Name, p.Partition, r.Broker, r.Start, r.Next, p.Start, p.Next, r.Err)
					}
				}
				if topic.Name == protocol.SessionsTopic { // Its coordinator writes every second while a will has a grace period.
					p.Next = 0
				}
				now += fmt.Sprintln(topic.Name, p.Partition, p.Replicas, p.Start, p.Next)
			}
		}
		moves, err := s.client.Admin().Moves(ctx)
		if err == nil && (len(moves) > 0 || now != last) {
			changed := slices.DeleteFunc(slices.Collect(strings.Lines(now)), func(line string) bool { return strings.Contains(last, line) })
			err = fmt.Errorf("%d moves, and these partitions change: %q", len(moves), changed)
			last = now
			time.Sleep(4 * retainOften)
		}
		return err
	})
}

func (s *holder) topics(t *testing.T) []client.Topic {
	t.Helper()
	topics, err := s.client.Admin().ListTopics(deadline(t, 10*time.Second))
	require.NoError(t, err)
	return topics
}

// holdings reads everything: each batch of every replica as it is stored, each record, the cursors and the metadata.
func (s *holder) holdings(t *testing.T) map[string][]string {
	t.Helper()
	all := map[string][]string{}
	for _, topic := range s.topics(t) {
		for _, p := range topic.Partitions {
			all["placement"] = append(all["placement"], fmt.Sprint(topic.Name, topic.ID, topic.Config, topic.Replicas, p.Partition, p.Replicas))
			if strings.HasPrefix(topic.Name, applicationPrefix) || strings.HasPrefix(topic.Name, "__") {
				continue // compaction, queue retention and coordinators keep changing these batches
			}
			for _, b := range p.Replicas {
				all[fmt.Sprintf("%s/%d on broker %d", topic.Name, p.Partition, b)] = s.batches(t, topic.Name, p.Partition, b)
			}
			all[fmt.Sprintf("%s/%d", topic.Name, p.Partition)] = s.records(t, topic.Name, p.Partition)
		}
	}
	backup, err := archive.BackupCluster(deadline(t, 20*time.Second), s.client, filepath.Join(t.TempDir(), "backup.json"))
	require.NoError(t, err)
	backup.Taken = time.Time{}
	text, err := json.MarshalIndent(backup, "", " ")
	require.NoError(t, err)
	all["metadata and cursors"] = strings.Split(string(text), "\n")
	return all
}

func (s *holder) batches(t *testing.T, topic string, p protocol.Partition, b protocol.BrokerID) (lines []string) {
	t.Helper()
	ctx := deadline(t, 30*time.Second)
	r, err := s.client.BatchReader(ctx, topic, client.ReadPartitions(p), client.FromReplica(b), client.StopAtEnd())
	require.NoError(t, err)
	defer r.Close(ctx)
	for {
		batch, err := r.Receive(ctx)
		if errors.Is(err, io.EOF) {
			return lines
		}
		require.NoError(t, err)
		lines = append(lines, fmt.Sprintf("%+v %x", batch.Header, sha256.Sum256(batch.Bytes)))
	}
}

// records also looks whether what was published is there.
func (s *holder) records(t *testing.T, topic string, p protocol.Partition) (lines []string) {
	t.Helper()
	require.NoError(t, payload.ReadAll(deadline(t, 30*time.Second), s.client, topic, func(m *client.Message) {
		if values, ok := s.values[topic]; ok {
			require.Equal(t, values[p][len(lines)], string(m.Value), "%s/%d, record %d", topic, p, len(lines))
		}
		lines = append(lines, fmt.Sprintf("%d %d %d %s %s %d %d %d %x", m.Offset, m.Epoch, m.Timestamp.UnixMilli(), m.Key, m.Headers,
			m.ProducerID, m.ProducerEpoch, m.Sequence, sha256.Sum256(m.Value)))
	}, client.ReadPartitions(p)))
	if values, ok := s.values[topic]; ok {
		require.Len(t, lines, len(values[p]), "%s/%d", topic, p)
	}
	return lines
}
