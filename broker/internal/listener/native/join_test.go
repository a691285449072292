package native

import (
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/trunkline/trunkline/internal/engine/consume"
	"github.com/trunkline/trunkline/protocol"
	"github.com/trunkline/trunkline/protocol/wire"
)

// TestJoin: a member is told which partitions to open, and a stream that it need not have ends in good order.
func TestJoin(t *testing.T) {
	simulate(t, func(t *testing.T) {
		w := newWorld(t, nil)
		c, _ := w.connect()
		join := func(consumer string, broker protocol.BrokerID) *lane {
			l := w.lane(c)
			l.send(protocol.KindJoin, &wire.Join{Topic: tp0.Topic, Subscription: "sub", Consumer: consumer, Broker: broker, Positions: true})
			return l
		}
		var accepted, share wire.Share
		l := join("a", 1)
		l.want(protocol.KindShare, &accepted)
		require.Empty(t, accepted.Partitions)
		named := map[protocol.Partition]bool{}
		for len(named) < len(w.Partitions) {
			require.NoError(t, share.Decode(l.skipTo(protocol.KindShare)))
			for _, p := range share.Partitions {
				named[p] = true
			}
		}
		open := &wire.ConsumeOpen{Topic: tp0.Topic, Subscription: "sub", Consumer: "a", CreditBytes: 1 << 20, Joined: true}
		in, _ := w.openConsume(c, open)
		in.wantActivate()
		for len(share.Positioned) == 0 {
			require.NoError(t, share.Decode(l.skipTo(protocol.KindShare)))
		}
		require.Equal(t, []protocol.Partition{0}, share.Positioned)

		join("b", 1).want(protocol.KindShare, &accepted)
		open.Consumer = "b"
		in, _ = w.openConsume(c, open)
		if consume.Assign(tp0.Topic, "sub", len(w.Partitions), []string{"a", "b"})[0] == 0 {
			in.wantEnd()
		} else {
			in.wantActivate()
		}
		join("a", 2).wantError(protocol.CodeUnavailable)
	})
}

// TestMembersOfADeletedTopic are told, also those without a partition, who have no other stream that ends.
func TestMembersOfADeletedTopic(t *testing.T) {
	simulate(t, func(t *testing.T) {
		w := newWorld(t, nil)
		w.Meta.Add(wire.TopicInfo{ID: 60, Name: "short", Partitions: make([]wire.PartitionInfo, 1)})
		c, _ := w.connect()
		l := w.lane(c)
		l.send(protocol.KindJoin, &wire.Join{Topic: 60, Subscription: "sub", Consumer: "a", Broker: 1})
		l.want(protocol.KindShare, &wire.Share{})
		w.alter("short", nil)
		l.wantError(protocol.CodeTopicNotFound)
	})
}
