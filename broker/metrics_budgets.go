package broker

import (
	"strings"

	"github.com/prometheus/client_golang/prometheus"
)

var (
	budgetLimit   = budgetDesc("limit", "Size of a budget that clients share.", "unit")
	budgetUsed    = budgetDesc("used", "Part of a budget that is in use.", "unit")
	budgetLargest = budgetDesc("largest_holder", "Part of a budget that its largest holder uses.", "unit", "account")
	budgetWaiting = budgetDesc("waiting", "Requests that wait for a budget.")
	budgetDenied  = budgetDesc("denied_total", "Requests that had to wait for a budget or were refused.")
)

func budgetDesc(name, help string, labels ...string) *prometheus.Desc {
	return prometheus.NewDesc("trunkline_budget_"+name, help, append([]string{"budget"}, labels...), nil)
}

// budgetMetrics exports the use of the broker's budgets.
type budgetMetrics struct{ table *budgets }

// Describe implements prometheus.Collector.
func (budgetMetrics) Describe(to chan<- *prometheus.Desc) {
	for _, d := range []*prometheus.Desc{budgetLimit, budgetUsed, budgetLargest, budgetWaiting, budgetDenied} {
		to <- d
	}
}

// Collect implements prometheus.Collector.
func (m budgetMetrics) Collect(to chan<- prometheus.Metric) {
	for _, u := range m.table.usage() {
		to <- prometheus.MustNewConstMetric(budgetLimit, prometheus.GaugeValue, float64(u.Limit), u.Name, u.Unit)
		to <- prometheus.MustNewConstMetric(budgetUsed, prometheus.GaugeValue, float64(u.Used), u.Name, u.Unit)
		to <- prometheus.MustNewConstMetric(budgetWaiting, prometheus.GaugeValue, float64(u.Waiting), u.Name)
		to <- prometheus.MustNewConstMetric(budgetDenied, prometheus.CounterValue, float64(u.Denied), u.Name)
		if u.LargestUsed > 0 {
			account := strings.ToValidUTF8(u.Largest, "?")
			to <- prometheus.MustNewConstMetric(budgetLargest, prometheus.GaugeValue, float64(u.LargestUsed), u.Name, u.Unit, account)
		}
	}
}
