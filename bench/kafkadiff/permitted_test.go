package kafkadiff

import (
	"os"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/trunkline/trunkline/internal/xslices"
)

func TestTheManualListsThePermittedDifferences(t *testing.T) {
	require.LessOrEqual(t, len(Permitted), 15, "fix a difference instead of permitting it")
	page, err := os.ReadFile("../../docs/kafka.md")
	require.NoError(t, err)
	_, section, _ := strings.Cut(string(page), "\n## Differences from Kafka\n")
	section, _, _ = strings.Cut(section, "\n## ")
	items := xslices.Map(strings.Split(section, "\n- ")[1:], func(item string) string { return strings.Join(strings.Fields(item), " ") })
	require.Equal(t, xslices.Map(Permitted, func(p Permission) string { return "**" + p.Name + ".** " + p.Text }), items)
}

func TestOnlyListedDifferencesArePermitted(t *testing.T) {
	const code = "Produce.ErrorCode"
	for _, c := range []struct {
		step, field, kafka, trunkline string
		want                          verdict
	}{
		{"produce", "Produce.BaseOffset", "2", "1", unlisted},
		{"produce flaw=crc", code, "CORRUPT_MESSAGE", "INVALID_RECORD", unlisted},
		{"produce flaw=crc acks=2", code, "CORRUPT_MESSAGE", "INVALID_REQUIRED_ACKS", tolerated},
		{"produce flaw=crc acks=2", code, "CORRUPT_MESSAGE", "NONE", unlisted},
		{"produce flaw=base-offset", code, "INVALID_RECORD", "NONE", diverged},
		{"metadata", "Metadata.LeaderEpoch", "0", "1", tolerated},
		{"offsets", "OffsetFetch.LeaderEpoch", "0", "1", unlisted},
		{"fetch", "Guarantee[1]", "is missing", "is missing", unlisted},
	} {
		kafka := newSession(t.Context(), "", "", 0)
		kafka.topics["a"] = &topic{partitions: []*partition{newPartition()}}
		d, stopped := compare(strings.Fields(c.step), kafka, answer{c.field: c.kafka}, answer{c.field: c.trunkline})
		require.Equal(t, c.want == unlisted, d != nil, c)
		require.Equal(t, c.want == diverged, stopped != nil, c)
	}
}
