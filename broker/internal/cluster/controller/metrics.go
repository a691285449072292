package controller

import (
	"github.com/prometheus/client_golang/prometheus"

	"github.com/trunkline/trunkline/internal/metric"
)

// metrics are the controller's; without a registerer they count for nobody.
type metrics struct {
	*metric.Set
	missing  prometheus.Gauge
	failures prometheus.Counter
	removed  prometheus.Counter
	wakes    prometheus.Counter
}

func newMetrics(reg prometheus.Registerer, c *Controller) *metrics {
	set := &metric.Set{Prefix: "trunkline_controller_"}
	m := &metrics{
		Set:      set,
		missing:  set.Gauge("replicas_missing", "Replicas placed on this broker that neither run nor sleep."),
		failures: set.Counter("failures_total", "Starts and removals of replicas that failed."),
		removed:  set.Counter("replicas_removed_total", "Replicas of deleted topics whose data was removed."),
		wakes:    set.Counter("wakes_total", "Times that a sleeping replica was started."),
	}
	set.GaugeFunc("replicas", "Replicas on this broker, whether they run or sleep.", func() float64 { n, _ := c.Counts(); return float64(n) })
	set.GaugeFunc("replicas_awake", "Replicas that run on this broker.", func() float64 { return float64(len(c.running())) })
	set.GaugeFunc("leading", "Partitions that this broker leads, or will lead when they wake.", func() float64 { _, n := c.Counts(); return float64(n) })
	set.Add(newLag(c), c.scrub.passes, c.scrub.bytes, c.scrub.progress)
	set.Register(reg)
	return m
}
