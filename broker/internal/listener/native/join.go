package native

import (
	"context"
	"errors"

	"github.com/trunkline/trunkline/broker/internal/relay"
	"github.com/trunkline/trunkline/protocol"
	"github.com/trunkline/trunkline/protocol/frame"
	"github.com/trunkline/trunkline/protocol/wire"
)

// join serves a membership stream: the consumer is told which partitions to open.
func (c *conn) join(st *stream, body []byte) error {
	var m wire.Join
	if err := m.Decode(body); err != nil {
		return err
	}
	done, err := c.begin(protocol.RoleConsume, m.Topic, m.Subscription)
	if err != nil {
		return err
	}
	defer done()
	tp := protocol.TopicPartition{Topic: m.Topic}
	if m.Broker != c.srv.cfg.Self {
		return c.openAt(m.Broker, st, protocol.KindJoin, body)
	}
	if _, known := c.srv.cfg.Meta.Topic(m.Topic); !known {
		_, err := c.srv.cfg.Find(tp)
		return err
	}
	member, err := c.srv.feed.Join(&m)
	if err != nil {
		return err
	}
	defer member.Close()
	c.runStream(st, tp, consumerRecipient{member}, func() error { return c.readConsumer(st, member) })
	return nil
}

// openAt relays a stream to the broker that it is for.
func (c *conn) openAt(to protocol.BrokerID, st *stream, kind protocol.Kind, body []byte) error {
	ctx, cancel := c.openContext(st, leaderWait)
	defer cancel()
	up, first, err := c.reach(ctx, to, kind, body)
	if err != nil {
		return err
	}
	return c.pipe(st, up, first, forAll)
}

// reach begins a stream on another broker, and returns it with the frame that was answered.
func (c *conn) reach(ctx context.Context, to protocol.BrokerID, kind protocol.Kind, body []byte) (*relay.Stream, []byte, error) {
	self := c.srv.cfg.Self
	if c.away == nil {
		return nil, nil, protocol.Errorf(protocol.CodeUnavailable, "this is broker %d, not %d", self, to)
	}
	up, first, err := c.away.Open(ctx, to, frame.Append(nil, kind, body))
	var pe *protocol.Error
	switch {
	case errors.As(err, &pe):
		return nil, nil, pe
	case err != nil:
		return nil, nil, protocol.Errorf(protocol.CodeUnavailable, "broker %d does not reach broker %d: %v", self, to, err)
	}
	return up, first, nil
}

// followLeaders tells the feeds of partitions that this broker begins to lead.
func (s *Server) followLeaders(ctx context.Context) {
	changes := s.cfg.Leaders.Follow()
	for {
		select {
		case <-changes.Ready():
		case <-ctx.Done():
			return
		}
		for _, l := range changes.Take() {
			if l.Leader == s.cfg.Self {
				tp := protocol.TopicPartition{Topic: l.Topic, Partition: l.Partition}
				s.feed.BecameLeader(tp)
				s.queues.BecameLeader(tp)
				s.registry.Check(tp.Topic)
			}
		}
	}
}
