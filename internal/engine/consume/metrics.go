package consume

import (
	"github.com/prometheus/client_golang/prometheus"

	"github.com/trunkline/trunkline/internal/metric"
)

type metrics struct {
	consumers   prometheus.Gauge
	members     prometheus.Gauge
	groups      prometheus.Gauge
	active      prometheus.Gauge
	activations prometheus.Counter
	revoked     prometheus.Counter
	acks        prometheus.Counter
	stale       prometheus.Counter
	gaps        prometheus.Counter
	bytes       prometheus.Counter
	records     prometheus.Counter
	frames      prometheus.Counter
	dispatched  prometheus.Gauge
	evictions   prometheus.Counter
	decoded     prometheus.Counter
	undecodable prometheus.Counter
	scanned     prometheus.Counter
}

func newMetrics(reg prometheus.Registerer) *metrics {
	set := &metric.Set{Prefix: "trunkline_feed_"}
	m := &metrics{
		consumers:   set.Gauge("consumers", "Consume streams, readers included."),
		members:     set.Gauge("members", "Consumers that joined a subscription here; they open only the partitions of their share."),
		groups:      set.Gauge("groups", "Subscriptions with consumers, counted once for each partition led here."),
		active:      set.Gauge("active_consumers", "Consumers that are the active one of their partition."),
		activations: set.Counter("activations_total", "Activations that were committed."),
		revoked:     set.Counter("revokes_total", "Active consumers asked to release."),
		acks:        set.Counter("ack_proposals_total", "Acknowledgements proposed, after coalescing."),
		stale:       set.Counter("stale_acks_total", "Acknowledgements refused because their activation was over."),
		gaps:        set.Counter("gaps_total", "Deliveries that began after records removed by retention."),
		bytes:       set.Counter("delivered_bytes_total", "Bytes of record batches delivered."),
		records:     set.Counter("delivered_records_total", "Records delivered; the first batch may hold some from before the cursor."),
		frames:      set.Counter("delivered_frames_total", "Deliver frames."),
		dispatched:  set.Gauge("filter_streams", "Streams with key filters that keep up with the log, and so share one pass over it."),
		evictions:   set.Counter("filter_catch_ups_total", "Times that a stream with key filters fell behind and had to read by itself."),
		decoded:     set.Counter("filter_decoded_batches_total", "Batches that were read and decoded for streams with key filters."),
		undecodable: set.Counter("filter_malformed_batches_total", "Batches that streams with key filters skipped because they cannot be decoded."),
		scanned:     set.Counter("scanned_bytes_total", "Bytes of the log or key index that were examined for a single stream."),
	}
	set.Register(reg)
	return m
}

func (m *metrics) delivered(bytes int, records uint64) {
	m.bytes.Add(float64(bytes))
	m.records.Add(float64(records))
	m.frames.Inc()
}

// CountDelivery counts records that a client has read without a stream.
func (m *Manager) CountDelivery(bytes int, records uint64) { m.metrics.delivered(bytes, records) }

// Delivered returns the counter of records that were delivered.
func (m *Manager) Delivered() prometheus.Metric { return m.metrics.records }
