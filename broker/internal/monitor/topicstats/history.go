package topicstats

import (
	"slices"
	"time"

	"github.com/trunkline/trunkline/protocol"
	"github.com/trunkline/trunkline/protocol/wire"
)

// maxSamples bounds the history to about 64 MB. Steps with equal figures share a sample, so only busy series count. With
// more than about 2800 of those, the history is shorter than an hour.
const maxSamples = 1_000_000

// subject is a topic, or a subscription of it.
type subject struct {
	topic protocol.TopicID
	cursorName
}

// stepSamples holds the figures of one step, as series with one sample each.
type stepSamples map[subject][]wire.HistorySeries

func findSeries(all []wire.HistorySeries, brokers []protocol.BrokerID) int {
	return slices.IndexFunc(all, func(s wire.HistorySeries) bool { return slices.Equal(s.Replicas, brokers) })
}

func (s stepSamples) of(k subject, brokers []protocol.BrokerID) *wire.HistorySample {
	i := findSeries(s[k], brokers)
	if i < 0 {
		i = len(s[k])
		s[k] = append(s[k], wire.HistorySeries{Replicas: brokers, Samples: make([]wire.HistorySample, 1)})
	}
	return &s[k][i].Samples[0]
}

func (s stepSamples) add(p *Replica, size uint64, before, now reading, elapsed time.Duration) {
	brokers := slices.Sorted(slices.Values(p.Brokers))
	topic := s.of(subject{topic: p.TP.Topic}, brokers)
	topic.RecordsPerMinute += perMinute(before.records, now.records, elapsed)
	topic.BytesPerMinute += perMinute(before.bytes, now.bytes, elapsed)
	topic.Bytes += size
	for name, c := range now.cursors {
		sample := s.of(subject{p.TP.Topic, name}, brokers)
		sample.RecordsPerMinute += before.donePerMinute(name, c, elapsed)
		sample.Lag += c.lag
		topic.Lag += c.lag
	}
}

// history holds the samples of the last hour.
type history struct {
	limit   int // maxSamples, except in tests
	series  map[subject][]wire.HistorySeries
	traffic []wire.TrafficSample // has every step, so its last sample is the newest
	oldest  uint64
}

func (h *history) append(now uint64, samples stepSamples, traffic *wire.Traffic) {
	if n := len(h.traffic); n == 0 || now+60 < h.traffic[n-1].Time { // the clock was set back
		h.series, h.traffic, h.oldest = map[subject][]wire.HistorySeries{}, nil, now
	} else if now <= h.traffic[n-1].Time {
		return
	}
	hourAgo := increase((wire.HistorySteps-1)*wire.HistoryStepSeconds, now)
	h.traffic = append(slices.DeleteFunc(h.traffic, func(s wire.TrafficSample) bool { return s.Time < hourAgo }), wire.TrafficSample{Time: now, Traffic: *traffic})
	for k, parts := range samples {
		for _, part := range parts {
			i := findSeries(h.series[k], part.Replicas)
			if i < 0 {
				i = len(h.series[k])
				h.series[k] = append(h.series[k], wire.HistorySeries{Replicas: part.Replicas})
			}
			h.series[k][i].Samples = appendSample(h.series[k][i].Samples, now, part.Samples[0])
		}
	}
	h.oldest = max(h.oldest, hourAgo)
	for h.trim() > h.limit && h.oldest < now {
		h.oldest += wire.HistoryStepSeconds * max(1, (now-h.oldest)/wire.HistoryStepSeconds/20)
	}
}

func end(s *wire.HistorySample) uint64 { return s.Time + uint64(s.Steps)*wire.HistoryStepSeconds }

func appendSample(all []wire.HistorySample, now uint64, s wire.HistorySample) []wire.HistorySample {
	if len(all) > 0 {
		last := &all[len(all)-1]
		if s.Time, s.Steps = last.Time, last.Steps; s == *last && end(last) == now {
			last.Steps++
			return all
		}
	}
	s.Time, s.Steps = now, 1
	return append(all, s)
}

// trim drops the steps before h.oldest, and returns how many samples remain.
func (h *history) trim() (remaining int) {
	for k, parts := range h.series {
		for i := range parts {
			samples := parts[i].Samples
			for len(samples) > 0 && end(&samples[0]) <= h.oldest {
				samples = samples[1:]
			}
			if len(samples) > 0 && samples[0].Time < h.oldest {
				samples[0].Time, samples[0].Steps = h.oldest, uint32((end(&samples[0])-h.oldest)/wire.HistoryStepSeconds)
			}
			if len(samples) == 1 && len(parts[i].Samples) > 1 { // an idle series releases the memory of its busy time
				samples = slices.Clone(samples)
			}
			parts[i].Samples = samples
			remaining += len(samples)
		}
		if h.series[k] = slices.DeleteFunc(parts, func(s wire.HistorySeries) bool { return len(s.Samples) == 0 }); len(h.series[k]) == 0 {
			delete(h.series, k)
		}
	}
	return remaining
}

// History returns a copy of what a request selects.
func (r *Recorder) History(q *wire.ReadHistory) *wire.History {
	r.mu.Lock()
	defer r.mu.Unlock()
	if q.Topic == 0 {
		return &wire.History{Traffic: slices.Clone(r.history.traffic)}
	}
	series := slices.Clone(r.history.series[subject{q.Topic, cursorName{q.Subscription, q.Group}}])
	for i := range series {
		series[i].Samples = slices.Clone(series[i].Samples)
	}
	return &wire.History{Series: series}
}
