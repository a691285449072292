package topicstats

import (
	"context"
	"fmt"
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/prometheus/client_golang/prometheus"
	"github.com/stretchr/testify/require"

	"github.com/trunkline/trunkline/internal/engine/state"
	"github.com/trunkline/trunkline/protocol"
	"github.com/trunkline/trunkline/protocol/wire"
)

// fakeLog grows by rate records of 10 bytes a second, and has a subscription that finishes half as many.
type fakeLog struct {
	gaps    protocol.Gaps
	began   time.Time
	rate    int
	follows bool
	reads   int
}

func (l *fakeLog) next() protocol.Offset {
	return protocol.Offset(l.rate * int(time.Since(l.began).Seconds()))
}
func (l *fakeLog) Bounds() (_, _ protocol.Offset)                            { return 0, l.next() }
func (l *fakeLog) Gaps() protocol.Gaps                                       { return l.gaps }
func (l *fakeLog) SkipAborted(o protocol.Offset) protocol.Offset             { return o }
func (l *fakeLog) Read(_ protocol.Offset, _ int, dst []byte) ([]byte, error) { return dst, nil }
func (l *fakeLog) Cursors() map[string]state.Cursor {
	return map[string]state.Cursor{"billing": {Offset: l.next() / 2}}
}
func (l *fakeLog) QueueStats(string) (state.QueueStats, bool) { return state.QueueStats{}, false }
func (l *fakeLog) AppendTime(protocol.Offset) (int64, error) {
	l.reads++
	return l.began.UnixMilli(), nil
}
func (l *fakeLog) State() wire.PartitionState {
	return wire.PartitionState{Leading: !l.follows, Next: l.next(), Bytes: 10 * uint64(l.next())}
}

// newRecorder has a topic for each list of logs.
func newRecorder(topics ...[]*fakeLog) *Recorder {
	for _, l := range slices.Concat(topics...) {
		l.began = time.Now()
	}
	return New(Config{
		Now: time.Now, Traffic: func() *wire.Traffic { return &wire.Traffic{} },
		Consumers: func(protocol.TopicPartition, string) (string, []string) { return "a", []string{"a", "b"} },
		Replicas: func(bool) (all []Replica) {
			for i, logs := range topics {
				for p, l := range logs {
					tp := protocol.TopicPartition{Topic: protocol.TopicID(i + 1), Partition: protocol.Partition(p)}
					all = append(all, Replica{tp, fmt.Sprint("t", i+1), []protocol.BrokerID{2, 1}, l, uint64(l.next()), 10 * uint64(l.next()), false})
				}
			}
			return all
		},
	})
}

func run(t *testing.T, r *Recorder, d time.Duration) {
	ctx, cancel := context.WithTimeout(t.Context(), d+time.Millisecond)
	defer cancel()
	r.Run(ctx)
}

func TestListCoversLeadersAndHistoryAllReplicas(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		led := &fakeLog{rate: 2}
		r := newRecorder([]*fakeLog{led, {rate: 4, follows: true}}, []*fakeLog{{}})
		run(t, r, 2*time.Hour)
		for range 2 {
			require.Equal(t, []wire.TopicStats{{
				Topic: 1, Partitions: 1, Replicas: 2, Records: 14400, Bytes: 144000, RecordsPerMinute: 120, BytesPerMinute: 1200,
				Subscriptions: []wire.SubscriptionStats{{Name: "billing", Lag: 7200, OldestMillis: 7200_001, DonePerMinute: 60, Active: 1, Consumers: []string{"a", "b"}}},
			}}, r.List(&wire.ListTopicStats{Subscriptions: true}, func(topic string) bool { return topic == "t1" }).Topics)
		}
		require.Equal(t, 1, led.reads)

		now := uint64(time.Now().Unix())
		busy := r.History(&wire.ReadHistory{Topic: 1, Subscription: "billing"}).Series[0].Samples
		require.Len(t, busy, wire.HistorySteps)
		require.Equal(t, wire.HistorySample{Time: now, Steps: 1, RecordsPerMinute: 180, Lag: 21600}, busy[len(busy)-1])
		require.Equal(t, []wire.HistorySeries{{Replicas: []protocol.BrokerID{1, 2}, Samples: []wire.HistorySample{{Time: now - 3590, Steps: 360}}}},
			r.History(&wire.ReadHistory{Topic: 2}).Series, "an idle hour takes one sample")
		require.Len(t, r.History(&wire.ReadHistory{}).Traffic, wire.HistorySteps)
	})
}

func TestHistoryShortensAtItsLimitAndForgetsDeletedTopics(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := newRecorder([]*fakeLog{{rate: 2}})
		r.history.limit = 20
		run(t, r, time.Hour)
		require.Len(t, r.History(&wire.ReadHistory{Topic: 1}).Series[0].Samples, 10)
		r.cfg.Replicas = func(bool) []Replica { return nil }
		run(t, r, time.Hour)
		require.Empty(t, r.history.series)
		require.Empty(t, r.totals)
	})
}

func TestGroupLagIsThatOfThePoll(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		l := &fakeLog{rate: 100}
		r := newRecorder([]*fakeLog{l})
		poll := r.ObserveGroups(func(_ context.Context, visit func([]wire.GroupOffset)) {
			visit([]wire.GroupOffset{{Group: "billing", Topic: "t1", Offset: l.next() - 7}, {Group: "billing", Topic: "elsewhere"}})
		})
		for range 2 {
			time.Sleep(step)
			poll(t.Context(), func([]wire.GroupOffset) {})
		}
		run(t, r, step)
		s := r.History(&wire.ReadHistory{Topic: 1, Subscription: "billing", Group: true}).Series[0].Samples[0]
		require.Equal(t, []uint64{7, 6000}, []uint64{s.Lag, s.RecordsPerMinute})
	})
}

func TestManyTopicsArePagedAndTheirMetricsBounded(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		const topics = 12_000
		r := newRecorder(append(slices.Repeat([][]*fakeLog{{{}}}, topics-1), []*fakeLog{{rate: 3}})...)
		run(t, r, 2*step)
		first := r.List(&wire.ListTopicStats{Subscriptions: true}, nil)
		rest := r.List(&wire.ListTopicStats{Subscriptions: true, After: first.Topics[len(first.Topics)-1].Topic}, nil)
		require.Equal(t, []any{true, false, topics}, []any{first.More, rest.More, len(first.Topics) + len(rest.Topics)})

		registry := prometheus.NewPedanticRegistry()
		registry.MustRegister(r)
		families, err := registry.Gather()
		require.NoError(t, err)
		sums := map[string]float64{}
		for _, f := range families {
			require.LessOrEqual(t, len(f.GetMetric()), MaxTopics)
			for _, m := range f.GetMetric() {
				sums[strings.TrimPrefix(f.GetName(), "trunkline_topic_")] += m.GetGauge().GetValue() + m.GetCounter().GetValue()
			}
		}
		require.Equal(t, map[string]float64{
			"published_records_total": 60, "published_bytes_total": 600, "stored_bytes": 600, "unacknowledged_records": 30,
			"led_partitions": MaxTopics, "metrics_omitted": topics - MaxTopics,
		}, sums)
	})
}

func TestGapsAreNeitherRecordsNorLag(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := newRecorder([]*fakeLog{{rate: 10, gaps: protocol.Gaps{{From: 400, To: 590}}}})
		run(t, r, time.Minute)
		topic := r.List(&wire.ListTopicStats{Subscriptions: true}, nil).Topics[0]
		require.Equal(t, []uint64{410, 110}, []uint64{topic.Records, topic.Subscriptions[0].Lag})
	})
}
