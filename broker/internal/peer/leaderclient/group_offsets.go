package leaderclient

import (
	"context"
	"errors"

	"github.com/trunkline/trunkline/protocol"
	"github.com/trunkline/trunkline/protocol/wire"
)

// GroupOffsets visits the committed offsets of the consumer groups in one partition of the groups topic, page by page.
// It retries until ctx ends.
func (c *Courier) GroupOffsets(ctx context.Context, from protocol.TopicPartition, visit func([]wire.GroupOffset)) error {
	r := &wire.ListGroupOffsets{Partition: &from.Partition}
	for {
		resp, err := c.Request(ctx, from, &wire.Request{ListGroupOffsets: r}, func(context.Context) (*wire.Response, error) {
			page, err := c.cfg.GroupOffsets(r, nil)
			return &wire.Response{ListGroupOffsets: page}, err
		})
		if err != nil {
			return err
		}
		page := resp.ListGroupOffsets
		if page == nil {
			return errors.New("courier: the coordinator has answered another request")
		}
		visit(page.Offsets)
		if r.After = page.Next; len(r.After) == 0 {
			return nil
		}
	}
}
