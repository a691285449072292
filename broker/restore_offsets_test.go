package broker

import (
	"context"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/trunkline/trunkline/client"
	"github.com/trunkline/trunkline/protocol"
)

// publishTo creates a topic unless it exists, and returns the offset of a new record in it.
func (p *testCluster) publishTo(topic string) (offset protocol.Offset) {
	p.asOperator(func(ctx context.Context, c *client.Client) {
		if _, exists := p.any().meta.Image().TopicNamed(topic); !exists {
			_, err := c.Admin().CreateTopic(ctx, topic, client.TopicSpec{Partitions: 1, Replicas: 1})
			require.NoError(p.t, err)
		}
		r, err := c.Publish(ctx, topic, client.Record{Value: []byte("new")})
		require.NoError(p.t, err)
		offset = r.Offset
	})
	return offset
}

func TestEachCopyContinuesAboveTheEarlierCopies(t *testing.T) {
	simulate(t, func(t *testing.T) {
		d := newDrill(t, 1, unchangedConfig)
		d.original.addCalls("old")
		early := archivedMoment()
		d.original.publishTo("later")
		archivedMoment()

		highest := map[string]protocol.Offset{}
		for i, at := range []string{early, "", early, ""} {
			if i < 2 { // The archive advances between two copies.
				d.original.addCalls("more")
				archivedMoment()
			} else {
				d.original.closeAll()
			}
			p := d.target()
			cfg := d.alone(p)
			cfg.Restore.At = at
			p.openTogether(cfg)
			for _, topic := range []string{"calls", "later", "never-archived"} {
				require.Greater(t, p.publishTo(topic), highest[topic]+1, "copy %d of %s", i, topic)
				highest[topic] = p.publishTo(topic)
			}
			p.closeAll()
			time.Sleep(time.Second)
		}
	})
}
