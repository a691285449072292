package backendtest

import (
	"context"
	"slices"

	"github.com/trunkline/trunkline/broker/internal/backend"
	"github.com/trunkline/trunkline/broker/internal/peer/leaderclient"
	"github.com/trunkline/trunkline/protocol"
	"github.com/trunkline/trunkline/protocol/wire"
)

// localPeers is the [backend.Peers] of a broker that reaches no other, and serves all its own requests.
type localPeers struct{ c *Cluster }

func (localPeers) Request(
	ctx context.Context, _ protocol.TopicPartition, _ *wire.Request,
	local func(context.Context) (*wire.Response, error),
) (*wire.Response, error) {
	return local(ctx)
}

func (localPeers) AskBroker(context.Context, protocol.BrokerID, *wire.Request) (*wire.Response, error) {
	return nil, protocol.ErrUnavailable
}

func (localPeers) Work(context.Context, *wire.WorkOpen) (leaderclient.WorkStream, error) {
	return nil, protocol.ErrUnavailable
}

// Find returns the first partition of a topic.
func (l localPeers) Find(topic string, _ uint64) (protocol.TopicPartition, error) {
	if t := l.c.Meta.Metadata().Topic(topic); t != nil {
		return protocol.TopicPartition{Topic: t.ID}, nil
	}
	return protocol.TopicPartition{}, protocol.ErrTopicNotFound
}

func (l localPeers) Open(ctx context.Context, to protocol.TopicPartition, id protocol.ProducerID, epoch protocol.ProducerEpoch) (protocol.Sequence, error) {
	p, ok := l.c.Partition(to)
	if !ok {
		return 0, protocol.ErrTopicNotFound
	}
	next, _, err := p.OpenProducer(ctx, id, epoch)
	return next, err
}

func (l localPeers) Append(ctx context.Context, to protocol.TopicPartition, b []byte) error {
	_, err := l.Publish(ctx, to, b)
	return err
}

func (l localPeers) Publish(ctx context.Context, to protocol.TopicPartition, b []byte) (protocol.Offset, error) {
	p, ok := l.c.Partition(to)
	if !ok {
		return 0, protocol.ErrTopicNotFound
	}
	acks := make(chan backend.Ack, 1)
	if err := p.Append(ctx, slices.Clone(b), func(a backend.Ack) { acks <- a }); err != nil {
		return 0, err
	}
	select {
	case ack := <-acks:
		if ack.Err != nil {
			return 0, ack.Err
		}
		return ack.Offset, nil
	case <-ctx.Done():
		return 0, ctx.Err()
	}
}
