package client_test

import (
	"sync/atomic"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/trunkline/trunkline/client"
	"github.com/trunkline/trunkline/client/internal/fakebroker"
	"github.com/trunkline/trunkline/protocol"
)

// A former leader may relay an open that the consumer has given up, so that it arrives after the next one.
func TestAConsumerKeepsItsAssignmentIfItsOwnOpenTakesOver(t *testing.T) {
	for name, c := range map[string]struct{ failedOpens, takeovers, lost int }{
		"one late open":   {1, 1, 0},
		"two late opens":  {2, 2, 0},
		"another process": {0, 1, 1},
		"both":            {1, 2, 1},
	} {
		runSimulated(t, name, func(t *testing.T) {
			var opens atomic.Int32
			fc := start(t, fakebroker.Config{Nodes: 1, ConsumeOpened: func(end func(*protocol.Error)) error {
				switch retry := int(opens.Add(1)) - 1; {
				case retry == 0:
				case retry <= c.failedOpens:
					return protocol.Errorf(protocol.CodeUnavailable, "the leader has not answered")
				case retry <= c.failedOpens+c.takeovers:
					end(protocol.Errorf(protocol.CodeStaleActivation, "a newer stream took over"))
				}
				return nil
			}})
			fc.CreateTopic("t", 1)
			var told events
			_, err := connect(t, fc).Subscribe(within(t), "t", "s", client.OnRebalance(told.add))
			require.NoError(t, err)
			waitFor(t, func() bool { return told.count(client.Assigned) == 1 })
			fc.DropConns(1)
			waitFor(t, func() bool { return told.count(client.Assigned)+told.count(client.Resumed) == 2 })
			require.Equal(t, c.lost, told.count(client.Lost))
		})
	}
}
