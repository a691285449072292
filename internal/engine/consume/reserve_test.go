package consume_test

import (
	"context"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/trunkline/trunkline/internal/engine/consume"
	"github.com/trunkline/trunkline/internal/engine/consume/consumetest"
	"github.com/trunkline/trunkline/internal/engine/state"
	"github.com/trunkline/trunkline/protocol"
)

var errInUse = &protocol.Error{Code: protocol.CodeInUse}

// TestReserve: a cursor is changed while nobody consumes, or not at all.
func TestReserve(t *testing.T) {
	bubble(t, 1, func(t *testing.T, m *consume.Manager, p *consumetest.Partition) {
		a := join(t, m, p, openSub("a"))
		time.Sleep(settle)
		_, err := m.Reserve(tp, "sub")
		require.ErrorIs(t, err, errInUse)
		require.ErrorContains(t, err, "stop them first: a")
		a.hangUp()
		synctest.Wait()

		release, err := m.Reserve(tp, "sub")
		require.NoError(t, err)
		_, err = m.Reserve(tp, "sub")
		require.ErrorIs(t, err, protocol.ErrUnavailable, "one at a time")
		_, _, err = m.Open(t.Context(), p, openSub("b"))
		require.ErrorIs(t, err, protocol.ErrUnavailable)
		release()
		b := join(t, m, p, openSub("b"))
		time.Sleep(settle)
		require.True(t, b.look().active)
	})
}

// TestReserveForMembers: who joined the broker counts on all of its partitions, and gets those that were reserved when it came.
func TestReserveForMembers(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		f := newFleet(t, 1, 4)
		release, err := f.managers[0].Reserve(tp, "sub")
		require.NoError(t, err)
		a := f.join("a", false)
		time.Sleep(time.Second)
		_, err = f.managers[0].Reserve(protocol.TopicPartition{Topic: tp.Topic, Partition: 2}, "sub")
		require.ErrorIs(t, err, errInUse)
		active, _ := f.managers[0].Consumers(tp, "sub")
		require.Empty(t, active)
		release()
		time.Sleep(time.Second)
		f.settled([]*member{a})
	})
}

// deleting is a partition on which the subscription is deleted just before a consumer's operation.
type deleting struct{ *consumetest.Partition }

func (p deleting) Do(ctx context.Context, o state.Op) (state.Result, error) {
	if o.String() == "cursor-open" {
		if _, err := p.Partition.Do(ctx, state.CursorDelete("sub")); err != nil {
			return state.Result{}, err
		}
	}
	return p.Partition.Do(ctx, o)
}

// TestOpeningWhatIsBeingDeleted: the consumer does not get everything from the first record on.
func TestOpeningWhatIsBeingDeleted(t *testing.T) {
	bubble(t, 1, func(t *testing.T, m *consume.Manager, p *consumetest.Partition) {
		p.Fill(10, 10, 100)
		_, err := p.Do(t.Context(), state.CursorOpen("sub", 90))
		require.NoError(t, err)
		require.EqualValues(t, 90, join(t, m, deleting{p}, openSub("a")).ok.From)
	})
}
