package health

import (
	"fmt"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/trunkline/trunkline/client"
	"github.com/trunkline/trunkline/protocol"
)

func TestEachSubscriptionHasAFindingUpToABound(t *testing.T) {
	b := client.BrokerStatus{Problems: []client.ProblemList{
		{Kind: protocol.ProblemRecordsLost, Cases: []client.StalledSubscription{{Topic: 1, Subscription: "billing"}}, Total: 1},
	}}
	for i := range 2 * (maxSubscriptions + 3) {
		b.Held = append(b.Held, client.StalledSubscription{Topic: 1, Partition: protocol.Partition(i % 2), Subscription: fmt.Sprint("s", i/2)})
	}
	b.HeldTotal = len(b.Held) + 4
	found := (&Snapshot{Brokers: []client.BrokerStatus{b}, Topics: []client.Topic{{ID: 1, Name: "calls"}}}).stalledSubscriptions()
	require.Len(t, found, maxSubscriptions+3)
	require.Equal(t, "subscription/calls/s1", found[1].Resource)
	require.Equal(t, "cluster", found[maxSubscriptions].Resource)
	require.Equal(t, "records_lost", found[maxSubscriptions+1].Code)
	require.Contains(t, found[maxSubscriptions+2].Text, "4 more cases")
}

func TestProblemsBecomeFindings(t *testing.T) {
	one := func(kind protocol.Problem, subscription string, total int) client.ProblemList {
		return client.ProblemList{Kind: kind, Cases: []client.StalledSubscription{{Topic: 1, Subscription: subscription, Records: 2, Why: "why"}}, Total: total}
	}
	b := client.BrokerStatus{Problems: []client.ProblemList{
		one(protocol.ProblemAlarmsSkipped, "webhook", 1), one("future", "s", 1), one(protocol.ProblemNoWorkers, "s", 4), one(protocol.ProblemReceiptsDropped, "", 1),
	}}
	found := (&Snapshot{Brokers: []client.BrokerStatus{b}, Topics: []client.Topic{{ID: 1, Name: "pay"}}}).stalledSubscriptions()
	var got []string
	for _, f := range found {
		got = append(got, fmt.Sprintf("%v %s %s", f.Severity, f.Code, f.Resource))
	}
	require.Equal(t, []string{
		"warning alarms_skipped subscription/pay/webhook", "warning future subscription/pay/s", "info no_workers subscription/pay/s", "info no_workers cluster",
		"warning receipts_dropped topic/pay",
	}, got)
	require.Contains(t, found[3].Text, "3 more cases")
	require.Contains(t, found[4].Text, "2 receipts in 0s, most recently why")
}

func TestProblemsOfMQTTSessionsBecomeFindings(t *testing.T) {
	var b client.BrokerStatus
	for kind, topic := range map[protocol.Problem]protocol.TopicID{
		protocol.ProblemMQTTMessagesDropped: 2, protocol.ProblemMQTTRecordsMissed: 1, protocol.ProblemPartitionFull: 2,
	} {
		b.Problems = append(b.Problems, client.ProblemList{Kind: kind, Cases: []client.StalledSubscription{{Topic: topic, Records: 2, Why: "why"}}, Total: 1})
	}
	topics := []client.Topic{{ID: 1, Name: "mqtt"}, {ID: 2, Name: protocol.SessionsTopic}}
	found := (&Snapshot{Brokers: []client.BrokerStatus{b}, Topics: topics}).problems()
	require.Len(t, found, 3)
	require.Contains(t, found[0].Text, "were dropped: __mqtt_sessions/0, 2 messages in 0s")
	require.Contains(t, found[1].Text, "may have missed messages: mqtt/0")
	require.Contains(t, found[2].ToDo, "trunkline session list")
}

func TestEachKafkaGroupHasAFinding(t *testing.T) {
	const name = "a/b\x1b"
	b := client.BrokerStatus{Problems: []client.ProblemList{
		{Kind: protocol.ProblemGroupStalled, Cases: []client.StalledSubscription{{Topic: 1, Subscription: name}, {Topic: 2, Subscription: name}}, Total: 2},
		{Kind: protocol.ProblemGroupRebalancing, Cases: []client.StalledSubscription{{Subscription: "billing", Why: "why"}}, Total: 1},
	}}
	found := (&Snapshot{Brokers: []client.BrokerStatus{b}, Topics: []client.Topic{{ID: 1, Name: "calls"}, {ID: 2, Name: "pay"}}}).problems()
	require.Len(t, found, 2)
	require.Equal(t, []string{"group/billing", "group/a%2Fb%1B"}, []string{found[0].Resource, found[1].Resource})
	require.Equal(t, "A Kafka group keeps rebalancing: billing for 0s: why.", found[0].Text)
	require.Contains(t, found[1].Text, " on pay/0")
	require.NotContains(t, found[1].Text, "\x1b")
}

func TestASecondDrainedBrokerIsNamed(t *testing.T) {
	c := &Snapshot{Brokers: make([]client.BrokerStatus, 3)}
	for i := range c.Brokers {
		c.Brokers[i].ID, c.Brokers[i].State, c.Brokers[i].MetadataVoters = protocol.BrokerID(i+1), protocol.BrokerActive, []protocol.BrokerID{1, 2, 3}
	}
	c.Brokers[1].State = protocol.BrokerDrained
	require.Empty(t, c.OtherDrainedWarning(2))
	c.Brokers[0].State = protocol.BrokerDrained
	require.Contains(t, c.OtherDrainedWarning(2), "broker 1 also drained")
}

func TestNamedAndCountedPartitionsAddUp(t *testing.T) {
	b := client.BrokerStatus{Behind: make([]client.UnhealthyPartition, 100), BehindTotal: 250}
	text := (&Snapshot{Brokers: []client.BrokerStatus{b}}).underReplicated()[0].Text
	require.Contains(t, text, "250 under-replicated partitions")
	require.Contains(t, text, "and 245 more")
}
