package meta

import (
	"errors"
	"time"

	"github.com/prometheus/client_golang/prometheus"

	"github.com/trunkline/trunkline/internal/metric"
	"github.com/trunkline/trunkline/protocol"
)

// metrics holds the service's metrics. Without a registerer they are not exported.
type metrics struct {
	*metric.Set
	retries prometheus.Counter
	changes *prometheus.HistogramVec // seconds by kind and code
}

func newMetrics(reg prometheus.Registerer, m *Machine) *metrics {
	set := &metric.Set{Prefix: "trunkline_meta_"}
	gauge := func(name, help string, f func(*Image) int) {
		set.GaugeFunc(name, help, func() float64 { return float64(f(m.Image())) })
	}
	ms := &metrics{
		Set:     set,
		retries: set.Counter("proposal_retries_total", "Metadata proposals that were made again."),
		changes: set.HistogramVec("change_duration_seconds", "Time of a metadata change asked on this broker.",
			[]float64{.001, .002, .005, .01, .02, .05, .1, .2, .5, 1, 2, 5, 10}, "kind", "code"),
	}
	gauge("version", "Version of the metadata image.", func(im *Image) int { return int(im.Version) })
	gauge("brokers", "Registered brokers.", func(im *Image) int { return len(im.brokers) })
	gauge("topics", "Topics of the cluster.", func(im *Image) int { return im.byID.Len() })
	gauge("partitions", "Partitions of the cluster.", func(im *Image) int { return im.Partitions })
	gauge("fragile_topics", "Topics with fewer than 3 replicas: their partitions stop with a broker.", func(im *Image) int {
		return count(im.Topics(), func(t *Topic) bool { return t.Replicas < 3 })
	})
	gauge("inactive_brokers", "Brokers that are drained or leaving.", func(im *Image) int {
		return count(im.brokers, func(b Broker) bool { return b.State != Active })
	})
	gauge("moves", "Moves of replicas under way.", func(im *Image) int { return len(im.moves) })
	gauge("level", "Level of the cluster: what its brokers may write and send.", func(im *Image) int { return int(im.Level) })
	set.Register(reg)
	return ms
}

func count[T any](all []T, counts func(T) bool) (n int) {
	for _, v := range all {
		if counts(v) {
			n++
		}
	}
	return n
}

func (m *metrics) observe(c *command, started time.Time, err error) {
	code := "ok"
	if pe, ok := errors.AsType[*protocol.Error](err); ok {
		code = pe.Code.String()
	} else if err != nil {
		code = protocol.CodeInternal.String()
	}
	m.changes.WithLabelValues(c.label(), code).Observe(time.Since(started).Seconds())
}

func (c *command) label() string {
	switch {
	case c.create != nil:
		return "create_topic"
	case c.remove != nil:
		return "delete_topic"
	case c.alter != nil, c.manage != nil:
		return "alter_topic"
	case c.producer != nil:
		return "init_producer"
	case c.state != nil:
		return "set_broker_state"
	case c.retire != nil:
		return "retire_broker"
	case c.begin != nil:
		return "begin_move"
	case c.step != nil:
		return c.step.label()
	case c.reassign != nil:
		return "reassign"
	case c.elect != nil:
		return "elect_leader"
	case c.prefer != nil:
		return "prefer_leader"
	case c.raise != nil:
		return "raise_level"
	case c.identity != nil:
		return "set_identity"
	case c.subscription != nil:
		return "set_subscription"
	case c.mapping != nil:
		return "set_mqtt_mapping"
	case c.session != nil:
		return "set_session"
	case c.timeline != nil:
		return "set_timeline"
	case c.recovery != nil:
		return "recover"
	case c.strict != nil:
		return "set_strict"
	case c.access != nil:
		return "switch_access"
	}
	return "register_broker"
}

func (r *moveStep) label() string {
	switch r.kind {
	case kindFinishMove, kindKeepBoth:
		return "finish_move"
	case kindUndoMove:
		return "undo_move"
	}
	return "undone_move"
}
