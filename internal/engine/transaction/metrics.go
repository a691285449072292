package transaction

import (
	"github.com/prometheus/client_golang/prometheus"

	"github.com/trunkline/trunkline/internal/metric"
	"github.com/trunkline/trunkline/protocol/wire"
)

type metrics struct {
	committed, aborted, timedOut prometheus.Counter
}

func newMetrics(c *Coordinator) metrics {
	set := &metric.Set{Prefix: "trunkline_transaction_"}
	m := metrics{
		committed: set.Counter("commits_total", "Transactions that this broker has decided to commit."),
		aborted:   set.Counter("aborts_total", "Transactions that this broker has decided to abort, for any reason."),
		timedOut:  set.Counter("timeouts_total", "Kafka transactions that were aborted because their producer did not end them in time."),
	}
	set.GaugeFunc("open", "Open transactions that this broker coordinates.", func() (n float64) {
		c.eachOpen(func(*wire.TransactionInfo) { n++ })
		return n
	})
	set.GaugeFunc("oldest_seconds", "Age of the oldest open transaction that this broker coordinates.", func() (age float64) {
		now := float64(c.cfg.Now().UnixMilli())
		c.eachOpen(func(t *wire.TransactionInfo) { age = max(age, (now-float64(t.StartMillis))/1000) })
		return age
	})
	set.Register(c.cfg.Registerer)
	return m
}
