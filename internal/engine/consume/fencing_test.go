package consume_test

import (
	"context"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/trunkline/trunkline/internal/engine/consume"
	"github.com/trunkline/trunkline/internal/engine/framesink"
	"github.com/trunkline/trunkline/protocol"
	"github.com/trunkline/trunkline/protocol/wire"
)

// TestOneProcessForEachName: who joins last under a name has it, and the one before is told for good. It does not take the name back when it comes
// again, which a consumer does whose connection was lost.
func TestOneProcessForEachName(t *testing.T) {
	m := consume.New(consume.Config{Partitions: func(protocol.TopicID) int { return 0 }})
	defer m.Close()
	member := func(instance uint64, again bool) (*consume.Consumer, error) {
		c, err := m.Join(&wire.Join{Topic: tp.Topic, Subscription: "sub", Consumer: "a", Instance: instance, Again: again})
		if err == nil {
			t.Cleanup(c.Close)
		}
		return c, err
	}
	ended := func(c *consume.Consumer, want error) {
		t.Helper()
		require.NoError(t, c.Wait(context.Background()))
		require.ErrorIs(t, c.Fill(new(framesink.Sink)), want)
	}
	first, err := member(1, false)
	require.NoError(t, err)
	renewed, err := member(1, true)
	require.NoError(t, err)
	ended(first, protocol.ErrStaleActivation)
	second, err := member(2, false)
	require.NoError(t, err)
	ended(renewed, protocol.ErrConsumerFenced)
	_, err = member(1, true)
	require.ErrorIs(t, err, protocol.ErrConsumerFenced)
	older, err := member(0, false) // a client of a release that tells no instance
	require.NoError(t, err)
	ended(second, protocol.ErrStaleActivation)
	_, err = member(2, true)
	require.NoError(t, err)
	ended(older, protocol.ErrStaleActivation)
}

// TestTwoOfANameThatStartTogether reach two brokers in different orders, and the same one wins on both. Later whoever comes is the newer one, whatever
// its clock shows.
func TestTwoOfANameThatStartTogether(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		join := func(m *consume.Manager, instance uint64) error {
			c, err := m.Join(&wire.Join{Topic: tp.Topic, Subscription: "sub", Consumer: "a", Instance: instance})
			if err == nil {
				t.Cleanup(c.Close)
			}
			return err
		}
		for _, order := range [][]uint64{{1, 2}, {2, 1}} {
			m := consume.New(consume.Config{Partitions: func(protocol.TopicID) int { return 0 }})
			t.Cleanup(m.Close)
			for _, instance := range order {
				if err := join(m, instance); instance == 1 && order[0] == 2 {
					require.ErrorIs(t, err, protocol.ErrConsumerFenced)
				} else {
					require.NoError(t, err)
				}
			}
			time.Sleep(6 * time.Second)
			require.NoError(t, join(m, 1))
		}
	})
}
