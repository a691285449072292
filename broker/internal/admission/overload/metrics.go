package overload

import (
	"strconv"
	"time"

	"github.com/prometheus/client_golang/prometheus"

	"github.com/trunkline/trunkline/internal/metric"
	"github.com/trunkline/trunkline/protocol/wire"
)

type metrics struct{ heldBytes, heldSeconds *prometheus.CounterVec }

func newMetrics(g *Gate) *metrics {
	set := &metric.Set{Prefix: "trunkline_overload_"}
	m := &metrics{
		heldBytes:   set.CounterVec("held_back_bytes_total", "Bytes of batches that have waited for admission.", "class"),
		heldSeconds: set.CounterVec("held_back_seconds_total", "Time that batches have waited for admission.", "class"),
	}
	locked := func(read func() float64) func() float64 {
		return func() float64 {
			g.mu.Lock()
			defer g.mu.Unlock()
			return read()
		}
	}
	for _, cause := range append(causes[:], wire.CauseReader, wire.CauseReplica) {
		set.Add(prometheus.NewGaugeFunc(prometheus.GaugeOpts{
			Name: set.Prefix + "active", Help: "1 while the broker is overloaded for this cause.", ConstLabels: prometheus.Labels{"cause": cause},
		}, locked(func() float64 {
			if g.reportedCause(time.Now()) == cause {
				return 1
			}
			return 0
		})))
	}
	set.GaugeFunc("threshold_class", "The most urgent class that is reduced; 32 if none is.",
		locked(func() float64 {
			if n := g.episode.reported(time.Now()); n.Active() {
				return float64(n.Class)
			}
			return classes
		}))
	set.GaugeFunc("reduction_ratio", "The largest reduction that is asked of a client in the threshold class.",
		locked(func() float64 { return float64(g.episode.reported(time.Now()).ReducePercent) / 100 }))
	set.GaugeFunc("delay_seconds", "The lowest latency of an admitted batch in the last window.",
		locked(func() float64 { return g.measured.delay.Seconds() }))
	set.GaugeFunc("limit_bytes", "The limit on the bytes in flight behind the admission gate.",
		locked(func() float64 { return float64(g.measured.limit) }))
	set.Register(g.cfg.Registerer)
	return m
}

func (m *metrics) heldBack(class, bytes int, wait time.Duration) {
	label := strconv.Itoa(class)
	m.heldBytes.WithLabelValues(label).Add(float64(bytes))
	m.heldSeconds.WithLabelValues(label).Add(max(0, wait.Seconds()))
}
