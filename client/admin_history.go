package client

import (
	"cmp"
	"context"
	"fmt"
	"maps"
	"slices"
	"time"

	"github.com/trunkline/trunkline/internal/xslices"
	"github.com/trunkline/trunkline/protocol"
	"github.com/trunkline/trunkline/protocol/wire"
)

// HistoryStep is the time between two samples of a history.
const HistoryStep = wire.HistoryStepSeconds * time.Second

// HistoryQuery selects a topic or, if Subscription is set, one of its subscriptions.
type HistoryQuery struct {
	Topic, Subscription string
	Group               bool // Subscription names a Kafka consumer group
}

// HistorySample holds the figures of a topic or subscription at one time.
type HistorySample struct {
	Time             time.Time
	RecordsPerSecond float64 // published to a topic, or finished by a subscription
	BytesPerSecond   float64 // only for a topic
	Bytes            uint64  // only for a topic: the size of one replica of each partition
	Lag              uint64  // for a topic, the sum over its subscriptions
}

// History returns the samples of the last hour, oldest first. Every replica records them in memory, so a partition is
// included for as far back as one of its replicas has been running.
func (a *Admin) History(ctx context.Context, q HistoryQuery) ([]HistorySample, error) {
	t, err := a.existing(ctx, q.Topic)
	if err != nil {
		return nil, err
	}
	histories, err := a.histories(ctx, &wire.ReadHistory{Topic: t.ID, Subscription: q.Subscription, Group: q.Group})
	return mergeHistories(histories), err
}

// histories asks all brokers, and fails only if none answers.
func (a *Admin) histories(ctx context.Context, r *wire.ReadHistory) (map[protocol.BrokerID]*wire.History, error) {
	var err error
	all := map[protocol.BrokerID]*wire.History{}
	for id, ans := range a.broadcast(ctx, a.brokers(), &wire.Request{ReadHistory: r}) {
		if ans.err == nil && ans.resp.ReadHistory != nil {
			all[id] = ans.resp.ReadHistory
		} else {
			err = morePermanent(err, cmp.Or(ans.err, errEmptyResponse))
		}
	}
	if len(all) == 0 {
		return nil, fmt.Errorf("trunkline: read the history: %w", a.c.closedOr(err))
	}
	return all, nil
}

// mergeHistories takes the median of what the replicas of the same partitions have recorded, which hides one that was
// cut off or catching up, and adds up the different partitions.
func mergeHistories(histories map[protocol.BrokerID]*wire.History) (out []HistorySample) {
	steps := map[uint64]map[string][]wire.HistorySample{}
	for _, h := range histories {
		for _, series := range h.Series {
			replicas := fmt.Sprint(series.Replicas)
			for _, s := range series.Samples {
				for i := range uint64(min(s.Steps, wire.HistorySteps)) {
					at := s.Time + i*wire.HistoryStepSeconds
					if steps[at] == nil {
						steps[at] = map[string][]wire.HistorySample{}
					}
					steps[at][replicas] = append(steps[at][replicas], s)
				}
			}
		}
	}
	for _, at := range slices.Sorted(maps.Keys(steps)) {
		sum := HistorySample{Time: time.Unix(int64(at), 0)}
		for _, copies := range steps[at] {
			median := func(of func(wire.HistorySample) uint64) uint64 {
				return slices.Sorted(slices.Values(xslices.Map(copies, of)))[(len(copies)-1)/2]
			}
			sum.RecordsPerSecond += float64(median(func(s wire.HistorySample) uint64 { return s.RecordsPerMinute })) / 60
			sum.BytesPerSecond += float64(median(func(s wire.HistorySample) uint64 { return s.BytesPerMinute })) / 60
			sum.Bytes += median(func(s wire.HistorySample) uint64 { return s.Bytes })
			sum.Lag += median(func(s wire.HistorySample) uint64 { return s.Lag })
		}
		out = append(out, sum)
	}
	return out
}

// TrafficSample holds a broker's counters at one time.
type TrafficSample struct {
	Time time.Time
	Traffic
}

// TrafficHistory returns the counters of each responding broker over the last hour or since it started, oldest first.
func (a *Admin) TrafficHistory(ctx context.Context) (map[protocol.BrokerID][]TrafficSample, error) {
	histories, err := a.histories(ctx, &wire.ReadHistory{})
	out := map[protocol.BrokerID][]TrafficSample{}
	for id, h := range histories {
		out[id] = xslices.Map(h.Traffic, func(s wire.TrafficSample) TrafficSample {
			return TrafficSample{time.Unix(int64(s.Time), 0), *trafficOf(&s.Traffic)}
		})
	}
	return out, err
}
