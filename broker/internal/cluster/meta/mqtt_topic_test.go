package meta

import (
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/trunkline/trunkline/protocol/wire"
)

func TestTheDeletionOfMQTTsDefaultTopicOutlastsItsRules(t *testing.T) {
	s := brokers(t, 1)
	s.apply(&command{mapping: &setMQTTMapping{broker: 1, now: 1, topic: "mqtt"}})
	s.apply(create("mqtt", 1, 1, 1))
	before := s.image
	s.apply(&command{remove: &removeTopic{request: 2, DeleteTopic: wire.DeleteTopic{Name: "mqtt"}}})
	s.apply(&command{mapping: &setMQTTMapping{broker: 1, now: 2, topic: "mqtt", rules: []string{"a/{key}=a"}}})
	require.True(t, s.image.MQTTTopicDeleted("mqtt"))
	require.False(t, before.MQTTTopicDeleted("mqtt"))
}
