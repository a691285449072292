package native

import (
	"math"

	"github.com/prometheus/client_golang/prometheus"
	dto "github.com/prometheus/client_model/go"

	"github.com/trunkline/trunkline/internal/metric"
	"github.com/trunkline/trunkline/protocol"
	"github.com/trunkline/trunkline/protocol/wire"
)

type metrics struct {
	connections prometheus.Gauge
	streams     *prometheus.GaugeVec
	inBytes     prometheus.Counter
	inUnpacked  prometheus.Counter
	inRecords   prometheus.Counter
	inBatches   prometheus.Counter
	duplicates  prometheus.Counter
	publish     prometheus.Histogram
	requests    *prometheus.HistogramVec
	errors      *prometheus.CounterVec
	lost        prometheus.Counter
	panics      prometheus.Counter
}

func newMetrics(reg prometheus.Registerer) *metrics {
	set := &metric.Set{Prefix: "trunkline_session_"}
	m := &metrics{
		connections: set.Gauge("connections", "Clients whose hello was accepted."),
		streams:     set.GaugeVec("streams", "Streams being served, by kind.", "kind"),
		inBytes:     set.Counter("published_bytes_total", "Bytes of record batches committed, duplicates included."),
		inUnpacked:  set.Counter("published_uncompressed_bytes_total", "Bytes that these batches would have had without compression."),
		inRecords:   set.Counter("published_records_total", "Records committed, duplicates included."),
		inBatches:   set.Counter("published_batches_total", "Record batches committed, duplicates included."),
		duplicates:  set.Counter("duplicate_batches_total", "Record batches that were in the log already."),
		publish: set.Histogram("publish_seconds", "From a batch being read to its ack being due.",
			prometheus.ExponentialBuckets(0.00025, 2, 16)),
		requests: set.HistogramVec("request_seconds", "Time to answer a request, by kind.",
			prometheus.ExponentialBuckets(0.0005, 4, 9), "kind"),
		errors: set.CounterVec("errors_total", "Batches, streams, requests and connections refused or ended, by code.", "code"),
		lost:   set.Counter("heartbeats_lost_total", "Connections ended because their client was silent."),
		panics: set.Counter("panics_total", "Panics that ended a connection."),
	}
	set.Register(reg)
	return m
}

func (m *metrics) refused(c protocol.Code) { m.errors.WithLabelValues(c.String()).Inc() }

func (m *metrics) published(e *ackEntry, seconds float64) {
	m.publish.Observe(seconds)
	if e.ack.Err != nil {
		m.refused(e.ack.Err.Code)
		return
	}
	if e.ack.Rejected != 0 { // the partition counts it
		return
	}
	m.inBytes.Add(float64(e.size))
	m.inUnpacked.Add(float64(e.unpacked))
	m.inRecords.Add(float64(e.count))
	m.inBatches.Inc()
	if e.ack.Duplicate {
		m.duplicates.Inc()
	}
}

// Traffic summarises the publishes of this server and the given counters of deliveries. It reads the metrics, so that
// both agree.
func (s *Server) Traffic(delivered []prometheus.Metric) *wire.Traffic {
	count := func(c prometheus.Metric) uint64 { return uint64(reading(c).GetCounter().GetValue()) }
	t := &wire.Traffic{Published: count(s.metrics.inRecords), PublishedBytes: count(s.metrics.inBytes)}
	for _, c := range delivered {
		t.Delivered += count(c)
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
