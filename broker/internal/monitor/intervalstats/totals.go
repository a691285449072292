package intervalstats

import (
	"log/slog"
	"slices"

	dto "github.com/prometheus/client_model/go"

	"github.com/prometheus/client_golang/prometheus"

	"github.com/trunkline/trunkline/protocol"
	"github.com/trunkline/trunkline/protocol/wire"
)

// transientErrors are returned while leaders, brokers and consumers come and go. Clients recover from them by
// themselves.
var transientErrors = []string{
	protocol.CodeNotLeader.String(), protocol.CodeShuttingDown.String(), protocol.CodeUnavailable.String(), protocol.CodeOutcomeUnknown.String(),
	protocol.CodeOutOfSequence.String(), protocol.CodeStaleActivation.String(), protocol.CodeClosing.String(),
}

// Totals reads the counters from a broker's metrics, so that the two always agree.
func Totals(metrics prometheus.Gatherer, log *slog.Logger) (q wire.Quarter) {
	families, err := metrics.Gather()
	if err != nil {
		log.Debug("some metrics cannot be read", "error", err) // the others are there
	}
	for _, f := range families {
		switch f.GetName() {
		case "trunkline_session_published_records_total":
			q.Published = sum(f)
		case "trunkline_session_published_bytes_total":
			q.PublishedBytes = sum(f)
		case "trunkline_session_errors_total":
			q.Refused = sum(f) - sum(f, transientErrors...)
		case "trunkline_session_publish_seconds":
			q.Slow = slowerThanSecond(f)
		case "trunkline_feed_delivered_records_total", "trunkline_queue_handed_out_total":
			q.Delivered += sum(f)
		case "trunkline_queue_retries_total":
			q.Redelivered = sum(f)
		case "trunkline_queue_ended_total":
			q.Failed = sum(f, "rejected", "exhausted", "expired")
		case "trunkline_subscription_unacknowledged_records":
			q.Lag = sum(f)
		case "trunkline_liveness_takeovers_won_total":
			q.Takeovers = sum(f)
		}
	}
	return q
}

// sum adds up the metrics of a family, or only those whose first label has one of the given values.
func sum(f *dto.MetricFamily, labels ...string) (n uint64) {
	for _, m := range f.GetMetric() {
		if len(labels) == 0 || len(m.GetLabel()) > 0 && slices.Contains(labels, m.GetLabel()[0].GetValue()) {
			n += uint64(m.GetCounter().GetValue() + m.GetGauge().GetValue())
		}
	}
	return n
}

// slowerThanSecond counts the observations of a histogram that are above one second.
func slowerThanSecond(f *dto.MetricFamily) (n uint64) {
	for _, m := range f.GetMetric() {
		h := m.GetHistogram()
		n += h.GetSampleCount()
		for _, bucket := range h.GetBucket() {
			if bucket.GetUpperBound() >= 1 {
				n -= bucket.GetCumulativeCount()
				break
			}
		}
	}
	return n
}
