// Package metric creates the Prometheus metrics of a component, and registers them together.
package metric

import "github.com/prometheus/client_golang/prometheus"

// Set is a group of metrics. They count from their creation, and are exported between Register and Unregister.
type Set struct {
	Prefix string // of all names

	all []prometheus.Collector
	reg prometheus.Registerer
}

func add[C prometheus.Collector](s *Set, c C) C {
	s.Add(c)
	return c
}

// Add adds collectors that name their metrics themselves.
func (s *Set) Add(cs ...prometheus.Collector) { s.all = append(s.all, cs...) }

// Counter adds a counter.
func (s *Set) Counter(name, help string) prometheus.Counter {
	return add(s, prometheus.NewCounter(prometheus.CounterOpts{Name: s.Prefix + name, Help: help}))
}

// CounterVec adds a counter with labels.
func (s *Set) CounterVec(name, help string, labels ...string) *prometheus.CounterVec {
	return add(s, prometheus.NewCounterVec(prometheus.CounterOpts{Name: s.Prefix + name, Help: help}, labels))
}

// Gauge adds a gauge.
func (s *Set) Gauge(name, help string) prometheus.Gauge {
	return add(s, prometheus.NewGauge(prometheus.GaugeOpts{Name: s.Prefix + name, Help: help}))
}

// GaugeVec adds a gauge with labels.
func (s *Set) GaugeVec(name, help string, labels ...string) *prometheus.GaugeVec {
	return add(s, prometheus.NewGaugeVec(prometheus.GaugeOpts{Name: s.Prefix + name, Help: help}, labels))
}

// GaugeFunc adds a gauge that calls read at each scrape.
func (s *Set) GaugeFunc(name, help string, read func() float64) {
	s.Add(prometheus.NewGaugeFunc(prometheus.GaugeOpts{Name: s.Prefix + name, Help: help}, read))
}

// Histogram adds a histogram.
func (s *Set) Histogram(name, help string, buckets []float64) prometheus.Histogram {
	return add(s, prometheus.NewHistogram(prometheus.HistogramOpts{Name: s.Prefix + name, Help: help, Buckets: buckets}))
}

// HistogramVec adds a histogram with labels.
func (s *Set) HistogramVec(name, help string, buckets []float64, labels ...string) *prometheus.HistogramVec {
	return add(s, prometheus.NewHistogramVec(prometheus.HistogramOpts{Name: s.Prefix + name, Help: help, Buckets: buckets}, labels))
}

// Register exports the metrics that have been added, unless reg is nil. It panics if reg has one of them already.
func (s *Set) Register(reg prometheus.Registerer) {
	if s.reg = reg; reg != nil {
		reg.MustRegister(s.all...)
	}
}

// Unregister undoes Register.
func (s *Set) Unregister() {
	if s.reg == nil {
		return
	}
	for _, c := range s.all {
		s.reg.Unregister(c)
	}
}
