package backendtest

import (
	"context"
	"slices"

	"github.com/trunkline/trunkline/broker/internal/backend"
	"github.com/trunkline/trunkline/broker/internal/mqtt/sessionstore"
	"github.com/trunkline/trunkline/protocol"
	"github.com/trunkline/trunkline/protocol/batch"
)

// HostSessions adds the sessions topic, all of whose partitions this broker leads.
func (c *Cluster) HostSessions() {
	c.hostInternal(SessionsTopicID, protocol.SessionsTopic, sessionstore.Partitions)
}

// appender is a publisher.Appender for the partitions that this broker leads.
type appender struct{ c *Cluster }

func (a appender) Open(ctx context.Context, to protocol.TopicPartition, id protocol.ProducerID, epoch protocol.ProducerEpoch) (protocol.Sequence, error) {
	p, ok := a.c.Partition(to)
	if !ok {
		return 0, protocol.ErrTopicNotFound
	}
	next, _, err := p.OpenProducer(ctx, id, epoch)
	return next, err
}

func (a appender) Append(ctx context.Context, to protocol.TopicPartition, b []byte) error {
	p, ok := a.c.Partition(to)
	if !ok {
		return protocol.ErrTopicNotFound
	}
	acks := make(chan backend.Ack, 1)
	if err := p.Append(ctx, slices.Clone(b), func(a backend.Ack) { acks <- a }); err != nil {
		return err
	}
	select {
	case ack := <-acks:
		if ack.Err != nil {
			return ack.Err
		}
		return nil
	case <-ctx.Done():
		return ctx.Err()
	}
}

// idleConn is a connection that ignores its session.
type idleConn struct{}

func (idleConn) Wake()       {}
func (idleConn) Evict(error) {}

func openSessionWithWill(ctx context.Context, p *backend.Principal) error {
	will := &backend.Will{Topic: "t", Record: batch.Record{Key: []byte("will")}}
	s, err := p.OpenSession(ctx, backend.SessionOptions{ID: "device", Will: will}, idleConn{})
	if err == nil {
		s.Close(false, 0)
	}
	return err
}
