package mover

import (
	"github.com/prometheus/client_golang/prometheus"

	"github.com/trunkline/trunkline/internal/metric"
)

// String returns the action in one word.
func (a action) String() string {
	return [...]string{"wait", "add", "promote", "yield", "remove", "finish", "give_up", "bar", "undone", "keep"}[a]
}

type metrics struct {
	steps    *prometheus.CounterVec
	failures prometheus.Counter
}

func newMetrics(reg prometheus.Registerer) *metrics {
	set := &metric.Set{Prefix: "trunkline_mover_"}
	m := &metrics{
		steps:    set.CounterVec("steps_total", "Steps of replica moves that this broker did.", "step"),
		failures: set.Counter("failures_total", "Steps of replica moves that did not succeed and were tried again."),
	}
	set.Register(reg)
	return m
}
