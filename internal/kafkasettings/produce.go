package kafkasettings

import (
	"cmp"
	"math"
	"strconv"
	"strings"

	"github.com/trunkline/trunkline/protocol/wire"
)

// DefaultAfterMillis is the default of message.timestamp.after.max.ms.
const DefaultAfterMillis = 3_600_000

// ProduceRules holds the keys that apply only when a batch from a Kafka producer arrives.
type ProduceRules struct {
	Compression string // compression.type; empty for producer
	// BeforeMillis and AfterMillis bound how far a timestamp may be from the broker's clock.
	BeforeMillis, AfterMillis int64
	MaxRecordBytes            int // in a compressed batch; 0 if it is not set
	SegmentBytes              int // which no batch may exceed; 0 if it is not set
	MinInSync                 int
}

// ProduceRulesOf is called for every batch, and does not allocate.
func ProduceRulesOf(c wire.TopicConfig) ProduceRules {
	r := ProduceRules{BeforeMillis: -1, AfterMillis: -1, MinInSync: 1}
	before, after := int64(math.MaxInt64), int64(DefaultAfterMillis)
	for rest := c.KafkaSettings; rest != ""; {
		var pair string
		pair, rest, _ = strings.Cut(rest, " ")
		name, value, _ := strings.Cut(pair, "=")
		number := func() int64 { n, _ := strconv.ParseInt(value, 10, 64); return n }
		switch name {
		case CompressionType:
			r.Compression = strings.TrimPrefix(value, "producer")
		case TimestampBefore:
			r.BeforeMillis = number()
		case TimestampAfter:
			r.AfterMillis = number()
		case TimestampDifference:
			before, after = number(), number()
		case MaxDecompressedBytes:
			r.MaxRecordBytes = int(number())
		case InternalSegmentBytes, SegmentBytes: // the former wins, and is sorted first
			r.SegmentBytes = cmp.Or(r.SegmentBytes, int(number()))
		case MinInSyncReplicas:
			r.MinInSync = int(number())
		}
	}
	if r.BeforeMillis < 0 {
		r.BeforeMillis = before
	}
	if r.AfterMillis < 0 {
		r.AfterMillis = after
	}
	return r
}

// formerBatchBytes is the default limit on a batch in the releases that did not store Kafka's keys.
const formerBatchBytes = 4 << 20

// WithFormerLimits returns the settings of a topic from those releases, with which its producers are refused nothing
// that they could write there.
func WithFormerLimits(c wire.TopicConfig) wire.TopicConfig {
	c.MaxKafkaBatchBytes = cmp.Or(c.MaxKafkaBatchBytes, formerBatchBytes)
	c.KafkaSettings = Values{TimestampAfter: decimal(math.MaxInt64)}.String()
	return c
}
