package meta

import (
	"bytes"
	"strconv"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/trunkline/trunkline/internal/engine/access"
	"github.com/trunkline/trunkline/protocol"
	"github.com/trunkline/trunkline/protocol/wire"
)

func TestOwnersAreReplicatedAndBounded(t *testing.T) {
	s := governedState()
	raise := func(level protocol.Level) {
		s.apply(&command{raise: &raiseLevel{level: level, reports: []SupportedLevels{{1, everyLevel}, {2, everyLevel}, {3, everyLevel}}}})
	}
	raise(LevelSafeguards)
	topic := protocol.TopicID(s.apply(&command{create: &wire.CreateTopic{Name: "jobs", Partitions: 2, Replicas: 1}}).a)
	ann, now := access.Owner{IdentityRef: wire.IdentityRef{Name: "ann", ID: 7}, Adopted: true}, time.UnixMilli(1e12)
	set := func(name string) protocol.Code {
		c, err := decodeCommand((&command{claim: &setClaim{topic: topic, claim: claim{name: name, Owner: ann, timeMs: now.UnixMilli()}}}).encode())
		require.NoError(t, err)
		return s.apply(c).code
	}
	require.Equal(t, protocol.CodeUnsupported, set("work"))
	raise(LevelRelease05)
	require.Zero(t, set("work"))
	require.Equal(t, protocol.CodeUnavailable, set("work"), "the second of two claims loses")
	require.Zero(t, s.setSubscription(&setSubscription{topic: topic, Subscription: Subscription{Name: "work"}}).code)
	for i := range MaxTopicSubscriptions - 1 {
		require.Zero(t, set(strconv.Itoa(i)))
	}
	require.Equal(t, protocol.CodeLimitExceeded, set("more"))

	var buf bytes.Buffer
	require.NoError(t, saveSnapshot(&buf, s, nil))
	loaded, err := loadSnapshot(&buf, nil)
	require.NoError(t, err)
	require.Equal(t, s.image.claims, loaded.image.claims)
	require.Equal(t, MaxTopicSubscriptions, loaded.image.claimCount)

	now = now.Add(claimGrace)
	require.Zero(t, set("more"))
	require.Equal(t, 2, s.image.claimCount, "claims without a subscription make room")
	owner, fresh := s.image.SubscriptionOwner(topic, "work", now)
	require.Equal(t, ann, owner)
	require.False(t, fresh)

	require.Zero(t, s.apply(&command{remove: &removeTopic{DeleteTopic: wire.DeleteTopic{Name: "jobs"}}}).code)
	require.Zero(t, s.image.claims)
	require.Zero(t, s.image.claimCount)
	require.Equal(t, protocol.CodeTopicNotFound, set("work"))
}
