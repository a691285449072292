package queue

import "github.com/prometheus/client_golang/prometheus"

// metrics are of all shared subscriptions whose partitions are led here.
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
	counter := func(name, help string) prometheus.Counter {
		return prometheus.NewCounter(prometheus.CounterOpts{Namespace: "trunkline", Subsystem: "queue", Name: name, Help: help})
	}
	gauge := func(name, help string) prometheus.Gauge {
		return prometheus.NewGauge(prometheus.GaugeOpts{Namespace: "trunkline", Subsystem: "queue", Name: name, Help: help})
	}
	vector := func(name, help, label string) *prometheus.CounterVec {
		return prometheus.NewCounterVec(prometheus.CounterOpts{Namespace: "trunkline", Subsystem: "queue", Name: name, Help: help}, []string{label})
	}
	m := &metrics{
		workers:       gauge("workers", "Workers of shared subscriptions that are connected."),
		queues:        gauge("partitions", "Partitions of shared subscriptions that this broker serves."),
		delivered:     counter("handed_out_total", "Messages handed out to workers, each attempt."),
		retried:       counter("retries_total", "Messages given back for another attempt."),
		expiredLeases: counter("lapsed_leases_total", "Leases that ended without a word of the worker."),
		stale:         counter("stale_verdicts_total", "Verdicts of workers whose lease had ended."),
		unreceived:    counter("unclaimed_total", "Messages on their way to a worker that did not arrive, because its stream or the leader was lost."),
		steps:         counter("steps_total", "Changes of shared subscriptions that were proposed, each of many messages."),
		ended:         vector("ended_total", "Messages that ended, by outcome.", "outcome"),
		outputs:       vector("letters_total", "Dead outputs and receipts, by result; circle: none was sent, for the message has died in that topic before.", "result"),
	}
	if r != nil {
		r.MustRegister(m.workers, m.queues, m.delivered, m.retried, m.expiredLeases, m.stale, m.unreceived, m.steps, m.ended, m.outputs)
	}
	return m
}

// Delivered returns the counter of messages that workers were given.
func (m *Manager) Delivered() prometheus.Metric { return m.metrics.delivered }
