package cluster

import (
	"context"
	"errors"
	"fmt"
	"io"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/trunkline/trunkline/client/internal/conn"
	"github.com/trunkline/trunkline/protocol"
	"github.com/trunkline/trunkline/protocol/wire"
)

func offline(t *testing.T) *Cluster {
	c := &Cluster{
		lost: make(chan struct{}, 1), held: make(chan struct{}, 1), imageChanged: make(chan struct{}),
		leaders: make(map[protocol.TopicPartition]*leaderEntry), peers: make(map[protocol.BrokerID]*peer),
		topics: map[string]*usedTopic{"t": {users: 1}}, created: map[string]createdTopic{},
	}
	c.ctx, c.cancel = context.WithCancelCause(t.Context())
	t.Cleanup(c.wg.Wait)
	return c
}

func image(version uint64, leader protocol.BrokerID, epoch protocol.Epoch, partitions int) *wire.Metadata {
	t := wire.TopicInfo{ID: 1, Name: "t"}
	for p := range partitions {
		t.Partitions = append(t.Partitions, wire.PartitionInfo{
			Partition: protocol.Partition(p), Leader: leader, Epoch: epoch,
		})
	}
	return &wire.Metadata{Version: version, Topics: []wire.TopicInfo{t}}
}

var first = protocol.TopicPartition{Topic: 1, Partition: 0}

// TestNewsInAnyOrder: leaders are compared by epoch, images by version, each on its own.
func TestNewsInAnyOrder(t *testing.T) {
	c := offline(t)
	leader := func() Leader {
		l, _ := c.Leader(first)
		return l
	}
	c.apply(image(5, 1, 3, 2))
	require.Equal(t, Leader{Broker: 1, Epoch: 3}, leader())
	_, changed := c.Leader(first)

	c.apply(image(4, 2, 4, 1)) // an old image may know a newer leader
	require.Equal(t, Leader{Broker: 2, Epoch: 4}, leader())
	i, _ := c.Image()
	require.Equal(t, uint64(5), i.Version)
	require.True(t, i.Has(protocol.TopicPartition{Topic: 1, Partition: 1}))
	select {
	case <-changed:
	default:
		t.Fatal("nobody was told")
	}

	c.Observe(first, Leader{Broker: 3, Epoch: 4}) // an epoch has one leader
	c.Observe(first, Leader{Broker: 3, Epoch: 3})
	c.Observe(first, Leader{Broker: 0, Epoch: 9}) // that nobody leads helps nobody
	require.Equal(t, Leader{Broker: 2, Epoch: 4}, leader())
	c.Observe(first, Leader{Broker: 3, Epoch: 5})
	require.Equal(t, Leader{Broker: 3, Epoch: 5}, leader())

	_, changed = c.Leader(first)
	c.apply(&wire.Metadata{Version: 6})
	<-changed
	require.Equal(t, Leader{}, leader(), "the topic is gone")
}

// TestABrokerThatIsDownIsReplacedWithinItsEpoch: a sleeping partition has no election when its leader dies.
func TestABrokerThatIsDownIsReplacedWithinItsEpoch(t *testing.T) {
	c := offline(t)
	c.apply(image(1, 1, 3, 1))
	later := image(2, 2, 3, 1)
	later.Brokers = []wire.BrokerInfo{{ID: 1}, {ID: 2, Alive: true}}
	c.apply(later)
	c.Observe(first, Leader{Broker: 1, Epoch: 3})
	leader, _ := c.Leader(first)
	require.Equal(t, Leader{Broker: 2, Epoch: 3}, leader)
}

// TestAnEmptyImageIsNoCluster: and what Open says for want of a better one.
func TestAnEmptyImageIsNoCluster(t *testing.T) {
	c := offline(t)
	i, _ := c.Image()
	require.False(t, i.formed())
	require.Equal(t, ErrNoBroker, unopened(i))
	c.apply(&wire.Metadata{})
	i, _ = c.Image()
	require.False(t, i.formed())
	require.ErrorIs(t, unopened(i), ErrNoBroker)
	require.ErrorContains(t, unopened(i), "start a majority of its members")
	c.apply(&wire.Metadata{Version: 1, Brokers: []wire.BrokerInfo{{ID: 7}}})
	i, _ = c.Image()
	require.True(t, i.formed())
}

func TestBackoff(t *testing.T) {
	var b backoff
	require.Zero(t, b.next())
	longest := time.Duration(0)
	for i := range 1000 {
		d := b.next()
		require.GreaterOrEqual(t, d, firstDelay/2)
		if i < patientAttempts-1 {
			require.LessOrEqual(t, d, maxDelay)
		}
		longest = max(longest, d)
	}
	require.Greater(t, longest, longDelay*3/4)
	require.LessOrEqual(t, longest, longDelay)
	b.reset()
	require.Zero(t, b.next())
}

func TestTerminal(t *testing.T) {
	refused := protocol.Errorf(protocol.CodeUnauthorized, "no")
	moved := protocol.Errorf(protocol.CodeNotLeader, "not me")
	for _, x := range []struct {
		err  error
		want bool
	}{
		{errors.New("broken"), false}, {refused, true}, {fmt.Errorf("open: %w", refused), true}, {moved, false},
		{Retry(refused), false}, {Stop(moved), true}, {Stop(errors.New("enough")), true},
	} {
		require.Equal(t, x.want, terminal(x.err), "%v", x.err)
	}
}

// TestASessionMayStopWhileItsLeaderMoves: what it found final counts, though its context ended first.
func TestASessionMayStopWhileItsLeaderMoves(t *testing.T) {
	c := offline(t)
	c.apply(image(1, 1, 1, 1))
	c.peers[1] = &peer{id: 1, conn: new(conn.Conn)}
	sessions := 0
	err := c.Run(t.Context(), Follow{Partition: first, Broker: 1}, func(ctx context.Context, _ *conn.Conn, _ Leader) (bool, error) {
		if sessions++; sessions > 1 {
			return false, Stop(errors.New("called again"))
		}
		<-ctx.Done() // an empty connection is not to the leader
		require.ErrorIs(t, context.Cause(ctx), ErrMoved)
		return true, Stop(io.EOF)
	})
	require.Equal(t, io.EOF, err)
}

// TestAnOutageIsNoDefect: a session that was refused for long, and then meets one defect, is tried again.
func TestAnOutageIsNoDefect(t *testing.T) {
	for defects, want := range map[int]error{1: io.EOF, internalAttempts: io.EOF, internalAttempts + 1: &protocol.Error{Code: protocol.CodeInternal}} {
		synctest.Test(t, func(t *testing.T) {
			c := offline(t)
			c.apply(image(1, 1, 1, 1))
			c.peers[1] = &peer{id: 1, conn: new(conn.Conn)}
			sessions := 0
			err := c.Run(t.Context(), Follow{Partition: first, Replica: 1}, func(context.Context, *conn.Conn, Leader) (bool, error) {
				switch sessions++; {
				case sessions <= 10:
					return false, protocol.Errorf(protocol.CodeUnavailable, "starting")
				case sessions <= 10+defects:
					return false, protocol.Errorf(protocol.CodeInternal, "a defect")
				}
				return false, Stop(io.EOF)
			})
			require.ErrorIs(t, err, want)
		})
	}
}

// TestARequestOfACallerWhoLeftIsNotSent: and so its outcome is known.
func TestARequestOfACallerWhoLeftIsNotSent(t *testing.T) {
	c := offline(t)
	c.peers[1] = &peer{id: 1, conn: new(conn.Conn)}
	ctx, cancel := context.WithCancel(t.Context())
	cancel()
	_, unknown, err := c.Do(ctx, &wire.Request{CreateTopic: &wire.CreateTopic{Name: "t"}})
	require.ErrorIs(t, err, context.Canceled)
	require.False(t, unknown)
}
