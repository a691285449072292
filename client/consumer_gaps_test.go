package client_test

import (
	"context"
	"fmt"
	"sync"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/trunkline/trunkline/client"
	"github.com/trunkline/trunkline/client/internal/fakebroker"
	"github.com/trunkline/trunkline/protocol"
)

// gapList collects what OnGap is told.
type gapList struct {
	mu   sync.Mutex
	list []client.Gap
}

func (g *gapList) add(x client.Gap) {
	g.mu.Lock()
	defer g.mu.Unlock()
	g.list = append(g.list, x)
}

func (g *gapList) all() []client.Gap {
	g.mu.Lock()
	defer g.mu.Unlock()
	return g.list
}

// receiver is a Subscription or a Reader.
type receiver interface {
	Receive(ctx context.Context) (*client.Message, error)
}

// TestRetentionPassesAStream: retention passes a slow consumer in the middle of its stream. It is told a gap and goes on, whether the
// broker tells the gap or, as older ones may, ends the stream.
func TestRetentionPassesAStream(t *testing.T) {
	for _, older := range []bool{false, true} {
		for _, subscribes := range []bool{false, true} {
			runSimulated(t, fmt.Sprintf("older=%v subscribes=%v", older, subscribes), func(t *testing.T) {
				fc := start(t, fakebroker.Config{EndOvertaken: older})
				fc.CreateTopic("t", 2)
				c := connect(t, fc)
				ctx := within(t)
				p, err := c.Producer(ctx, "t")
				require.NoError(t, err)
				for i := range 20 {
					publish(t, p, 0, i, 1)
				}
				var gaps gapList
				opts := []client.ConsumeOption{client.OnGap(gaps.add), client.WithCredit(1)}
				var s receiver
				if subscribes {
					s, err = c.Subscribe(ctx, "t", "s", opts[0], opts[1])
				} else {
					s, err = c.Reader(ctx, "t", opts[0], opts[1])
				}
				require.NoError(t, err)
				m, err := s.Receive(ctx)
				require.NoError(t, err)
				require.Zero(t, m.Offset)
				fc.Truncate("t", 0, 10)
				publish(t, p, 1, 0, 1)
				next, missed, other := protocol.Offset(1), protocol.Offset(0), 0
				for next < 20 || other == 0 {
					m, err := s.Receive(ctx)
					require.NoError(t, err)
					if m.Partition == 1 {
						other++
						continue
					}
					missed += m.Offset - next
					next = m.Offset + 1
				}
				require.NotZero(t, missed)
				require.Equal(t, []client.Gap{{From: 10 - missed, To: 10}}, gaps.all())
			})
		}
	}
}

// TestReaderOfAReplicaThatReplays: a reader comes back to a replica that has not applied the newest records again yet. It waits for it,
// and is not sent again what it has.
func TestReaderOfAReplicaThatReplays(t *testing.T) {
	simulate(t, func(t *testing.T) {
		lost := make(disconnects, 10)
		fc, c, p := filled(t, 1, 1000, client.WithHooks(lost))
		ctx := within(t)
		r, err := c.Reader(ctx, "t", client.FromReplica(3))
		require.NoError(t, err)
		for range 1000 {
			_, err := r.Receive(ctx)
			require.NoError(t, err)
		}
		before := fc.Delivered("t", 0)
		fc.Replay(3, 10)
		fc.DropConns(3)
		lost.await(t, 3)
		publish(t, p, 0, 1000, 1)
		waitFor(t, func() bool { return connectedTo(c, 3) })
		fc.Replay(3, 0)
		m, err := r.Receive(ctx)
		require.NoError(t, err)
		require.EqualValues(t, 1000, m.Offset)
		require.Less(t, fc.Delivered("t", 0)-before, before/10)
	})
}

// TestConsumersOfALogThatLostItsEnd: committed records are gone, and others take their offsets. These are new to everybody.
func TestConsumersOfALogThatLostItsEnd(t *testing.T) {
	simulate(t, func(t *testing.T) {
		fc := start(t, fakebroker.Config{})
		fc.CreateTopic("t", 1)
		c := connect(t, fc)
		ctx := within(t)
		p, err := c.Producer(ctx, "t")
		require.NoError(t, err)
		for i := range 20 {
			publish(t, p, 0, i, 1)
		}
		s, err := c.Subscribe(ctx, "t", "s")
		require.NoError(t, err)
		r, err := c.Reader(ctx, "t")
		require.NoError(t, err)
		held := receive(t, s, 20)
		require.NoError(t, s.Ack(held[:10]...))
		require.NoError(t, s.Commit(ctx))
		for range 20 {
			_, err := r.Receive(ctx)
			require.NoError(t, err)
		}
		fc.Lose("t", 0, 15)
		p, err = c.Producer(ctx, "t") // the first one is ahead of what the partition knows
		require.NoError(t, err)
		for i := range 4 {
			publish(t, p, 0, 20+i, 1)
		}
		for i, m := range receive(t, s, 9) {
			require.EqualValues(t, 10+i, m.Offset, "from the cursor on")
		}
		for i := range 4 {
			m, err := r.Receive(ctx)
			require.NoError(t, err)
			require.EqualValues(t, 15+i, m.Offset)
			require.Equal(t, string(value(20+i)), string(m.Value))
		}
	})
}
