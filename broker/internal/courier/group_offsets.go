package courier

import (
	"context"
	"fmt"

	"github.com/trunkline/trunkline/broker/internal/backend"
	"github.com/trunkline/trunkline/protocol"
	"github.com/trunkline/trunkline/protocol/wire"
)

// GroupOffsets visits the committed offsets of the consumer groups in one partition of the groups topic, page by page.
// It retries until ctx ends.
func (c *Courier) GroupOffsets(ctx context.Context, from protocol.TopicPartition, visit func([]wire.GroupOffset)) error {
	r := &wire.ListGroupOffsets{Partition: &from.Partition}
	for {
		var page *wire.GroupOffsets
		err := c.callLeader(ctx, &leaderCall{
			to: from,
			local: func(context.Context, backend.Partition) (err error) {
				page, err = c.cfg.GroupOffsets(r, nil)
				return err
			},
			remote: func(ctx context.Context, leader protocol.BrokerID) error {
				var resp wire.Response
				up, err := c.streams.begin(ctx, leader, protocol.KindRequest, &wire.Request{ListGroupOffsets: r}, protocol.KindResponse, &resp)
				if err != nil {
					return err
				}
				up.Release()
				if resp.Error != nil {
					return resp.Error.Err()
				}
				if page = resp.ListGroupOffsets; page == nil {
					return fmt.Errorf("broker %d answered another request", leader)
				}
				return nil
			},
		})
		if err != nil {
			return err
		}
		visit(page.Offsets)
		if r.After = page.Next; len(r.After) == 0 {
			return nil
		}
	}
}
