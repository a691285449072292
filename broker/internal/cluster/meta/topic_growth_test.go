package meta

import (
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/trunkline/trunkline/protocol"
	"github.com/trunkline/trunkline/protocol/wire"
)

func TestGrowthIsAnnouncedFromItsLevelOn(t *testing.T) {
	for level, from := range map[protocol.Level]uint32{LevelSafeguards: 0, LevelRelease05: 1} {
		s := avoiding(t, level)
		before := len(createWith(t, s, "t", wire.TopicConfig{}).Partitions)
		for _, added := range []int{1, 2} {
			topic, err := s.AlterTopic(t.Context(), wire.AlterTopic{Name: "t", Partitions: new(uint32(before + added))})
			require.NoError(t, err)
			require.Equal(t, from*uint32(before), topic.Growth.From, "a second growth keeps the first one's partitions")
		}
		requireSurvivesSnapshot(t, s.Image())
	}
}

func TestGrowthEndsAfterTwoWindows(t *testing.T) {
	end := 2 * protocol.IdempotencyWindow.Milliseconds()
	g := wire.Growth{}.Extend(2, 0)
	require.True(t, g.Lasts(end-1))
	require.False(t, g.Lasts(end))
	require.Equal(t, wire.Growth{From: 5, UntilMillis: uint64(2 * end)}, g.Extend(5, end))
}
