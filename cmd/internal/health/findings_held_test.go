package health

import (
	"fmt"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/trunkline/trunkline/client"
	"github.com/trunkline/trunkline/protocol"
)

func TestEachSubscriptionHasAFindingUpToABound(t *testing.T) {
	b := client.BrokerStatus{Held: []client.HeldSubscription{{Topic: 1, Subscription: "billing", Why: protocol.RetentionLoss}}}
	for i := range 2 * (maxSubscriptions + 3) {
		b.Held = append(b.Held, client.HeldSubscription{Topic: 1, Partition: protocol.Partition(i % 2), Subscription: fmt.Sprint("s", i/2)})
	}
	b.HeldTotal = len(b.Held) + 4
	found := (&Facts{Brokers: []client.BrokerStatus{b}, Topics: []client.Topic{{ID: 1, Name: "calls"}}}).held()
	require.Len(t, found, maxSubscriptions+3)
	require.Equal(t, "subscription/calls/s1", found[1].Resource)
	require.Equal(t, "cluster", found[maxSubscriptions].Resource)
	require.Equal(t, "records_lost", found[maxSubscriptions+1].Code)
	require.Contains(t, found[maxSubscriptions+2].Text, "4 more cases")
}

func TestASecondDrainedBrokerIsNamed(t *testing.T) {
	c := &Facts{Brokers: make([]client.BrokerStatus, 3)}
	for i := range c.Brokers {
		c.Brokers[i].ID, c.Brokers[i].State, c.Brokers[i].MetadataVoters = protocol.BrokerID(i+1), protocol.BrokerActive, []protocol.BrokerID{1, 2, 3}
	}
	c.Brokers[1].State = protocol.BrokerDrained
	require.Empty(t, c.AlsoDrained(2))
	c.Brokers[0].State = protocol.BrokerDrained
	require.Contains(t, c.AlsoDrained(2), "broker 1 also drained")
}

func TestNamedAndCountedPartitionsAddUp(t *testing.T) {
	b := client.BrokerStatus{Behind: make([]client.AilingPartition, 100), BehindTotal: 250}
	text := (&Facts{Brokers: []client.BrokerStatus{b}}).behind()[0].Text
	require.Contains(t, text, "250 partitions")
	require.Contains(t, text, "and 245 more")
}
