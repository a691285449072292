package backend

import (
	"context"
	"slices"
	"time"

	"github.com/trunkline/trunkline/broker/internal/cluster/meta"
	"github.com/trunkline/trunkline/internal/engine/catalog"
	"github.com/trunkline/trunkline/protocol"
	"github.com/trunkline/trunkline/protocol/wire"
)

// MetadataDelay is how long changes to the metadata are collected before clients hear of them and before partitions are
// reassigned to consumers. Leader changes are not delayed.
const MetadataDelay = 20 * time.Millisecond

// syncTimeout bounds the wait for current metadata. While the metadata has no leader, a broker answers from its copy.
const syncTimeout = time.Second

// Catalog is the metadata at one version.
type Catalog = catalog.Catalog

// MetadataView reads the metadata of all topics, whoever may see them. It is not part of [API]. The broker gives it
// only to a listener that encodes each change once and pushes it to many clients, and that listener must apply each
// client's [Principal.TopicFilter].
type MetadataView struct {
	cfg      *Config
	listener Listener
}

// MetadataView returns the unfiltered metadata.
func (b *Backend) MetadataView() MetadataView { return MetadataView{cfg: &b.cfg} }

// For returns the view with the addresses for the clients of a listener.
func (v MetadataView) For(l Listener) MetadataView { return MetadataView{v.cfg, l} }

// Changed is [Meta.Changed].
func (v MetadataView) Changed() <-chan struct{} { return v.cfg.Meta.Changed() }

// Topic is [Meta.Topic].
func (v MetadataView) Topic(id protocol.TopicID) (wire.TopicInfo, bool) { return v.cfg.Meta.Topic(id) }

// Current returns the metadata without leaders, and with this broker's view of which brokers are alive.
func (v MetadataView) Current() Catalog {
	m := v.cfg.Meta.Metadata()
	m.Brokers = slices.Clone(m.Brokers)
	for i := range m.Brokers {
		b := &m.Brokers[i]
		*b = v.listener.Advertise(*b)
		b.Alive = b.ID == v.cfg.Self || v.cfg.Alive(b.ID)
		// Native clients refuse a broker of another cluster, but those of Kafka and MQTT follow any address.
		if v.cfg.Inherited != nil && v.cfg.Inherited(b.ID) {
			b.Admin, b.Kafka, b.Listeners = "", "", ""
		}
	}
	return m
}

// Select returns the requested metadata, with leaders, of the topics that pass a filter. A nil filter passes all.
func (v MetadataView) Select(q *wire.MetadataRequest, visible func(topic string) bool) *wire.Metadata {
	all := v.Current()
	m := &wire.Metadata{Version: all.Version, Brokers: all.Brokers, Named: q.Named}
	shows := func(t *wire.TopicInfo) bool { return t != nil && (visible == nil || visible(t.Name)) }
	if q.Named {
		for _, name := range slices.Compact(slices.Sorted(slices.Values(q.Topics))) {
			if t := all.Topic(name); shows(t) {
				m.Topics = append(m.Topics, v.WithLeaders(t))
			} else {
				m.Missing = append(m.Missing, name)
			}
		}
		return m
	}
	m.Topics = []wire.TopicInfo{}
	for t := range all.Topics() {
		if shows(t) {
			m.Topics = append(m.Topics, v.WithLeaders(t))
		}
	}
	return m
}

// WithLeaders returns a copy of a topic with its current leaders.
func (v MetadataView) WithLeaders(t *wire.TopicInfo) wire.TopicInfo {
	c := *t
	c.Partitions = slices.Clone(c.Partitions)
	for i := range c.Partitions {
		p := &c.Partitions[i]
		p.Leader, p.Epoch = v.cfg.Leaders.Leader(protocol.TopicPartition{Topic: t.ID, Partition: p.Partition})
	}
	return c
}

// metadata answers with the topics that the client may see. It catches up with the cluster before it reports a topic as
// missing, because the topic may have been created on another broker a moment ago.
func (p *Principal) metadata(ctx context.Context, q *wire.MetadataRequest) *wire.Metadata {
	view := p.b.MetadataView().For(p.listener)
	if m := view.Select(q, p.TopicFilter()); len(m.Missing) == 0 {
		return m
	}
	p.b.catchUp(ctx)
	return view.Select(q, p.TopicFilter())
}

// catchUp waits briefly for the changes to the metadata that other brokers have already acknowledged.
func (b *Backend) catchUp(ctx context.Context) {
	ctx, cancel := context.WithTimeout(ctx, syncTimeout)
	defer cancel()
	_ = b.cfg.Meta.Sync(ctx)
}

// WithDeletionBatch is [meta.WithDeletionBatch], for listeners.
func WithDeletionBatch(ctx context.Context) context.Context { return meta.WithDeletionBatch(ctx) }
