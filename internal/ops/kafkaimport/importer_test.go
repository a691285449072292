package kafkaimport

import (
	"hash/maphash"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"
	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/trunkline/trunkline/protocol"
	"github.com/trunkline/trunkline/protocol/batch"
)

// scanOf has a word for each offset: "key=value", the key alone for a tombstone, or "-" for a hole.
func scanOf(log string) scan {
	words, i := strings.Fields(log), -1
	return func() (_ int64, r batch.Record, _ error) {
		for i++; i < len(words); i++ {
			key, value, has := strings.Cut(words[i], "=")
			if r.Key = []byte(key); has {
				r.Value = []byte(value)
			}
			if key != "-" {
				return int64(i), r, nil
			}
		}
		return endOfLog, r, nil
	}
}

func TestComparison(t *testing.T) {
	for _, c := range []struct {
		compacted            bool
		source, target, want string
	}{
		{false, "a=1 - b=2", "a=1 - b=2", ""},
		{false, "a=1 a=2", "- a=2", "only Kafka has the record at offset 0"},
		{false, "a=", "a", "offset 0 differ"},
		{true, "a=1 - a=2 b=2", "- b=1 a=2 b=2", ""},
		{true, "- - b=1", "a=1 a b=1", ""},
		{true, "- - b=1", "a=1 - b=1", "only Trunkline has the record at offset 0"},
		{true, "a=1 a=2", "a=1", "only Kafka has the record at offset 1"},
	} {
		err := (&comparison{compacted: c.compacted, seed: maphash.MakeSeed(), passes: 1}).run(scanOf(c.source), scanOf(c.target))
		if c.want == "" {
			require.NoError(t, err, c)
		} else {
			require.ErrorContains(t, err, c.want, c)
		}
	}
}

func TestLargeFetchesAreSplit(t *testing.T) {
	f, value := fetched{next: 1000}, make([]byte, 50<<10)
	var want, got []protocol.Offset
	for o := range int64(100) {
		f.records, want = append(f.records, &kgo.Record{Offset: 3 * o, Value: value}), append(want, protocol.Offset(3*o))
	}
	var at protocol.Offset
	for len(f.records) > 0 {
		r, next, err := f.take(at)
		require.NoError(t, err)
		require.Less(t, len(r.Batches), requestBytes+batchBytes)
		for b, rest, err := batch.Split(r.Batches); err == nil; b, rest, err = batch.Split(rest) {
			it, err := batch.Records(b, batch.ReadOptions{})
			require.NoError(t, err)
			for _, ok := it.Next(); ok; _, ok = it.Next() {
				got = append(got, it.Offset())
			}
			require.Equal(t, at, it.Header().BaseOffset)
			at += protocol.Offset(it.Header().Count)
		}
		require.Equal(t, next, at)
	}
	require.Equal(t, want, got)
	require.EqualValues(t, 1000, at)

	_, _, err := (&fetched{records: []*kgo.Record{{Value: make([]byte, 9<<20)}}, next: 1}).take(0)
	require.True(t, isFatal(err), err)
}

func TestSettingsIncludeTheDefaultsOfKafkasBrokers(t *testing.T) {
	var got topic
	got.translate([]kadm.Config{
		{Key: "retention.ms", Value: new("604800000")},
		{Key: "segment.ms", Value: new("604800000")},
		{Key: "cleanup.policy", Value: new("compact"), Source: kmsg.ConfigSourceStaticBrokerConfig},
		{Key: "min.insync.replicas", Value: new("2")},
		{Key: "vendor.default", Value: new("1")},
		{Key: "vendor.chosen", Value: new("1"), Source: kmsg.ConfigSourceDynamicTopicConfig},
	}, 1)
	require.Equal(t, "* cleanup.policy=compact min.insync.replicas=1 retention.ms=604800000", got.settings)
	require.Len(t, got.warnings, 2)
}

func TestAnEmptyAnswerOfANewLeaderSkipsNothing(t *testing.T) {
	im, p := &Importer{}, &partition{topic: &topic{quiet: true, compacted: true}, stable: 9}
	_, err := im.decode(t.Context(), p, 5, &kmsg.FetchResponseTopicPartition{LastStableOffset: 5})
	require.ErrorIs(t, err, errNoProgress)
	f, err := im.decode(t.Context(), p, 5, &kmsg.FetchResponseTopicPartition{LastStableOffset: 9})
	require.NoError(t, err)
	require.EqualValues(t, 9, f.next)
}
