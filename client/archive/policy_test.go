package archive

import (
	"path/filepath"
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
		{Subscription: "failed", Queue: shared, DeadLetterTopic: "t.dead"},
		{Subscription: "work", Queue: shared, Policy: &client.JobPolicy{Ordered: true, MaxAttempts: 3}},
		{Subscription: "work", Partition: 1, Queue: shared},
	} {
		m.Subscriptions = append(m.Subscriptions, cursorOf(s))
	}
	require.Equal(t, map[string]Policy{"defaults": {}, "failed": {}, "work": {Ordered: true, MaxAttempts: 3}}, m.policies())
}

func TestAMissingDeadLetterTopicStopsTheImportBeforeAnyChange(t *testing.T) {
	fc := cluster(t)
	fc.CreateTopic("t", 1)
	fc.CreateTopic("dead", 1)
	c := connect(t, fc)
	dir := t.TempDir()
	m := must(Export(within(t), c, "t", dir, ExportOptions{}))
	m.Subscriptions = []Cursor{
		{Subscription: "c", Shared: &Policy{DeadLetterTopic: "gone"}},
		{Subscription: "b", Shared: &Policy{DeadLetterTopic: "dead"}},
	}
	require.NoError(t, writeSealed(filepath.Join(dir, manifestFile), topicFormat, m))
	_, err := Import(within(t), c, dir, ImportOptions{Topic: "u", Subscriptions: true})
	require.ErrorIs(t, err, client.ErrTopicNotFound)
	require.ErrorContains(t, err, `subscription "c"`)
	require.Nil(t, must(findTopic(within(t), c.Admin(), "u")))
}
