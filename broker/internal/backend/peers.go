package backend

import (
	"context"
	"errors"

	"github.com/trunkline/trunkline/broker/internal/peer/leaderclient"
	"github.com/trunkline/trunkline/internal/engine/queue"
	"github.com/trunkline/trunkline/protocol"
	"github.com/trunkline/trunkline/protocol/wire"
)

// Peers takes this broker's own records and requests to any broker. It is a [leaderclient.Client], which documents the
// methods, except in tests that simulate the other brokers.
type Peers interface {
	queue.Publisher
	Append(ctx context.Context, to protocol.TopicPartition, batch []byte) error
	Request(
		ctx context.Context, to protocol.TopicPartition, req *wire.Request,
		local func(context.Context) (*wire.Response, error),
	) (*wire.Response, error)
	AskBroker(context.Context, protocol.BrokerID, *wire.Request) (*wire.Response, error)
	Work(context.Context, *wire.WorkOpen) (leaderclient.WorkStream, error)
}

// askLeader sends a request to the leader of a partition. The request is this broker's own, or one that it has
// authorised.
func (b *Backend) askLeader(ctx context.Context, to protocol.TopicPartition, req *wire.Request) (
	*wire.Response, error) {
	local := func(ctx context.Context) (*wire.Response, error) { return b.askBroker(ctx, b.cfg.Self, req) }
	resp, err := b.cfg.Peers.Request(ctx, to, req, local)
	if err != nil && (ctx.Err() != nil || !errors.As(err, new(*protocol.Error))) { // the cause of ctx may have any code
		return nil, protocol.Errorf(protocol.CodeTimeout, "%v", err)
	}
	return resp, err
}

// askBroker sends such a request to one broker, without retrying. If that is this broker, the request is neither
// checked nor audited, and its row must have a serve handler.
func (b *Backend) askBroker(ctx context.Context, to protocol.BrokerID, req *wire.Request) (*wire.Response, error) {
	if to != b.cfg.Self {
		return b.cfg.Peers.AskBroker(ctx, to, req)
	}
	message := messageOf(req)
	kind := kindOf(message)
	return kind.respond(kind.serveUnchecked(ctx, b, message))
}
