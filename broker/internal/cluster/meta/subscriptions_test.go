package meta

import (
	"bytes"
	"strconv"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/trunkline/trunkline/internal/engine/access"
	"github.com/trunkline/trunkline/protocol"
	"github.com/trunkline/trunkline/protocol/wire"
)

func TestSubscriptionsAreReplicatedAndBounded(t *testing.T) {
	s := governedState()
	s.apply(&command{raise: &raiseLevel{level: LevelPolicies, reports: []SupportedLevels{{1, everyLevel}, {2, everyLevel}, {3, everyLevel}}}})
	create := &command{create: &wire.CreateTopic{Name: "jobs", Partitions: 2, Replicas: 1}}
	topic := protocol.TopicID(s.apply(create).a)
	set := func(request uint64, remove bool, sub Subscription) protocol.Code {
		c, err := decodeCommand((&command{subscription: &setSubscription{request, topic, remove, sub}}).encode())
		require.NoError(t, err)
		return s.apply(c).code
	}
	first := Subscription{Name: "work", Partitions: 2, Shared: true, Policy: "\x00\xff"}
	require.Zero(t, set(1, false, first))
	require.Equal(t, protocol.CodeUnavailable, set(2, false, first), "the revision is outdated")
	stored, _ := s.image.Subscription(topic, "work")
	require.Zero(t, set(3, true, stored))
	require.Zero(t, set(1, false, first))
	require.Empty(t, s.image.Subscriptions(topic), "a repeated command revives nothing")

	require.Zero(t, set(4, false, first))
	for i := range MaxTopicSubscriptions - 1 {
		require.Zero(t, set(0, false, Subscription{Name: strconv.Itoa(i)}))
	}
	require.Equal(t, protocol.CodeLimitExceeded, set(0, false, Subscription{Name: "more"}))
	var buf bytes.Buffer
	require.NoError(t, saveSnapshot(&buf, s, nil))
	loaded, err := loadSnapshot(&buf, nil)
	require.NoError(t, err)
	require.Equal(t, s.image.subscriptions, loaded.image.subscriptions)
	require.Equal(t, MaxTopicSubscriptions, loaded.image.subscriptionCount)

	require.Zero(t, s.apply(&command{remove: &removeTopic{DeleteTopic: wire.DeleteTopic{Name: "jobs"}}}).code)
	require.Zero(t, s.apply(create).code)
	require.Zero(t, s.image.subscriptions)
	require.Zero(t, s.image.subscriptionCount)
	require.Equal(t, protocol.CodeTopicNotFound, set(5, false, first))
}

func TestOnlyPoliciesThatEscapeTheCheckOfRightsAreAuthorless(t *testing.T) {
	s := newTenants(t)
	s.finalize()
	topic := protocol.TopicID(s.apply(&command{create: &wire.CreateTopic{Name: "jobs", Partitions: 1, Replicas: 1}}).a)
	for name, p := range map[string]wire.Policy{"old": {DeadLetterTo: "dead"}, "signed": {DeadLetterTo: "dead", Author: "acme"}, "plain": {}} {
		require.Zero(t, s.setSubscription(&setSubscription{topic: topic, Subscription: Subscription{Name: name, Shared: true, Policy: string(p.Append(nil))}}).code)
	}
	s.image.Access.On = true
	require.Equal(t, []string{"jobs/old"}, s.image.AuthorlessPolicies())
	s.image.Access.On = false
	require.Empty(t, s.image.AuthorlessPolicies())
}

func TestATenantCannotTakeTheLastSubscriptions(t *testing.T) {
	s := governedState()
	create := func(tenant string) protocol.TopicID {
		id := wire.Identity{Name: tenant + ".admin", Rules: []wire.Rule{{Role: protocol.RoleManage, Topics: tenant + ".*"}}}
		s.image.Access.Records = append(s.image.Access.Records, &access.Record{Identity: id})
		return protocol.TopicID(s.apply(&command{create: &wire.CreateTopic{Name: tenant + ".jobs", Partitions: 1, Replicas: 1}}).a)
	}
	large, small := create("x"), create("y")
	im := s.image
	im.putSubscriptions(large, make([]Subscription, MaxSubscriptions/100))
	require.NoError(t, im.checkSubscriptionReserve(large))
	im.subscriptionCount = MaxSubscriptions * 9 / 10
	require.ErrorContains(t, im.checkSubscriptionReserve(large), "reserved")
	require.NoError(t, im.checkSubscriptionReserve(small))
}

func TestTemplatesNeedTheirLevelAndSurviveASnapshot(t *testing.T) {
	s, reports := governedState(), []SupportedLevels{{1, everyLevel}, {2, everyLevel}, {3, everyLevel}}
	set := &setSubscription{topic: Templates, Subscription: Subscription{Name: "key", Policy: "text"}}
	s.apply(&command{raise: &raiseLevel{level: LevelPolicies, reports: reports}})
	require.Equal(t, protocol.CodeTopicNotFound, s.setSubscription(set).code)
	s.apply(&command{raise: &raiseLevel{level: LevelSafeguards, reports: reports}})
	require.Zero(t, s.setSubscription(set).code)

	var buf bytes.Buffer
	require.NoError(t, saveSnapshot(&buf, s, nil))
	loaded, err := loadSnapshot(&buf, nil)
	require.NoError(t, err)
	template, _ := loaded.image.Subscription(Templates, "key")
	require.Equal(t, "text", template.Policy)
}

func TestTheOriginOfASubscriptionIsStored(t *testing.T) {
	s, reports := governedState(), []SupportedLevels{{1, everyLevel}, {2, everyLevel}, {3, everyLevel}}
	s.apply(&command{raise: &raiseLevel{level: LevelSafeguards, reports: reports}})
	created := s.apply(&command{create: &wire.CreateTopic{Name: "jobs", Partitions: 1, Replicas: 1}})
	topic, want := protocol.TopicID(created.a), map[string]bool{"kafka": true, "native": false}
	for name, origin := range want {
		set := &setSubscription{topic: topic, Subscription: Subscription{Name: name, Shared: true, ShareGroup: origin}}
		c, err := decodeCommand((&command{subscription: set}).encode())
		require.NoError(t, err)
		require.Zero(t, s.setSubscription(c.subscription).code)
	}
	var buf bytes.Buffer
	require.NoError(t, saveSnapshot(&buf, s, nil))
	loaded, err := loadSnapshot(&buf, nil)
	require.NoError(t, err)
	for name, origin := range want {
		sub, found := loaded.image.Subscription(topic, name)
		require.True(t, found)
		require.Equal(t, origin, sub.ShareGroup)
	}
}
