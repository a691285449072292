package archiver

import (
	"github.com/prometheus/client_golang/prometheus"

	"github.com/trunkline/trunkline/internal/metric"
)

type metrics struct {
	uploaded, cuts, bases, errors prometheus.Counter
	holds                         prometheus.Histogram
}

func newMetrics(reg prometheus.Registerer, a *Archiver) *metrics {
	set := &metric.Set{Prefix: "trunkline_archive_"}
	m := &metrics{
		uploaded: set.Counter("uploaded_bytes_total", "Bytes of commands and snapshots that this broker has uploaded."),
		cuts:     set.Counter("cuts_total", "Cuts that this broker has published."),
		bases:    set.Counter("bases_total", "Snapshots that this broker has uploaded."),
		errors:   set.Counter("errors_total", "Cuts, uploads and prunings that failed while this broker coordinated them."),
		holds:    set.Histogram("hold_seconds", "How long a cut of this broker paused other brokers.", prometheus.ExponentialBuckets(0.00025, 4, 7)),
	}
	set.GaugeFunc("lag_seconds", "Age of this broker's oldest change that cannot be restored; 0 if there is none.",
		func() float64 { return float64(a.Status().LagMillis) / 1000 })
	set.GaugeFunc("buffered_bytes", "Raft log that this broker keeps only because it has not been archived.",
		func() float64 { return float64(a.Status().RetainedBytes) })
	set.Register(reg)
	return m
}
