// Package catalog describes the brokers and topics of a cluster at one version, in the types of the protocol.
package catalog

import (
	"iter"

	"github.com/trunkline/trunkline/internal/sortedmap"
	"github.com/trunkline/trunkline/protocol/wire"
)

// Catalog is the metadata without leaders. A copy is cheap and independent, but shares the brokers and topics, which
// nobody may change. A change of one topic takes logarithmic time.
type Catalog struct {
	Version uint64
	Brokers []wire.BrokerInfo
	// These are sums over all topics. SettingsBytes counts Kafka's settings.
	Partitions, NameBytes, SettingsBytes int

	topics sortedmap.Map[string, *wire.TopicInfo]
}

// Of returns the catalog of some metadata.
func Of(m *wire.Metadata) Catalog {
	c := Catalog{Version: m.Version, Brokers: m.Brokers}
	for i := range m.Topics {
		c = c.With(&m.Topics[i])
	}
	return c
}

// With returns a catalog in which t has replaced any topic of its name.
func (c Catalog) With(t *wire.TopicInfo) Catalog {
	c.count(c.Topic(t.Name), -1)
	c.count(t, 1)
	c.topics = c.topics.With(t.Name, t)
	return c
}

// Without returns a catalog that has no topic of a name.
func (c Catalog) Without(name string) Catalog {
	c.count(c.Topic(name), -1)
	c.topics = c.topics.Without(name)
	return c
}

func (c *Catalog) count(t *wire.TopicInfo, sign int) {
	if t != nil {
		c.Partitions += sign * len(t.Partitions)
		c.NameBytes += sign * len(t.Name)
		c.SettingsBytes += sign * len(t.Config.KafkaSettings)
	}
}

// Topic returns the topic with a name, or nil.
func (c Catalog) Topic(name string) *wire.TopicInfo { return c.topics.Get(name) }

// Topics yields all topics by name.
func (c Catalog) Topics() iter.Seq[*wire.TopicInfo] { return c.topics.Values() }

// Len returns the number of topics.
func (c Catalog) Len() int { return c.topics.Len() }

// Changes calls visit, by name, for each topic that has been replaced since an earlier catalog. A missing one is nil.
func (c Catalog) Changes(old Catalog, visit func(name string, before, after *wire.TopicInfo)) {
	c.topics.Compare(old.topics, func(name string, before, after *wire.TopicInfo) {
		if before != after {
			visit(name, before, after)
		}
	})
}
