package clients

import (
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/trunkline/trunkline/bench/chaos/fault"
	"github.com/trunkline/trunkline/client"
	"github.com/trunkline/trunkline/protocol"
)

// TestMeasuredFindsSlowdown compares tails of a second with those before: what is allowed passes, what is more is told in words and counted.
func TestMeasuredFindsSlowdown(t *testing.T) {
	m := newMeasured(&fault.Stage{}, "test", 1)
	m.calm, m.calmAck = tail{P99: 100 * time.Millisecond}, tail{P99: 40 * time.Millisecond}
	m.compare(tail{P99: 50 * time.Millisecond}, tail{P99: 120 * time.Millisecond, Max: time.Second}, 1.25)
	require.Empty(t, m.Violations(), "a single slow message is no slowdown that lasts")
	m.compare(tail{P99: 50 * time.Millisecond}, tail{P99: 130 * time.Millisecond}, 1.25)
	require.Len(t, m.Violations(), 1)
	require.Contains(t, m.Violations()[0], "delivery p99 130ms, it was 100ms without harm: 1.30 times")
	m.compare(tail{P99: 60 * time.Millisecond}, tail{P99: 100 * time.Millisecond}, 1.25)
	require.Contains(t, m.Violations()[1], "acknowledgement")
	require.Equal(t, int64(2), m.Counts()["test_broken"])

	m.calm, m.calmAck = tail{P99: 4 * time.Millisecond}, tail{P99: 4 * time.Millisecond}
	m.compare(tail{P99: 4*time.Millisecond + grain}, tail{P99: 4*time.Millisecond + grain}, 1.25)
	require.Len(t, m.Violations(), 2, "short times differ more than that without any harm")
}

func TestMovedLeaders(t *testing.T) {
	led := func(leaders ...protocol.BrokerID) *client.TopicDescription {
		d := &client.TopicDescription{}
		for _, l := range leaders {
			p := client.PartitionDescription{}
			p.Leader = l
			d.Partitions = append(d.Partitions, p)
		}
		return d
	}
	require.EqualValues(t, 2, movedLeaders(led(1, 1, 1, 0), led(2, 1, 0, 2)))
}
