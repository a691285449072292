package native

import (
	"github.com/prometheus/client_golang/prometheus"

	"github.com/trunkline/trunkline/internal/metric"
	"github.com/trunkline/trunkline/protocol"
)

type metrics struct {
	connections prometheus.Gauge
	streams     *prometheus.GaugeVec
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
