package client_test

import (
	"sync/atomic"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/trunkline/trunkline/client"
	"github.com/trunkline/trunkline/client/internal/fakebroker"
	"github.com/trunkline/trunkline/protocol"
)

// A former leader may relay an open that the consumer has given up, so that it arrives after the next one.
func TestAConsumerKeepsItsAssignmentIfItsOwnOpenTakesOver(t *testing.T) {
	for name, c := range map[string]struct {
		takeovers int32
		after     time.Duration // from the opening of a stream to its takeover
		lost      int
	}{
		"one late open":      {1, 0, 0},
		"two late opens":     {2, 0, 0},
		"a later rival":      {1, 4 * time.Second, 1},
		"a persistent rival": {2, 2 * time.Second, 1},
	} {
		runSimulated(t, name, func(t *testing.T) {
			var opens atomic.Int32
			fc := start(t, fakebroker.Config{Nodes: 1, ConsumeOpened: func(end func(*protocol.Error)) {
				if retry := opens.Add(1) - 1; retry > 0 && retry <= c.takeovers {
					time.AfterFunc(c.after, func() { end(protocol.Errorf(protocol.CodeStaleActivation, "a newer stream took over")) })
				}
			}})
			fc.CreateTopic("t", 1)
			var told events
			s, err := connect(t, fc).Subscribe(within(t), "t", "s", client.OnRebalance(told.add))
			require.NoError(t, err)
			waitFor(t, func() bool { return told.count(client.Assigned) == 1 })
			fc.DropConns(1)
			time.Sleep(8 * time.Second)
			require.Len(t, s.Assigned(), 1)
			require.Equal(t, c.lost, told.count(client.Lost))
		})
	}
}
