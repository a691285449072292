package backend

import (
	"context"

	"github.com/trunkline/trunkline/broker/internal/peer/leaderclient"
	"github.com/trunkline/trunkline/internal/engine/queue"
	"github.com/trunkline/trunkline/protocol"
	"github.com/trunkline/trunkline/protocol/wire"
)

// Peers takes this broker's own records and requests to any broker. It is a [leaderclient.Client], which documents the
// methods, except in tests that simulate the other brokers.
type Peers interface {
	queue.Publisher
	Request(
		ctx context.Context, to protocol.TopicPartition, req *wire.Request,
		local func(context.Context) (*wire.Response, error),
	) (*wire.Response, error)
	AskBroker(context.Context, protocol.BrokerID, *wire.Request) (*wire.Response, error)
	Work(context.Context, *wire.WorkOpen) (leaderclient.WorkStream, error)
}
