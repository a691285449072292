package native

import (
	"math"

	"github.com/prometheus/client_golang/prometheus"
	dto "github.com/prometheus/client_model/go"

	"github.com/trunkline/trunkline/protocol/wire"
)

// Traffic returns what was published and delivered here. It reads the metrics, so that both say the same.
func (s *Server) Traffic() *wire.Traffic {
	count := func(c prometheus.Metric) uint64 { return uint64(reading(c).GetCounter().GetValue()) }
	t := &wire.Traffic{
		Published: count(s.metrics.inRecords), PublishedBytes: count(s.metrics.inBytes),
		Delivered: count(s.feed.Delivered()) + count(s.queues.Delivered()),
	}
	h, below := reading(s.metrics.publish).GetHistogram(), uint64(0)
	for _, b := range h.GetBucket() {
		t.Latency = append(t.Latency, wire.Latency{UpToMicros: uint64(math.Round(b.GetUpperBound() * 1e6)), Batches: b.GetCumulativeCount() - below})
		below = b.GetCumulativeCount()
	}
	t.Latency[len(t.Latency)-1].Batches += h.GetSampleCount() - below
	return t
}

func reading(m prometheus.Metric) *dto.Metric {
	var out dto.Metric
	_ = m.Write(&out) // counters and histograms never fail
	return &out
}
