package leaderclient

import (
	"context"

	"github.com/trunkline/trunkline/broker/internal/peer/routing"
	"github.com/trunkline/trunkline/protocol"
	"github.com/trunkline/trunkline/protocol/wire"
)

// Request sends a request to the leader of a partition, or calls local if that is this broker. It retries until it has
// a response or a final refusal, so the request must be idempotent. If ctx ends first, the error is not a
// *protocol.Error.
func (c *Client) Request(ctx context.Context, to protocol.TopicPartition, req *wire.Request, local func(context.Context) (*wire.Response, error)) (
	resp *wire.Response, err error) {
	attempts := 0
	err = c.callLeader(ctx, &leaderCall{
		to: to, unlimited: true,
		local: func(ctx context.Context, _ routing.Partition) (err error) {
			attempts++
			resp, err = local(ctx)
			return err
		},
		remote: func(ctx context.Context, leader protocol.BrokerID) (err error) {
			attempts++
			resp, err = c.AskBroker(ctx, leader, req)
			return err
		},
	})
	if req.CommitTransaction != nil && attempts > 1 && permanentError(err) != nil { // an earlier attempt may still be on its way
		return nil, protocol.Errorf(protocol.CodeOutcomeUnknown, "the transaction was sent to its coordinator again, and then refused: %v", err)
	}
	return resp, err
}

// AskBroker sends a request to another broker, without retrying.
func (c *Client) AskBroker(ctx context.Context, to protocol.BrokerID, req *wire.Request) (*wire.Response, error) {
	resp := &wire.Response{}
	up, err := c.streams.begin(ctx, to, req.FrameKind(), req, protocol.KindResponse, resp)
	if err != nil {
		return nil, err
	}
	if up.Release(); resp.Error != nil {
		return nil, resp.Error.Err()
	}
	return resp, nil
}
