package client

import (
	"context"
	"time"

	"github.com/trunkline/trunkline/protocol"
	"github.com/trunkline/trunkline/protocol/wire"
)

// followLeaders calls join with the brokers that lead partitions of a topic, and which, now and whenever that may have changed. It calls look every
// stallCheck. It returns nil when ctx ends, and an error when the topic is deleted.
func (c *Client) followLeaders(
	ctx context.Context, topic string, id protocol.TopicID, look func(), join func(led map[protocol.BrokerID][]protocol.Partition),
) error {
	ticker := time.NewTicker(stallCheck)
	defer ticker.Stop()
	for {
		image, changed := c.cluster.Image()
		moved := c.leaderChanges.next()
		t, ok := image.TopicByID(id)
		if !ok {
			may := &wire.ExplainAccess{Role: protocol.RoleConsume, Topic: topic}
			err := c.cluster.ExplainMissing(ctx, protocol.TopicPartition{Topic: id}, may)
			switch {
			case ctx.Err() != nil:
				return nil
			case err != nil:
				return c.closedOr(err)
			}
			continue
		}
		led := make(map[protocol.BrokerID][]protocol.Partition)
		for p := range protocol.Partition(len(t.Partitions)) {
			l, _ := c.cluster.Leader(protocol.TopicPartition{Topic: id, Partition: p})
			led[l.Broker] = append(led[l.Broker], p)
		}
		free := func() {}
		if len(led[0]) > 0 { // they have no leader
			free = c.cluster.WatchLeaders()
		}
		delete(led, 0)
		join(led)
		select {
		case <-changed:
		case <-moved:
		case <-ticker.C:
			look()
		case <-ctx.Done():
		}
		free()
		if ctx.Err() != nil {
			return nil
		}
	}
}
