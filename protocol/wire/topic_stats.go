package wire

import (
	"github.com/trunkline/trunkline/protocol"
	"github.com/trunkline/trunkline/protocol/internal/mpack"
)

// A [History] has up to HistorySteps steps, which are HistoryStepSeconds apart.
const (
	HistoryStepSeconds = 10
	HistorySteps       = 360
)

// ListTopicStats requests the current figures of the partitions that the addressed broker leads, summed by topic. The
// response omits the topics that the client may not see.
type ListTopicStats struct {
	After         protocol.TopicID // list only topics with a higher ID
	Subscriptions bool             // include the subscriptions and consumer groups
}

// TopicStatsList is the response to [ListTopicStats].
type TopicStatsList struct {
	Topics []TopicStats // sorted by ID
	More   bool         // more topics follow the last one
}

// TopicStats sums the partitions of a topic that one broker leads. A rate is an average over the last 2 to 12 seconds.
type TopicStats struct {
	Topic            protocol.TopicID
	Partitions       uint32 // number of partitions that are included
	Records          uint64 // offsets between the start and the end of the logs
	Bytes            uint64 // size of one replica
	Keys             uint64
	KeyBytes         uint64
	RecordsPerMinute uint64
	BytesPerMinute   uint64
	Subscriptions    []SubscriptionStats
	Replicas         uint32 // number of replicas that are running on the broker, whether or not it leads them
}

// SubscriptionStats sums a subscription over the same partitions.
type SubscriptionStats struct {
	Name          string
	Group         bool   // it is a Kafka consumer group, whose figures are up to 10 s old
	Lag           uint64 // messages that are not done
	OldestMillis  uint64 // age of the first of them; 0: none, or unknown
	DonePerMinute uint64
	Active        uint32 // number of partitions that have an active consumer
	Consumers     []string
	Queue         *QueueState // nil unless the subscription is shared
	DeadLetterTo  string
}

// ReadHistory requests what the addressed broker has recorded in the last hour about its replicas of a topic, or about
// a subscription on them.
type ReadHistory struct {
	Topic        protocol.TopicID // 0: the broker's own traffic, which needs the role observe
	Subscription string           // empty: the topic itself
	Group        bool             // Subscription names a Kafka consumer group
}

// History is the response to [ReadHistory].
type History struct {
	Series  []HistorySeries
	Traffic []TrafficSample // oldest first
}

// HistorySeries covers the partitions that have their replicas on the same brokers. Each of those brokers records it,
// so a client takes the median of the series with equal Replicas, and adds up the others.
type HistorySeries struct {
	Replicas []protocol.BrokerID // sorted
	Samples  []HistorySample     // oldest first
}

// HistorySample holds the figures of one or more consecutive steps of 10 seconds.
type HistorySample struct {
	Time             uint64 // Unix seconds of the first step, a multiple of 10
	Steps            uint32 // number of steps with these figures
	RecordsPerMinute uint64 // published to a topic, or finished by a subscription
	BytesPerMinute   uint64 // only for a topic
	Bytes            uint64 // only for a topic: the size of one replica
	Lag              uint64 // for a topic: the sum over its subscriptions
}

// TrafficSample holds a broker's counters at one step.
type TrafficSample struct {
	Time    uint64 // Unix seconds, a multiple of 10
	Traffic Traffic
}

func (m *ListTopicStats) fields(c *mpack.Codec) {
	mpack.Uint(c, &m.After)
	c.Bool(&m.Subscriptions)
}

func (m *TopicStatsList) fields(c *mpack.Codec) {
	mpack.Slice(c, &m.Topics, unlimited, nested)
	c.Bool(&m.More)
}

func (m *TopicStats) fields(c *mpack.Codec) {
	mpack.Uint(c, &m.Topic)
	mpack.Uint(c, &m.Partitions)
	mpack.Uint(c, &m.Records)
	mpack.Uint(c, &m.Bytes)
	mpack.Uint(c, &m.Keys)
	mpack.Uint(c, &m.KeyBytes)
	mpack.Uint(c, &m.RecordsPerMinute)
	mpack.Uint(c, &m.BytesPerMinute)
	mpack.Slice(c, &m.Subscriptions, unlimited, nested)
	mpack.Uint(c, &m.Replicas)
}

func (m *SubscriptionStats) fields(c *mpack.Codec) {
	c.String(&m.Name)
	c.Bool(&m.Group)
	mpack.Uint(c, &m.Lag)
	mpack.Uint(c, &m.OldestMillis)
	mpack.Uint(c, &m.DonePerMinute)
	mpack.Uint(c, &m.Active)
	mpack.Slice(c, &m.Consumers, unlimited, (*mpack.Codec).String)
	mpack.Optional(c, &m.Queue, nested)
	c.String(&m.DeadLetterTo)
}

func (m *ReadHistory) fields(c *mpack.Codec) {
	mpack.Uint(c, &m.Topic)
	c.String(&m.Subscription)
	c.Bool(&m.Group)
}

func (m *History) fields(c *mpack.Codec) {
	mpack.Slice(c, &m.Series, unlimited, nested)
	mpack.Slice(c, &m.Traffic, unlimited, nested)
}

func (m *HistorySeries) fields(c *mpack.Codec) {
	mpack.Slice(c, &m.Replicas, unlimited, mpack.Uint)
	mpack.Slice(c, &m.Samples, unlimited, nested)
}

func (m *HistorySample) fields(c *mpack.Codec) {
	mpack.Uint(c, &m.Time)
	mpack.Uint(c, &m.Steps)
	mpack.Uint(c, &m.RecordsPerMinute)
	mpack.Uint(c, &m.BytesPerMinute)
	mpack.Uint(c, &m.Bytes)
	mpack.Uint(c, &m.Lag)
}

func (m *TrafficSample) fields(c *mpack.Codec) {
	mpack.Uint(c, &m.Time)
	c.Message(m.Traffic.fields)
}
