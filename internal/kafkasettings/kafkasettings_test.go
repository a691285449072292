package kafkasettings

import (
	"math"
	"math/rand/v2"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/trunkline/trunkline/protocol"
	"github.com/trunkline/trunkline/protocol/wire"
)

type config = wire.TopicConfig

const week = DefaultRetentionMillis

// edited applies lists of edits one after another.
func edited(t *testing.T, c config, lists ...string) config {
	t.Helper()
	for _, edits := range lists {
		var err *protocol.Error
		require.Nil(t, CheckEdits(edits))
		c, err = Edit(c, edits)
		require.Nil(t, err, edits)
	}
	return c
}

func TestKeysAreStoredAndFieldsFollow(t *testing.T) {
	table := func(c config) config {
		c.Compacted, c.LogCompaction = true, true
		return WithDefaults(c)
	}
	for keys, want := range map[string]config{
		"":                                  {RetentionMillis: week},
		"cleanup.policy=":                   {},
		"retention.bytes=0 retention.ms=0":  {RetentionMillis: 1, RetentionBytes: 1},
		"retention.ms=" + maxLong:           {},
		"retention.ms=604800000":            {RetentionMillis: week},
		"segment.bytes=2147483647":          {RetentionMillis: week, SegmentBytes: MaxSegmentBytes},
		"internal.segment.bytes=9":          {RetentionMillis: week, SegmentBytes: MinSegmentBytes},
		"max.compaction.lag.ms=9":           {RetentionMillis: week},
		"cleanup.policy=delete,compact":     table(config{RetentionMillis: week}),
		"max.message.bytes=0 segment.ms=77": {RetentionMillis: week, MaxKafkaBatchBytes: 1, SegmentMillis: 77},

		"cleanup.policy=compact retention.bytes=5 retention.ms=5":               table(config{}),
		"cleanup.policy=compact,delete retention.bytes=5 retention.ms=-1":       table(config{RetentionBytes: 5}),
		"cleanup.policy=compact delete.retention.ms=0 min.compaction.lag.ms=7":  table(config{CompactionLagMillis: 7, TombstoneMillis: 1}),
		"cleanup.policy=compact max.compaction.lag.ms=9 segment.ms=10":          table(config{SegmentMillis: 9}),
		"cleanup.policy=compact max.compaction.lag.ms=9 segment.ms=8":           table(config{SegmentMillis: 8}),
		"cleanup.policy=compact max.compaction.lag.ms=999999999999":             table(config{}),
		"flush.ms=1 message.timestamp.type=LogAppendTime min.insync.replicas=9": {RetentionMillis: week, LogAppendTime: true},
	} {
		want.KafkaSettings = keys
		require.Equal(t, want, edited(t, config{RetentionMillis: week}, keys))
		require.Equal(t, keys, Of(want).String())
		require.Nil(t, CheckStored(keys))
	}
}

func TestValuesReadBackAsKafkaFormatsThem(t *testing.T) {
	for _, c := range [][3]string{
		{RetentionMillis, " +05 ", "5"},
		{CleanupPolicy, "compact , delete,compact", "compact,delete"},
		{"preallocate", "TRUE", "true"},
		{"min.cleanable.dirty.ratio", "1", "1.0"},
		{"min.cleanable.dirty.ratio", "1e-1", "0.1"},
		{"min.cleanable.dirty.ratio", "0.0001", "1.0E-4"},
		{"leader.replication.throttled.replicas", "0:1, 1:2", "0:1,1:2"},
	} {
		key, _ := Find(c[0])
		got, err := key.Parse(c[1])
		require.Nil(t, err)
		require.Equal(t, c[2], got)
	}
	for _, key := range Keys {
		if got, _ := key.Parse(key.Default); !key.Hidden {
			require.Equal(t, key.Default, got, key.Name)
		}
	}
}

func TestRefusedEdits(t *testing.T) {
	bucket, queue := WithDefaults(config{Compacted: true}), config{QueueRetention: true}
	for _, c := range []struct {
		topic      config
		edits, why string
	}{
		{config{}, "nonsense=1", "Unknown topic config"},
		{config{}, "retention.ms=soon", "whole number"},
		{config{}, "retention.ms=-2", "from -1"},
		{config{}, "retention.ms+=1", "not LIST"},
		{config{}, "segment.bytes=65535", "from 65536"},
		{config{}, "max.message.bytes=2147483648", "to 2147483647"},
		{config{}, "preallocate=maybe", "true, false"},
		{config{}, "cleanup.policy=compact,", "compact, delete"},
		{config{}, "cleanup.policy+=Compact", "compact, delete"},
		{config{}, "compression.gzip.level=0", "or -1"},
		{config{}, "min.cleanable.dirty.ratio=1.1", "from 0 to 1"},
		{config{}, "remote.storage.enable=true", "tiered"},
		{config{KafkaSettings: "max.compaction.lag.ms=4"}, "min.compaction.lag.ms=5", "conflict"},
		{queue, "cleanup.policy=compact", "queue retention"},
		{queue, "retention.ms=5", "queue retention"},
		{queue, "retention.bytes=5", "queue retention"},
		{bucket, ResetAll, "must keep compact"},
		{bucket, "cleanup.policy+=delete retention.bytes=5", "never deletes"},
		{bucket, "max.compaction.lag.ms=99999", "no deadline"},
	} {
		_, err := Edit(c.topic, c.edits)
		require.ErrorIs(t, err, &protocol.Error{Code: protocol.CodeInvalidConfig}, c.edits)
		require.ErrorContains(t, err, c.why, c.edits)
	}
	for _, stored := range []string{ResetAll, "segment.ms", "segment.ms=01", "cleanup.policy+=compact"} {
		require.NotNil(t, CheckStored(stored), stored)
	}
}

func TestTheFieldsOfNativeTopicsImplyKeys(t *testing.T) {
	for want, c := range map[string]config{
		"retention.ms=-1":                       {},
		"retention.bytes=9 segment.bytes=65536": {RetentionMillis: week, RetentionBytes: 9, SegmentBytes: 65536},
		"":                                      {QueueRetention: true, RetentionBytes: 9},
		"cleanup.policy=compact":                WithDefaults(config{Compacted: true, RetentionBytes: 9}),
		"cleanup.policy=compact,delete retention.ms=5": WithDefaults(config{Compacted: true, RetentionMillis: 5}),
	} {
		require.Equal(t, want, Of(c).String())
		changed := edited(t, c, "flush.ms=1")
		c.KafkaSettings = "flush.ms=1"
		require.Equal(t, c, changed, "another key leaves the fields alone")
	}
}

func TestAnUnlimitedRetentionEndsOnlyOnRequest(t *testing.T) {
	require.Zero(t, edited(t, config{}, "flush.ms=1", "* segment.ms=5").RetentionMillis)
	require.Zero(t, edited(t, config{}, "cleanup.policy=compact", "cleanup.policy=delete").RetentionMillis)
	require.EqualValues(t, week, edited(t, config{}, RetentionMillis).RetentionMillis)
	require.EqualValues(t, week, edited(t, config{}, "retention.ms=-1", ResetAll).RetentionMillis, "as in Kafka, if a client has set it")
}

func TestAChangeOfAFieldDropsOnlyItsKey(t *testing.T) {
	c := edited(t, config{}, "cleanup.policy=compact flush.ms=1 max.compaction.lag.ms=500 retention.bytes=9 retention.ms=5 segment.ms=400")
	c.SegmentMillis = 300
	c = Reconcile(c)
	require.Equal(t, "cleanup.policy=compact flush.ms=1 max.compaction.lag.ms=500 retention.bytes=9 retention.ms=5", c.KafkaSettings)
	c.RetentionMillis, c.CompactionLagMillis = 7, 600
	require.Equal(t, "flush.ms=1", Reconcile(c).KafkaSettings)
	require.Equal(t, "cleanup.policy=compact,delete flush.ms=1 min.compaction.lag.ms=600 retention.ms=7 segment.ms=300", Of(c).String())
}

// TestKeysAndFieldsAlwaysAgree mixes changes of both.
func TestKeysAndFieldsAlwaysAgree(t *testing.T) {
	edits := []string{
		ResetAll, "cleanup.policy+=compact", "cleanup.policy-=compact", "cleanup.policy+=delete", "cleanup.policy-=delete", "cleanup.policy",
		"retention.ms=5", "retention.ms=-1", "retention.ms", "retention.bytes=9", "retention.bytes=-7", "segment.ms=7", "segment.ms",
		"max.compaction.lag.ms=6", "max.compaction.lag.ms", "min.compaction.lag.ms=0", "min.compaction.lag.ms=8", "delete.retention.ms=0",
		"segment.bytes=1048576", "internal.segment.bytes=70000", "max.message.bytes=0", "message.timestamp.type=LogAppendTime",
	}
	for seed := range uint64(300) {
		r := rand.New(rand.NewPCG(seed, 0))
		c := WithDefaults([]config{{}, {}, {Compacted: true}, {QueueRetention: true}}[seed%4])
		for range 40 {
			if edit := edits[r.IntN(len(edits))]; r.IntN(3) > 0 {
				if next, err := Edit(c, edit); err == nil {
					want := Of(c)
					if _, err := want.apply(edit); err == nil {
						require.Equal(t, want, Of(next), "seed %d: %s changes only its own key of %+v", seed, edit, c)
					}
					c = next
				}
			} else {
				fields := []*uint64{&c.RetentionBytes, &c.SegmentBytes, &c.SegmentMillis, &c.MaxKafkaBatchBytes}
				if !c.QueueRetention {
					fields = append(fields, &c.RetentionMillis)
				}
				if c.Compacted {
					fields = append(fields, &c.CompactionLagMillis, &c.TombstoneMillis)
				}
				*fields[r.IntN(len(fields))] = []uint64{0, MinSegmentBytes, week}[r.IntN(3)]
				c = Reconcile(WithDefaults(c))
			}
			require.Equal(t, c, derive(c, Of(c)), "seed %d", seed)
			require.Equal(t, c, Reconcile(c), "seed %d", seed)
		}
	}
}

func TestProduceRules(t *testing.T) {
	for keys, want := range map[string]ProduceRules{
		"compression.type=producer":                   {BeforeMillis: math.MaxInt64, AfterMillis: DefaultAfterMillis, MinInSync: 1},
		"compression.type=zstd min.insync.replicas=3": {Compression: "zstd", BeforeMillis: math.MaxInt64, AfterMillis: DefaultAfterMillis, MinInSync: 3},

		"message.timestamp.after.max.ms=0 message.timestamp.difference.max.ms=5": {BeforeMillis: 5, MinInSync: 1},
	} {
		c := config{KafkaSettings: keys}
		require.Equal(t, want, ProduceRulesOf(c))
		require.Zero(t, testing.AllocsPerRun(1, func() { ProduceRulesOf(c) }))
	}
}
