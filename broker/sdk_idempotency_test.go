package broker

import (
	"context"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/trunkline/trunkline/client"
)

func TestIdempotentPublishGetsTheAppendTime(t *testing.T) {
	simulate(t, func(t *testing.T) {
		p := newCluster(t, 1)
		defer p.closeAll()
		ctx, cancel := context.WithTimeout(t.Context(), soon)
		defer cancel()
		c := p.sdk(ctx)
		defer c.Close(ctx)
		_, err := c.Admin().CreateTopic(ctx, "t", client.TopicSpec{Partitions: 1, TopicConfig: client.TopicConfig{LogAppendTime: true}})
		require.NoError(t, err)
		for range 2 {
			result := c.PublishOnce(ctx, "t", "key", client.Record{Timestamp: time.UnixMilli(1)})[0]
			require.NoError(t, result.Err)
			require.Zero(t, result.Offset)
		}
		r, err := c.Reader(ctx, "t", client.StartAt(client.Earliest()))
		require.NoError(t, err)
		m, err := r.Receive(ctx)
		require.NoError(t, err)
		require.WithinDuration(t, time.Now(), m.Timestamp, soon)
	})
}
