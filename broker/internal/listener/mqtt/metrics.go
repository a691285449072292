package mqtt

import (
	"github.com/prometheus/client_golang/prometheus"

	"github.com/trunkline/trunkline/broker/internal/listener/mqtt/packet"
	"github.com/trunkline/trunkline/internal/metric"
)

type metrics struct {
	connections    *prometheus.GaugeVec
	closed         *prometheus.CounterVec
	refused        *prometheus.CounterVec
	skipped        *prometheus.CounterVec
	received, sent [packet.Auth + 1]prometheus.Counter
}

func newMetrics(reg prometheus.Registerer) *metrics {
	set := &metric.Set{Prefix: "trunkline_mqtt_"}
	m := &metrics{
		connections: set.GaugeVec("connections", "Open connections of MQTT clients, by transport.", "transport"),
		closed:      set.CounterVec("closed_connections_total", "Connections of MQTT clients that have ended or were refused, by reason.", "reason"),
		refused:     set.CounterVec("refused_messages_total", "Messages of MQTT clients that were refused for good, by reason.", "reason"),
		skipped: set.CounterVec("skipped_messages_total",
			"Deliveries that were skipped because the record has no valid topic name or is too large for the client, by reason.", "reason"),
	}
	for _, t := range []Transport{TCP, TLS, WebSocket, QUIC} {
		m.connections.WithLabelValues(string(t))
	}
	packets := set.CounterVec("packets_total", "MQTT packets, by direction and type.", "direction", "type")
	for t := packet.Connect; t <= packet.Auth; t++ {
		m.received[t], m.sent[t] = packets.WithLabelValues("received", t.String()), packets.WithLabelValues("sent", t.String())
	}
	set.Register(reg)
	return m
}
