package planner

import (
	"github.com/prometheus/client_golang/prometheus"

	"github.com/trunkline/trunkline/internal/metric"
)

// String returns the kind in one word.
func (k Kind) String() string { return [...]string{"begin", "undo", "retire", "prefer"}[k] }

type metrics struct {
	asked   *prometheus.CounterVec
	refused prometheus.Counter
}

func newMetrics(reg prometheus.Registerer) *metrics {
	set := &metric.Set{Prefix: "trunkline_planner_"}
	m := &metrics{
		asked:   set.CounterVec("actions_total", "Actions that this broker asked of the metadata.", "action"),
		refused: set.Counter("refused_total", "Actions that the metadata did not accept."),
	}
	set.Register(reg)
	return m
}
