package stream_test

import (
	"context"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/trunkline/trunkline/client"
	"github.com/trunkline/trunkline/client/stream"
)

// forward publishes each record under the key "all". Partition 1 waits until hold is closed, unless that is nil.
func forward(to string, hold <-chan struct{}) program {
	return func(ctx context.Context, c *client.Client, cfg stream.Config) error {
		return stream.Transform(ctx, c, cfg, func(ctx context.Context, e stream.Event[[]byte], out *stream.Output) error {
			if hold != nil && e.Message.Partition == 1 {
				select {
				case <-hold:
				case <-ctx.Done():
				}
			}
			out.Publish(to, client.Record{Key: []byte("all"), Value: e.Value, Headers: e.Message.Headers})
			return nil
		})
	}
}

// startOn creates a topic, and runs a processor on it.
func (r *rig) startOn(input string, run program) {
	r.fc.CreateTopic(input, 1)
	r.start(func(ctx context.Context, c *client.Client, cfg stream.Config) error {
		cfg.Input = input
		return run(ctx, c, cfg)
	})
}

func (r *rig) sendAt(partition int, seconds ...int) {
	for _, second := range seconds {
		e := event("", second, "1")
		e.Key, e.Partition = nil, client.OnPartition(partition)
		r.send(e)
	}
}

func TestWindowsWaitForEveryUpstreamPartition(t *testing.T) {
	for name, c := range map[string]struct {
		partitions int
		first      string
		idle       time.Duration
	}{
		"all busy": {2, "regrouped", 0}, "one empty": {3, "regrouped", 0}, "two stages": {3, "between", 0}, "idle": {3, "regrouped", time.Second},
	} {
		t.Run(name, func(t *testing.T) {
			simulate(t, func(r *rig) {
				r.fc.AddPartitions("in", c.partitions)
				r.sendAt(0, 0, 5, 10, 1, 15, 20) // one is late, however long its window stays open
				r.sendAt(1, 0, 5, 10, 15, 20)
				hold := make(chan struct{})
				r.startOn("regrouped", sums(stream.Windows[int, int]{Size: 10 * time.Second, Idle: c.idle}))
				r.startOn("between", forward("regrouped", nil))
				r.start(forward(c.first, hold))
				time.Sleep(90 * time.Second)
				r.expect()
				close(hold)
				time.Sleep(15 * time.Second)
				want := []string{"all@0=4", "all@10=4"}
				if c.idle > 0 {
					want = append(want, "all@20=2")
				}
				r.expect(want...)
				require.Len(r, r.values("skipped"), 1)
			})
		})
	}
}

func TestWindowsWaitForRemovedRecordsThatAStageHolds(t *testing.T) {
	simulate(t, func(r *rig) {
		r.fc.AddPartitions("in", 3)
		r.sendAt(0, 0, 15)
		r.sendAt(1, 1, 2)
		r.sendAt(2, 3)
		r.fc.Truncate("in", 2, 1) // The stage never gets this record, so no window waits for it.
		hold := make(chan struct{})
		r.startOn("regrouped", sums(stream.Windows[int, int]{Size: 10 * time.Second}))
		r.start(forward("regrouped", hold))
		r.expect()
		r.fc.Truncate("in", 1, 2)
		r.expect()
		close(hold)
		r.expect("all@0=3")
		require.Empty(r, r.values("skipped"))
	})
}

func TestWindowsWaitForUpstreamWindows(t *testing.T) {
	simulate(t, func(r *rig) {
		r.fc.AddPartitions("in", 2)
		r.sendAt(0, 0, 5, 10, 15)
		r.sendAt(1, 3)
		r.startOn("seconds", sums(stream.Windows[int, int]{Size: 10 * time.Second}))
		r.start(sums(stream.Windows[int, int]{Size: time.Second, Emit: func(_ context.Context, _ stream.Window, _ int, out *stream.Output) error {
			out.Publish("seconds", client.Record{Key: []byte("all"), Value: []byte("1")})
			return nil
		}}))
		r.expect()
		r.sendAt(1, 15)
		r.expect("all@0=3")
	})
}

func TestUnknownSourceOnlyDelaysWindows(t *testing.T) {
	simulate(t, func(r *rig) {
		for _, source := range []string{"gone/p/2;0", "in/p/1/windows;0", "in/q/-1;", "\xff", "out/nobody/1;0"} {
			e := event("a", 0, "1")
			e.Headers = []client.Header{{Key: "trunkline-stream-source", Value: []byte(source)}}
			r.send(e)
		}
		r.send(event("a", 10, "1"))
		r.start(sums(stream.Windows[int, int]{Size: 10 * time.Second}))
		r.expect()
		time.Sleep(time.Minute)
		r.expect("a@0=5")
		r.send(event("a", 20, "1"))
		r.expect("a@0=5", "a@10=1")
	})
}

func TestABarrierPassesThroughCompactedTopics(t *testing.T) {
	simulate(t, func(r *rig) {
		r.fc.AddPartitions("in", 2)
		for input, run := range map[string]program{
			"between": forward("regrouped", nil), "regrouped": sums(stream.Windows[int, int]{Size: 10 * time.Second}),
		} {
			_, err := r.c.Admin().CreateBucket(r.Context(), input, client.BucketSpec{})
			require.NoError(r, err)
			r.start(func(ctx context.Context, c *client.Client, cfg stream.Config) error {
				cfg.Input = input
				return run(ctx, c, cfg)
			})
		}
		r.start(forward("between", nil))
		r.expect()
		r.sendAt(0, 0, 5, 10, 15)
		r.expect("all@0=2")
	})
}
