package meta

import (
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/trunkline/trunkline/internal/engine/topicrules"
	"github.com/trunkline/trunkline/protocol"
	"github.com/trunkline/trunkline/protocol/wire"
)

func TestOnlyTheBrokersDeadLetterTopicsAreDeletedWithTheirSource(t *testing.T) {
	s, config := avoiding(t, LevelRelease05), topicrules.DefaultDeadLetterConfig()
	create := func(name string, c wire.TopicConfig) error {
		return s.CreateManagedTopic(t.Context(), wire.CreateTopic{Name: name, Partitions: 1, Replicas: 1, Config: c})
	}
	sources := []string{"jobs", "own", "mqtt"}
	for _, name := range sources {
		createWith(t, s, name, wire.TopicConfig{})
	}
	createWith(t, s, "own.dead", config)
	require.NoError(t, create("mqtt.dead", wire.TopicConfig{}))
	require.NoError(t, create("jobs.dead", config))
	require.NoError(t, create("jobs.dead.dead", config))
	requireSurvivesSnapshot(t, s.Image())

	for _, name := range sources {
		_, err := s.DeleteTopic(t.Context(), wire.DeleteTopic{Name: name})
		require.NoError(t, err)
	}
	var left []string
	for _, topic := range s.Image().Topics() {
		left = append(left, topic.Name)
	}
	require.ElementsMatch(t, []string{"own.dead", "mqtt.dead"}, left)
	require.ErrorIs(t, create("jobs.dead", config), protocol.ErrTopicNotFound, "a late creation would leave an orphan")
}
