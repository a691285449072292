package kafka

import (
	"math"
	"strings"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/trunkline/trunkline/internal/kafkasettings"
	"github.com/trunkline/trunkline/protocol"
	"github.com/trunkline/trunkline/protocol/wire"
)

// configEntry is one key of a topic or broker, as it is described to clients.
type configEntry struct {
	name, value, doc string
	kind             kmsg.ConfigType
	source           kmsg.ConfigSource
	// brokerKey and fallback are the name and the value of a topic key's default, if Kafka's brokers have a key for it.
	brokerKey, fallback string
}

// describeTopic returns a topic's keys.
func (s *Server) describeTopic(c wire.TopicConfig) (entries []configEntry) {
	set := kafkasettings.Of(c)
	for i := range kafkasettings.Keys {
		key := &kafkasettings.Keys[i]
		fallback := kafkasettings.DefaultOf(c, key)
		if key.Name == kafkasettings.MaxMessageBytes {
			fallback = decimal(s.cfg.DefaultKafkaBatchBytes())
		}
		e := configEntry{
			name: key.Name, value: fallback, doc: key.Doc, kind: kmsg.ConfigType(key.Type), source: kmsg.ConfigSourceDefaultConfig,
			brokerKey: key.BrokerKey, fallback: fallback,
		}
		if value, ok := set[key.Name]; ok {
			e.value, e.source = value, kmsg.ConfigSourceDynamicTopicConfig
		} else if key.Hidden {
			continue
		}
		entries = append(entries, e)
	}
	return entries
}

// configEdits collects a request's changes to one topic, in the form that [kafkasettings.Edit] takes.
type configEdits struct {
	list  []string
	named map[string]bool
	err   error // about the first invalid key or value
}

func (e *configEdits) String() string { return strings.Join(e.list, " ") }

// alter adds an operation of a request that alters a topic. An error means that the request is malformed, which Kafka
// reports before it looks at the topic or at any value.
func (e *configEdits) alter(op kmsg.IncrementalAlterConfigOp, name string, value *string) error {
	switch {
	case e.named[name]:
		return refusef(kerr.InvalidRequest, "the request names %.100q more than once", name)
	case op < kmsg.IncrementalAlterConfigOpSet || op > kmsg.IncrementalAlterConfigOpSubtract:
		return refusef(kerr.InvalidRequest, "there is no operation %d", op)
	case value == nil && op != kmsg.IncrementalAlterConfigOpDelete:
		return refusef(kerr.InvalidRequest, "Null value not supported for %.100q", name)
	}
	e.add(op, name, nullToEmpty(value))
	return nil
}

func (e *configEdits) add(op kmsg.IncrementalAlterConfigOp, name, value string) {
	if e.named == nil {
		e.named = map[string]bool{}
	}
	e.named[name] = true
	key, err := kafkasettings.Find(name)
	switch {
	case err != nil && op == kmsg.IncrementalAlterConfigOpDelete: // as in Kafka, because the key is not set
		return
	case err != nil:
	case op == kmsg.IncrementalAlterConfigOpDelete:
		e.list = append(e.list, name)
	case op == kmsg.IncrementalAlterConfigOpSet:
		value, err = key.Parse(value)
		e.list = append(e.list, name+"="+value)
	case op == kmsg.IncrementalAlterConfigOpAppend:
		e.list = append(e.list, name+"+="+strings.Join(strings.Fields(value), ""))
	default:
		e.list = append(e.list, name+"-="+strings.Join(strings.Fields(value), ""))
	}
	if err != nil && e.err == nil {
		e.err = err
	}
}

// newTopicConfig returns the configuration of a topic that is created with some keys.
func (s *Server) newTopicConfig(configs []kmsg.CreateTopicsRequestTopicConfig, replicas uint32) (wire.TopicConfig, error) {
	base := wire.TopicConfig{Partitioner: protocol.PartitionerMurmur2, RetentionMillis: kafkasettings.DefaultRetentionMillis}
	var edits configEdits
	for _, e := range configs {
		if e.Value == nil {
			return base, refusef(kerr.InvalidConfig, "Null value not supported for topic configs: %.100q", e.Name)
		}
		edits.add(kmsg.IncrementalAlterConfigOpSet, e.Name, *e.Value)
	}
	if edits.err != nil {
		return base, edits.err
	}
	c, err := kafkasettings.Edit(base, edits.String())
	if err != nil {
		return c, err
	}
	if tooLow := s.cfg.StoresSettings(); tooLow != nil {
		base.Compacted = c.Compacted
		return s.editFields(kafkasettings.WithDefaults(base), &edits, replicas, tooLow)
	}
	return c, nil
}

// alterRequest returns the request that makes edits to a topic.
func (s *Server) alterRequest(t *wire.TopicInfo, edits *configEdits) (*wire.AlterTopic, error) {
	tooLow := s.cfg.StoresSettings()
	if edits.err != nil || tooLow == nil {
		return &wire.AlterTopic{Name: t.Name, KafkaSettings: edits.String()}, edits.err
	}
	old := t.Config
	next, err := s.editFields(old, edits, t.Replicas, tooLow)
	// A topic that is only compacted has no retention to fall back on, so either of these keys alone would be lost.
	if err == nil && old.Compacted && old.RetentionMillis == 0 && edits.named[kafkasettings.CleanupPolicy] != edits.named[kafkasettings.RetentionMillis] {
		if whole, _ := kafkasettings.Edit(old, edits.String()+" cleanup.policy+=delete"); next.RetentionMillis > 0 ||
			edits.named[kafkasettings.RetentionMillis] && whole.RetentionMillis > 0 {
			err = refusef(kerr.InvalidConfig, "to expire the keys of a compacted topic, set both cleanup.policy=compact,delete and retention.ms in one request")
		}
	}
	return &wire.AlterTopic{ // only what differs, so that it does not undo a concurrent change of other fields
		Name:                t.Name,
		RetentionMillis:     ifChanged(old.RetentionMillis, next.RetentionMillis),
		RetentionBytes:      ifChanged(old.RetentionBytes, next.RetentionBytes),
		SegmentBytes:        ifChanged(old.SegmentBytes, next.SegmentBytes),
		CompactionLagMillis: ifChanged(old.CompactionLagMillis, next.CompactionLagMillis),
		TombstoneMillis:     ifChanged(old.TombstoneMillis, next.TombstoneMillis),
		LogAppendTime:       ifChanged(old.LogAppendTime, next.LogAppendTime),
		MaxKafkaBatchBytes:  ifChanged(old.MaxKafkaBatchBytes, next.MaxKafkaBatchBytes),
	}, err
}

func ifChanged[T comparable](old, next T) *T {
	if old == next {
		return nil
	}
	return &next
}

// editFields applies edits while the cluster's level is too low to store keys. It keeps only their effect on the fields
// that all brokers know, and refuses a key whose loss an application would notice.
func (s *Server) editFields(c wire.TopicConfig, edits *configEdits, replicas uint32, tooLow error) (wire.TopicConfig, error) {
	next, err := kafkasettings.Edit(c, edits.String())
	if err != nil {
		return c, err
	}
	rules := kafkasettings.ProduceRulesOf(next)
	lost := rules.Compression != "" || rules.MinInSync > int(replicas/2+1) || rules.MaxRecordBytes > 0 ||
		rules.BeforeMillis != math.MaxInt64 || rules.AfterMillis != math.MaxInt64 && rules.AfterMillis != kafkasettings.DefaultAfterMillis
	if lost || next.Compacted != c.Compacted || next.MaxKafkaBatchBytes > uint64(s.cfg.MaxBatchBytes) {
		return c, refusef(kerr.InvalidConfig, "the configuration %.300s cannot take effect yet: %s", next.KafkaSettings, *errorMessage(tooLow))
	}
	next.KafkaSettings, next.SegmentMillis = "", 0
	return next, nil
}
