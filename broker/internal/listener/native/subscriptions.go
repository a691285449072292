package native

import (
	"cmp"
	"slices"

	"github.com/trunkline/trunkline/broker/internal/backend"
	"github.com/trunkline/trunkline/broker/internal/backlog"
	"github.com/trunkline/trunkline/internal/queue"
	"github.com/trunkline/trunkline/protocol"
	"github.com/trunkline/trunkline/protocol/wire"
)

// Consumers returns who is active on a partition of a subscription that is led here, "" if nobody is, and who is connected to it. Workers of a
// shared subscription are connected, and none is active.
func (s *Server) Consumers(tp protocol.TopicPartition, subscription string) (active string, connected []string) {
	if active, connected = s.feed.Consumers(tp, subscription); len(connected) > 0 {
		return active, connected
	}
	return "", s.queues.Workers(tp.Topic, subscription)
}

// Outlook says whether a shared subscription gets on with a partition that is led here.
func (s *Server) Outlook(tp protocol.TopicPartition, subscription string) (queue.Status, bool) {
	return s.queues.Status(tp, subscription)
}

// reserve keeps consumers of a subscription away from a partition until release is called. It is refused while there are some, or workers.
func (s *Server) reserve(tp protocol.TopicPartition, subscription string) (release func(), err error) {
	if names := s.queues.Workers(tp.Topic, subscription); len(names) > 0 {
		return nil, protocol.Errorf(protocol.CodeInUse, "subscription %s has %d workers, stop them first: %s and perhaps others", subscription,
			len(names), names[0])
	}
	admit, err := s.feed.Reserve(tp, subscription)
	if err != nil {
		return nil, err
	}
	return func() {
		admit()
		s.queues.Reload(tp, subscription)
	}, nil
}

// subscriptions tells the cursors of the partitions led here and, if they are asked for, of those followed here. A replica that is starting
// has older ones.
func (c *conn) subscriptions(r *wire.SubscriptionsRequest) (*wire.Subscriptions, error) {
	out := &wire.Subscriptions{Broker: c.srv.cfg.Self, Followed: r.Followed}
	err := c.hosted(r.Topic, func(tp protocol.TopicPartition, p backend.Partition) {
		if _, _, leads := p.Leading(); !leads && (!r.Followed || p.Ready() != nil) {
			return
		}
		start, next := p.Bounds()
		dates := backlog.Dates{Log: p}
		for name, cur := range p.Cursors() {
			s := wire.SubscriptionState{
				Partition: tp.Partition, Subscription: name, Cursor: cur.Offset, Activation: cur.Activation,
			}
			s.Active, s.Consumers = c.srv.Consumers(tp, name)
			if from := max(cur.Offset, start); from < next {
				s.OldestMillis = c.srv.since(dates.Of(from))
			}
			if t, shared := p.QueueStats(name); shared {
				s.Queue = &wire.QueueState{
					Waiting: t.Waiting, Held: t.Held, Delayed: t.Delayed, Letters: t.Letters, Final: t.Final,
					ParkedKeys: uint32(t.ParkedKeys), MostAttempts: t.MostAttempts,
				}
				s.DeadLetterTo = c.srv.queues.DeadLetterTo(tp, name)
				if policy := new(wire.Policy); cur.Policy != "" && policy.Decode([]byte(cur.Policy)) == nil {
					if !c.who.Load().Rights.Observes() {
						policy.Author = "" // the topic may be visible to other tenants
					}
					s.Policy = policy
				}
			}
			out.Subscriptions = append(out.Subscriptions, s)
		}
	})
	slices.SortFunc(out.Subscriptions, func(a, b wire.SubscriptionState) int {
		return cmp.Or(cmp.Compare(a.Subscription, b.Subscription), cmp.Compare(a.Partition, b.Partition))
	})
	return out, err
}

// since returns how long ago a time was, in Unix ms: at least 1, but 0 for 0, which is no time.
func (s *Server) since(ms int64) uint64 {
	if ms == 0 {
		return 0
	}
	return uint64(max(1, s.cfg.Now().UnixMilli()-ms))
}
