package archive

import (
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/trunkline/trunkline/client"
)

func TestExportKeepsKindAndPolicy(t *testing.T) {
	var m Manifest
	shared := &client.QueueState{}
	for _, s := range []client.SubscriptionState{
		{Subscription: "exclusive"},
		{Subscription: "defaults", Queue: shared},
		{Subscription: "older", Queue: shared, DeadLetterTopic: "dead"},
		{Subscription: "work", Queue: shared, Policy: &client.JobPolicy{Ordered: true, MaxAttempts: 3}},
		{Subscription: "work", Partition: 1, Queue: shared},
	} {
		m.Subscriptions = append(m.Subscriptions, cursorOf(s))
	}
	require.Equal(t, map[string]Policy{"defaults": {}, "older": {DeadLetterTopic: "dead"}, "work": {Ordered: true, MaxAttempts: 3}}, m.policies())
}
