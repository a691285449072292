package client_test

import (
	"math"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/trunkline/trunkline/client"
	"github.com/trunkline/trunkline/client/internal/fakebroker"
	"github.com/trunkline/trunkline/protocol"
)

// used returns a topic of 3 partitions with 10 records each, of which a subscription has acknowledged 6 each.
func used(t *testing.T) (*client.Client, func(protocol.Partition), func() []protocol.Offset) {
	fc, c, _ := filled(t, 3, 10)
	s, err := c.Subscribe(within(t), "t", "s")
	require.NoError(t, err)
	for _, m := range receive(t, s, 30) {
		if m.Offset < 6 {
			require.NoError(t, s.Ack(m))
		}
	}
	_, err = c.Admin().SeekSubscription(within(t), "t", "s", client.Seek{To: client.Latest()})
	require.ErrorIs(t, err, client.ErrInUse)
	require.ErrorContains(t, err, s.Consumer())
	_, err = c.Admin().DeleteSubscription(within(t), "t", "s")
	require.ErrorIs(t, err, client.ErrInUse)
	require.NoError(t, s.Close(within(t)))
	at := func() (all []protocol.Offset) {
		subs, err := c.Admin().Subscriptions(within(t), "t")
		require.NoError(t, err)
		for _, s := range subs {
			all = append(all, s.Cursor)
		}
		return all
	}
	require.Equal(t, []protocol.Offset{6, 6, 6}, at())
	move := func(p protocol.Partition) { fc.Move("t", p, fc.Leader("t", p)%3+1, false) }
	return c, move, at
}

func TestSeekSubscription(t *testing.T) {
	simulate(t, func(t *testing.T) {
		c, move, at := used(t)
		for _, tc := range []struct {
			name string
			seek client.Seek
			want []protocol.Offset
		}{
			{"preview", client.Seek{To: client.Earliest(), DryRun: true}, []protocol.Offset{6, 6, 6}},
			{"earliest", client.Seek{}, []protocol.Offset{0, 0, 0}},
			{"latest, one", client.Seek{To: client.Latest(), Partitions: []protocol.Partition{1}}, []protocol.Offset{0, 10, 0}},
			{"forward", client.Seek{Shift: 3}, []protocol.Offset{3, 10, 3}},
			{"back", client.Seek{Shift: -5}, []protocol.Offset{0, 5, 0}},
			{"far", client.Seek{Shift: math.MaxInt64}, []protocol.Offset{10, 10, 10}},
			{"far back", client.Seek{Shift: math.MinInt64}, []protocol.Offset{0, 0, 0}},
			{"offsets", client.Seek{To: client.AtOffsets(map[protocol.Partition]protocol.Offset{0: 4, 2: 99})}, []protocol.Offset{4, 0, 10}},
			{"time", client.Seek{To: client.AtTime(time.Now().Add(time.Hour))}, []protocol.Offset{10, 10, 10}},
		} {
			before := at()
			move(2) // whom the client believes to lead does not
			moves, err := c.Admin().SeekSubscription(within(t), "t", "s", tc.seek)
			require.NoError(t, err, tc.name)
			require.Equal(t, tc.want, at(), tc.name)
			for _, m := range moves {
				require.True(t, m.Existed)
				require.Equal(t, before[m.Partition], m.From, tc.name)
				if !tc.seek.DryRun {
					require.Equal(t, tc.want[m.Partition], m.To, tc.name)
				}
			}
		}
		_, err := c.Admin().SeekSubscription(within(t), "t", "typo", client.Seek{})
		require.ErrorIs(t, err, client.ErrNotFound)
		_, err = c.Admin().SeekSubscription(within(t), "typo", "s", client.Seek{})
		require.ErrorIs(t, err, client.ErrTopicNotFound)
		_, err = c.Admin().SeekSubscription(within(t), "t", "s", client.Seek{Partitions: []protocol.Partition{3}})
		require.ErrorIs(t, err, client.ErrPartitionUnknown)

		_, err = c.Admin().SeekSubscription(within(t), "t", "s", client.Seek{Shift: -1})
		require.NoError(t, err)
		s, err := c.Subscribe(within(t), "t", "s")
		require.NoError(t, err)
		for _, m := range receive(t, s, 3) {
			require.EqualValues(t, 9, m.Offset)
		}
	})
}

func TestDeleteSubscription(t *testing.T) {
	simulate(t, func(t *testing.T) {
		c, move, at := used(t)
		move(1)
		moves, err := c.Admin().DeleteSubscription(within(t), "t", "s")
		require.NoError(t, err)
		require.Len(t, moves, 3)
		require.Equal(t, client.CursorMove{Partition: 1, Existed: true, From: 6}, moves[1])
		require.Empty(t, at())
		_, err = c.Admin().DeleteSubscription(within(t), "t", "s")
		require.ErrorIs(t, err, client.ErrNotFound)
		s, err := c.Subscribe(within(t), "t", "s")
		require.NoError(t, err)
		receive(t, s, 30) // it is new
	})
}

func TestSeekWaitsForTwoNewLeadersInARow(t *testing.T) {
	simulate(t, func(t *testing.T) {
		settled := time.Now().Add(6 * time.Second)
		fc := start(t, fakebroker.Config{AlterCursor: func() error {
			if time.Now().Before(settled) {
				return protocol.Errorf(protocol.CodeUnavailable, "the new leader is waiting for consumers")
			}
			return nil
		}})
		fc.CreateTopic("t", 1)
		_, err := connect(t, fc).Admin().SeekSubscription(within(t), "t", "missing", client.Seek{})
		require.ErrorIs(t, err, client.ErrNotFound, "the last leader has answered")
		require.False(t, time.Now().Before(settled))
	})
}
