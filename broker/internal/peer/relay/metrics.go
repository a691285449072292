package relay

import (
	"github.com/prometheus/client_golang/prometheus"

	"github.com/trunkline/trunkline/internal/metric"
)

// metrics count streams and clients; the bytes are in trunkline_raftnet_sent_bytes_total and its sibling, with lane "relay".
type metrics struct {
	streams prometheus.Gauge
	clients prometheus.Gauge
	opened  *prometheus.CounterVec
}

func newMetrics(reg prometheus.Registerer) *metrics {
	set := &metric.Set{Prefix: "trunkline_relay_"}
	m := &metrics{
		streams: set.Gauge("streams", "Streams of clients of this broker that are relayed to the leaders of their partitions."),
		clients: set.Gauge("clients", "Clients of other brokers that have streams here."),
		opened:  set.CounterVec("openings_total", "Attempts to relay a stream, by result.", "result"),
	}
	set.Register(reg)
	return m
}
