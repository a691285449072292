package queue

import (
	"github.com/prometheus/client_golang/prometheus"

	"github.com/trunkline/trunkline/internal/metric"
)

// metrics covers all shared subscriptions whose partitions are led here.
type metrics struct {
	workers       prometheus.Gauge
	queues        prometheus.Gauge
	delivered     prometheus.Counter
	retried       prometheus.Counter
	expiredLeases prometheus.Counter
	stale         prometheus.Counter
	unreceived    prometheus.Counter
	steps         prometheus.Counter
	ended         *prometheus.CounterVec
	outputs       *prometheus.CounterVec
}

func newMetrics(r prometheus.Registerer) *metrics {
	set := &metric.Set{Prefix: "trunkline_queue_"}
	m := &metrics{
		workers:       set.Gauge("workers", "Workers of shared subscriptions that are connected."),
		queues:        set.Gauge("partitions", "Partitions of shared subscriptions that this broker serves."),
		delivered:     set.Counter("handed_out_total", "Messages handed out to workers, each attempt."),
		retried:       set.Counter("retries_total", "Messages given back for another attempt."),
		expiredLeases: set.Counter("lapsed_leases_total", "Leases that ended without a word of the worker."),
		stale:         set.Counter("stale_verdicts_total", "Verdicts of workers whose lease had ended."),
		unreceived:    set.Counter("unclaimed_total", "Messages on their way to a worker that did not arrive, because its stream or the leader was lost."),
		steps:         set.Counter("steps_total", "Changes of shared subscriptions that were proposed, each of many messages."),
		ended:         set.CounterVec("ended_total", "Messages that ended, by outcome.", "outcome"),
		outputs:       set.CounterVec("letters_total", "Dead letters and receipts, by result; circle: none was sent, for the message has died in that topic before, and its subscription has no default topic.", "result"),
	}
	set.Register(r)
	return m
}

// Delivered returns the counter of messages that workers were given.
func (m *Manager) Delivered() prometheus.Metric { return m.metrics.delivered }
