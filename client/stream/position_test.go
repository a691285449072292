package stream_test

import (
	"context"
	"log"
	"path/filepath"
	"strconv"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/trunkline/trunkline/client"
	"github.com/trunkline/trunkline/client/archive"
	"github.com/trunkline/trunkline/client/stream"
)

// runFor runs a processor for a while, and returns its error.
func (r *rig) runFor(run program) error {
	stop := r.start(run)
	time.Sleep(5 * time.Second)
	return stop()
}

func (r *rig) seek(by int64) {
	_, err := r.c.Admin().SeekSubscription(r.Context(), "in", r.cfg.Name, client.Seek{Shift: by, Force: true})
	require.NoError(r, err)
}

// export returns a function that replaces the topic by its present contents.
func (r *rig) export(topic string) (restore func()) {
	dir := filepath.Join(r.TempDir(), "export")
	_, err := archive.Export(r.Context(), r.c, topic, dir, archive.ExportOptions{})
	require.NoError(r, err)
	return func() {
		r.fc.DeleteTopic(topic)
		r.c = r.connect()
		_, err := archive.Import(r.Context(), r.c, dir, archive.ImportOptions{Subscriptions: true})
		require.NoError(r, err)
	}
}

func TestStateIsTiedToItsInput(t *testing.T) {
	const state = "in.p.state"
	more := func(r *rig) { r.send(event("a", 3, "10")) }
	for name, c := range map[string]struct {
		change func(*rig)
		cause  string // of the stop, if any
		total  string // at the end, once a stop has been overridden
	}{
		"seek back":    {func(r *rig) { r.seek(-2) }, "", "a=103"},
		"seek forward": {func(r *rig) { more(r); r.seek(1) }, "", "a=103"},
		"deleted subscription": {func(r *rig) {
			_, err := r.c.Admin().DeleteSubscription(r.Context(), "in", "p")
			require.NoError(r, err)
		}, "", "a=103"},
		"retention behind": {func(r *rig) { r.fc.Truncate("in", 0, 2) }, "", "a=103"},
		"retention ahead":  {func(r *rig) { more(r); r.fc.Truncate("in", 0, 3) }, "removed offsets 2 to 2", "a=103"},
		"deleted state":    {func(r *rig) { r.fc.DeleteTopic(state); r.fc.Truncate("in", 0, 2) }, "does not exist", "a=100"},
		"emptied state": {func(r *rig) {
			r.fc.DeleteTopic(state)
			_, err := r.c.Admin().CreateBucket(r.Context(), state, client.BucketSpec{})
			require.NoError(r, err)
		}, "no state for the earlier records", "a=100"},
		"re-created input":  {func(r *rig) { r.fc.DeleteTopic("in"); r.fc.CreateTopic("in", 1) }, "re-created", "a=103"},
		"added partitions":  {func(r *rig) { r.fc.AddPartitions("in", 3) }, "partitions were added", "a=103"},
		"consistent backup": {func(r *rig) { r.export("in")(); r.export(state)() }, "", "a=103"},
		"renumbered backup": {func(r *rig) { r.fc.Truncate("in", 0, 1); r.export("in")(); r.export(state)() }, "", "a=103"},
		"old state": {func(r *rig) {
			defer r.export(state)()
			more(r)
			require.NoError(r, r.runFor(totals))
		}, "seek it back", "a=103"},
		"old state and a seek back": {func(r *rig) {
			defer r.export(state)()
			more(r)
			require.NoError(r, r.runFor(totals))
			r.seek(-3)
		}, "", "a=113"},
		"old input": {func(r *rig) {
			defer r.export("in")()
			more(r)
			require.NoError(r, r.runFor(totals))
		}, "was not found", "a=113"},
	} {
		t.Run(name, func(t *testing.T) {
			simulate(t, func(r *rig) {
				r.send(event("a", 1, "1"))
				r.send(event("a", 2, "2"))
				require.NoError(r, r.runFor(totals))
				c.change(r)
				r.c = r.connect()
				r.send(client.Record{Key: []byte("a"), Value: []byte("100"), Partition: client.OnPartition(0)})
				if before := r.values("out"); c.cause != "" {
					require.ErrorIs(r, r.runFor(totals), stream.ErrMismatch)
					require.ErrorContains(r, r.runFor(totals), c.cause, "a restart must not hide it")
					require.Equal(r, before, r.values("out"))
					r.cfg.IgnoreMismatch = true
					require.NoError(r, r.runFor(totals))
					r.cfg.IgnoreMismatch = false
				}
				require.NoError(r, r.runFor(totals))
				out := r.values("out")
				require.Equal(r, c.total, out[len(out)-1])
			})
		})
	}
}

func TestNewProcessorStartsAtTheOldestRecord(t *testing.T) {
	simulate(t, func(r *rig) {
		r.send(event("a", 0, "1"))
		r.send(event("a", 0, "2"))
		r.fc.Truncate("in", 0, 1)
		r.start(totals)
		r.expect("a=2")
	})
}

func TestNewProcessorWaitsForTheLeader(t *testing.T) {
	simulate(t, func(r *rig) {
		r.send(event("a", 0, "1"))
		leader := r.fc.Leader("in", 0)
		r.fc.Kill(leader)
		r.start(totals)
		time.Sleep(20 * time.Second)
		require.NoError(r, r.fc.Restart(leader))
		time.Sleep(10 * time.Second)
		r.expect("a=1")
	})
}

func TestAddedPartitionsStopRunningAndNewProcessors(t *testing.T) {
	simulate(t, func(r *rig) {
		r.fc.AddPartitions("in", 2)
		var records []client.Record
		for i := range 50 {
			records = append(records, event(strconv.Itoa(i), 0, "1"))
		}
		stop := r.start(totals)
		r.send(records...)
		time.Sleep(5 * time.Second)
		r.fc.AddPartitions("in", 3)
		r.c = r.connect()
		r.send(records...)
		time.Sleep(5 * time.Second)
		require.ErrorIs(r, stop(), stream.ErrMismatch)
		r.cfg.Name = "new"
		require.ErrorContains(r, r.runFor(totals), "partitions were added")
		require.Len(r, r.values("out"), 50)
	})
}

func TestRetentionPassesARunningProcessor(t *testing.T) {
	simulate(t, func(r *rig) {
		r.cfg.Batch = 1
		for range 20 {
			r.send(event("a", 0, "1"))
		}
		stop := r.start(func(ctx context.Context, c *client.Client, cfg stream.Config) error {
			return stream.Transform(ctx, c, cfg, func(context.Context, stream.Event[int], *stream.Output) error {
				time.Sleep(time.Second)
				return nil
			})
		})
		time.Sleep(3 * time.Second)
		r.fc.Truncate("in", 0, 15)
		r.fc.DropConns(r.fc.Leader("in", 0)) // the client discards what it has prefetched
		time.Sleep(20 * time.Second)
		require.ErrorContains(r, stop(), "before they were processed")
	})
}

func TestRecordsSkippedUnderQueueRetentionAreReported(t *testing.T) {
	var logged strings.Builder
	defer log.SetOutput(log.Writer())
	log.SetOutput(&logged)
	simulate(t, func(r *rig) {
		r.fc.DeleteTopic("in")
		_, err := r.c.Admin().CreateTopic(r.Context(), "in", client.TopicSpec{Partitions: 1, TopicConfig: client.TopicConfig{QueueRetention: true}})
		require.NoError(r, err)
		r.send(event("a", 0, "1"))
		require.NoError(r, r.runFor(totals))
		r.send(event("a", 0, "2"))
		r.seek(1)
		r.fc.Truncate("in", 0, 2)
		require.NoError(r, r.runFor(totals))
	})
	require.Regexp(t, "skipped records.* from=1 to=2", logged.String())
}

func TestSeekBackRepeatsATransform(t *testing.T) {
	simulate(t, func(r *rig) {
		r.start(forward("out", nil))
		r.send(event("a", 0, "1"), event("a", 0, "2"))
		r.expect("1", "2")
		r.seek(-1)
		r.expect("1", "2", "2")
	})
}

// Release 0.3 wrote these keys, and left "next" at 0 in a transaction that only closed windows.
func TestCheckpointWithoutBindingIsRead(t *testing.T) {
	for _, next := range []string{"0", "1"} {
		simulate(t, func(r *rig) {
			r.send(event("a", 1, "5"))
			require.NoError(r, r.runFor(forward("skipped", nil)))
			r.fc.DeleteTopic(r.cfg.StateTopic())
			_, err := r.c.Admin().CreateBucket(r.Context(), r.cfg.StateTopic(), client.BucketSpec{})
			require.NoError(r, err)
			for key, value := range map[string]string{
				"0/owner/0": "T", "0/state/915148800000/a": "5",
				"0/checkpoint": `{"watermark":0,"proposed":915148801000,"kind":"windows of 10s every 10s","task":"T","next":` + next + "}",
			} {
				_, err = r.c.Publish(r.Context(), r.cfg.StateTopic(), event(key, 0, value))
				require.NoError(r, err)
			}
			r.send(event("a", 2, "1"), event("a", 10, "1"))
			r.start(sums(stream.Windows[int, int]{Size: 10 * time.Second}))
			r.expect("a@0=6")
		})
	}
}

func TestStateTopicWithStrictPartitioningIsRefused(t *testing.T) {
	simulate(t, func(r *rig) {
		_, err := r.c.Admin().CreateBucket(r.Context(), r.cfg.StateTopic(), client.BucketSpec{Partitions: 2})
		require.NoError(r, err)
		require.ErrorContains(r, r.runFor(forward("out", nil)), "--strict-partitioning=false")
	})
}
