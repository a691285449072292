package client_test

import (
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/trunkline/trunkline/client"
	"github.com/trunkline/trunkline/client/internal/fakebroker"
)

func TestTopicAndReaderDefaults(t *testing.T) {
	simulate(t, func(t *testing.T) {
		ctx, c := within(t), connect(t, start(t, fakebroker.Config{Nodes: 1}))
		topic, err := c.Admin().CreateTopic(ctx, "t", client.TopicSpec{})
		require.NoError(t, err)
		require.Equal(t, min(3, len(c.Brokers())), topic.Replicas)
		_, err = c.Reader(ctx, "t", client.ReadPartitions())
		require.ErrorContains(t, err, "no partitions")
	})
}
