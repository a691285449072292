package console

import (
	"context"
	"maps"
	"net/http"
	"slices"

	"github.com/trunkline/trunkline/client"
)

// topicHistory is the last hour of a topic or subscription.
type topicHistory struct {
	Samples []historyRow `json:"samples"`
}

type historyRow struct {
	TimeMS  int64   `json:"time_ms"`
	Records float32 `json:"records_s"` // published to a topic, or finished by a subscription
	BytesIn float32 `json:"bytes_in_s"`
	Bytes   uint64  `json:"bytes"`
	Lag     uint64  `json:"lag"`
}

func showTopicHistory(ctx context.Context, s *pooledClient, r *http.Request) (any, error) {
	group, err := boolParam(r, "group")
	if err != nil {
		return nil, err
	}
	samples, err := s.client.Admin().History(ctx, client.HistoryQuery{Topic: r.PathValue("topic"), Subscription: r.FormValue("subscription"), Group: group})
	return topicHistory{mapRows(samples, func(s client.HistorySample) historyRow {
		return historyRow{s.Time.UnixMilli(), float32(s.RecordsPerSecond), float32(s.BytesPerSecond), s.Bytes, s.Lag}
	})}, err
}

// clusterHistory is the traffic of the responding brokers in the last hour.
type clusterHistory struct {
	Samples []trafficRow `json:"samples"`
}

type trafficRow struct {
	TimeMS int64 `json:"time_ms"`
	traffic
}

func showClusterHistory(ctx context.Context, s *pooledClient, _ *http.Request) (any, error) {
	brokers, err := cached(ctx, &s.cache, "history", s.client.Admin().TrafficHistory)
	steps := map[int64]trafficRates{}
	for _, samples := range brokers {
		for i := 1; i < len(samples); i++ {
			before, now := &samples[i-1], &samples[i]
			sum := steps[now.Time.UnixMilli()]
			sum.add(newTrafficRates(&now.Traffic, perSecond(sample{before.Time, trafficCounts(&before.Traffic)}, sample{now.Time, trafficCounts(&now.Traffic)})))
			steps[now.Time.UnixMilli()] = sum
		}
	}
	return clusterHistory{mapRows(slices.Sorted(maps.Keys(steps)), func(at int64) trafficRow { return trafficRow{at, steps[at].traffic()} })}, err
}
