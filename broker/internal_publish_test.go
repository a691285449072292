package broker

import (
	"context"
	"fmt"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/trunkline/trunkline/protocol"
	"github.com/trunkline/trunkline/protocol/batch"
	"github.com/trunkline/trunkline/protocol/wire"
)

// TestLeaderClientAppendsOnce: a broker appends through others, while the leader between its opening and its batches dies.
func TestLeaderClientAppendsOnce(t *testing.T) {
	skipIfShort(t)
	simulate(t, func(t *testing.T) {
		p := newCluster(t, 3)
		defer p.closeAll()
		p.topic("letters", 1, 3)
		ctx, cancel := context.WithTimeout(t.Context(), soon)
		defer cancel()
		tp, err := p.brokers[1].leaderClient.Find("letters", 7)
		require.NoError(t, err)
		var leader protocol.BrokerID
		p.await("somebody leads", func() bool {
			leader, _ = p.brokers[1].meta.Leaders().Leader(tp)
			return leader != 0
		})
		last := p.brokers[(leader+1)%3+1]
		from, canLead := p.brokers[leader%3+1].leaderClient, last.leaderClient
		id := protocol.InternalProducer("queue/1/0/billing")
		_, err = from.Open(ctx, tp, id, 1)
		require.NoError(t, err)
		require.NoError(t, from.Append(ctx, tp, letter(t, id, 1, 0)))
		p.close(leader)
		for range 2 { // a repeat counts once
			require.NoError(t, from.Append(ctx, tp, letter(t, id, 1, 0)))
			require.NoError(t, from.Append(ctx, tp, letter(t, id, 1, 1)))
		}

		next, err := canLead.Open(ctx, tp, id, 2)
		require.NoError(t, err)
		require.EqualValues(t, 2, next)
		require.ErrorIs(t, from.Append(ctx, tp, letter(t, id, 1, 2)), protocol.ErrProducerFenced)
		require.NoError(t, canLead.Append(ctx, tp, letter(t, id, 2, 2)))
		for _, b := range p.brokers {
			p.await("each replica has three records", func() bool {
				replica, ok := b.controller.Get(tp)
				require.True(t, ok)
				_, end := replica.FSM().Bounds()
				require.LessOrEqual(t, end, protocol.Offset(3))
				return end == 3
			})
		}

		// Only the broker that answers a deletion is sure to know of it by then.
		_, err = last.meta.DeleteTopic(ctx, wire.DeleteTopic{Name: "letters", ID: tp.Topic})
		require.NoError(t, err)
		require.ErrorIs(t, canLead.Append(ctx, tp, letter(t, id, 2, 3)), protocol.ErrTopicNotFound)
	})
}

// letter returns a batch of one record.
func letter(t *testing.T, id protocol.ProducerID, epoch protocol.ProducerEpoch, seq protocol.Sequence) []byte {
	t.Helper()
	b := batch.NewBuilder(batch.None)
	require.NoError(t, b.Add(batch.Record{Value: fmt.Append(nil, seq)}))
	out, err := b.Build(nil, id, epoch, seq)
	require.NoError(t, err)
	return out
}
