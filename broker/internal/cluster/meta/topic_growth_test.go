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

func TestAGrowthAndAnOrderExcludeEachOther(t *testing.T) {
	s := avoiding(t, LevelRelease05)
	topic := createWith(t, s, "t", wire.TopicConfig{})
	more := wire.AlterTopic{Name: "t", Partitions: new(uint32(len(topic.Partitions) + 1))}
	var seen []int
	require.NoError(t, s.ChangeSubscription(t.Context(), topic.ID, "work", func(sub *Subscription, _ bool) bool {
		if seen = append(seen, sub.Partitions); len(seen) == 1 {
			_, err := s.AlterTopic(t.Context(), more)
			require.NoError(t, err)
		}
		sub.Shared, sub.Policy = true, string((&wire.Policy{Ordered: true}).Append(nil))
		return true
	}))
	require.Equal(t, []int{len(topic.Partitions), len(topic.Partitions) + 1}, seen, "a change that has missed a growth is decided again")

	// These commands were checked before the queue became ordered.
	*more.Partitions++
	for _, c := range []*command{{growth: &announceGrowth{"t", 1}}, {alter: &alterTopic{request: 1, AlterTopic: more}}} {
		_, err := s.change(t.Context(), c)
		require.ErrorContains(t, err, "ordered queue")
	}
}
