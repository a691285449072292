package kafkadiff

import (
	"strings"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/trunkline/trunkline/bench/differential"
)

func TestTheManualListsThePermittedDifferences(t *testing.T) {
	require.LessOrEqual(t, len(Permitted), 15, "fix a difference instead of permitting it")
	Permitted.RequireListed(t, "../../docs/kafka.md", "Differences from Kafka")
}

func TestOnlyListedDifferencesArePermitted(t *testing.T) {
	const code = "Produce.ErrorCode"
	for _, c := range []struct {
		step, field, kafka, trunkline string
		want                          differential.Verdict
	}{
		{"produce", "Produce.BaseOffset", "2", "1", differential.Unlisted},
		{"produce flaw=crc", code, "CORRUPT_MESSAGE", "INVALID_RECORD", differential.Unlisted},
		{"produce flaw=crc acks=2", code, "CORRUPT_MESSAGE", "INVALID_REQUIRED_ACKS", differential.Tolerated},
		{"produce flaw=crc acks=2", code, "CORRUPT_MESSAGE", "NONE", differential.Unlisted},
		{"produce flaw=base-offset", code, "INVALID_RECORD", "NONE", differential.Diverged},
		{"metadata", "Metadata.LeaderEpoch", "0", "1", differential.Tolerated},
		{"offsets", "OffsetFetch.LeaderEpoch", "0", "1", differential.Unlisted},
		{"fetch", "Guarantee[1]", "is missing", "is missing", differential.Unlisted},
	} {
		kafka := newSession(t.Context(), "", "", 0)
		kafka.topics["a"] = &topic{partitions: []*partition{newPartition()}}
		d, stopped := compare(strings.Fields(c.step), kafka, answer{c.field: c.kafka}, answer{c.field: c.trunkline})
		require.Equal(t, c.want == differential.Unlisted, d != nil, c)
		require.Equal(t, c.want == differential.Diverged, stopped != nil, c)
	}
}
