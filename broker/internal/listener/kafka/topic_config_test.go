package kafka

import (
	"strings"
	"testing"

	"github.com/stretchr/testify/require"
	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/trunkline/trunkline/broker/internal/backend"
	"github.com/trunkline/trunkline/protocol/wire"
)

func settingsWith(c wire.TopicConfig) *topicSettings {
	s := &Server{cfg: Config{API: backend.API{MaxBatchBytes: 4 << 20}, SegmentBytes: 64 << 20}}
	return s.settingsOf(&wire.TopicInfo{Replicas: 3, Config: c})
}

// created returns the settings of a topic that is created with pairs of name=value, separated by spaces.
func created(pairs string) (*topicSettings, error) {
	values := configValues{}
	for pair := range strings.FieldsSeq(pairs) {
		name, value, _ := strings.Cut(pair, "=")
		if err := values.add(name, &value); err != nil {
			return nil, err
		}
	}
	s := settingsWith(wire.TopicConfig{})
	return s, s.replace(values)
}

func TestAcceptedTopicConfigs(t *testing.T) {
	const week = defaultRetentionMillis
	for pairs, want := range map[string]wire.TopicConfig{
		"":                                 {RetentionMillis: week},
		"retention.ms=0 retention.bytes=0": {RetentionMillis: 1, RetentionBytes: 1},
		"retention.ms=" + maxLong:          {},
		"retention.ms=-1 segment.bytes=52428800 message.timestamp.type=CreateTime":    {SegmentBytes: 50 << 20},
		"cleanup.policy=compact retention.ms=5 retention.bytes=5":                     {Compacted: true},
		"cleanup.policy=delete,compact":                                               {Compacted: true, RetentionMillis: week},
		"cleanup.policy=compact,delete retention.ms=5 retention.bytes=-1":             {Compacted: true, RetentionMillis: 5},
		"cleanup.policy=compact min.compaction.lag.ms=7 delete.retention.ms=0":        {Compacted: true, CompactionLagMillis: 7, TombstoneMillis: 1},
		"min.compaction.lag.ms=7 max.compaction.lag.ms=9 min.insync.replicas=2":       {RetentionMillis: week},
		"segment.ms=1 flush.messages=9 unclean.leader.election.enable=FALSE":          {RetentionMillis: week},
		"retention.ms=-1 message.timestamp.type=LogAppendTime max.message.bytes=1000": {LogAppendTime: true, MaxKafkaBatchBytes: 1000},
	} {
		s, err := created(pairs)
		require.NoError(t, err, pairs)
		require.Equal(t, want, s.TopicConfig, pairs)

		// Tools copy a topic by creating another with the keys that are set, or with all keys.
		for _, all := range []bool{false, true} {
			var described []string
			before := settingsWith(want).describe()
			for _, e := range before {
				if all || e.source == kmsg.ConfigSourceDynamicTopicConfig {
					described = append(described, e.name+"="+e.value)
				}
			}
			copied, err := created(strings.Join(described, " "))
			require.NoError(t, err, pairs)
			require.Equal(t, before, copied.describe(), pairs)
		}
	}
}

func TestRefusedTopicConfigs(t *testing.T) {
	for pairs, why := range map[string]string{
		"nonsense=1":                                        "Unknown topic config",
		"retention.ms=soon":                                 "expected the type LONG",
		"retention.ms=-2":                                   "at least -1",
		"preallocate=maybe":                                 "expected the type BOOLEAN",
		"cleanup.policy=":                                   "no such policy",
		"segment.bytes=0":                                   "positive",
		"compression.type=zstd":                             `only "producer"`,
		"min.insync.replicas=3":                             "from 1 to 2",
		"max.message.bytes=5000000":                         "limits.max_batch",
		"unclean.leader.election.enable=true":               `only "false"`,
		"message.timestamp.type=Now":                        "no such type",
		"message.timestamp.after.max.ms=60000":              "not compared",
		"cleanup.policy=compact,delete retention.bytes=9":   "never deletes",
		"cleanup.policy=compact max.compaction.lag.ms=1000": "no deadline",
	} {
		_, err := created(pairs)
		require.ErrorContains(t, err, why, pairs)
		require.ErrorIs(t, err, kerr.InvalidConfig, pairs)
	}
}

func TestAlterConfigsKeepsAnUnlimitedRetention(t *testing.T) {
	for before, want := range map[uint64]uint64{0: 0, 5: defaultRetentionMillis} {
		s := settingsWith(wire.TopicConfig{RetentionMillis: before})
		require.NoError(t, s.replaceExisting(configValues{"max.message.bytes": {given: true, number: 1000}}))
		require.Equal(t, wire.TopicConfig{RetentionMillis: want, MaxKafkaBatchBytes: 1000}, s.TopicConfig)
		require.NoError(t, s.replaceExisting(configValues{keyRetention: {given: true, number: 9}}))
		require.Equal(t, wire.TopicConfig{RetentionMillis: 9}, s.TopicConfig)
	}
}

func TestExpiringTheKeysOfACompactedTopic(t *testing.T) {
	type ops = []kmsg.IncrementalAlterConfigsRequestResourceConfig
	deletes := ops{{Name: keyPolicy, Op: kmsg.IncrementalAlterConfigOpAppend, Value: new("delete")}}
	retention := ops{{Name: keyRetention, Value: new("5")}}
	compacted := wire.TopicConfig{Compacted: true, RetentionBytes: 9}
	for _, half := range []ops{deletes, retention} {
		require.ErrorContains(t, settingsWith(compacted).applyOperations(half), "set both")
	}
	s := settingsWith(compacted)
	require.NoError(t, s.applyOperations(append(retention, deletes...)))
	require.EqualValues(t, 5, s.RetentionMillis)
	deletes[0].Op = kmsg.IncrementalAlterConfigOpSubtract
	require.NoError(t, s.applyOperations(deletes))
	require.Equal(t, compacted, s.TopicConfig)
}
