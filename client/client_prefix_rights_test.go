package client_test

import (
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/trunkline/trunkline/client"
	"github.com/trunkline/trunkline/client/internal/fakebroker"
	"github.com/trunkline/trunkline/protocol"
	"github.com/trunkline/trunkline/protocol/attr"
	"github.com/trunkline/trunkline/protocol/wire"
)

func TestABucketWithAKeyPrefix(t *testing.T) {
	simulate(t, func(t *testing.T) {
		fc := start(t, fakebroker.Config{})
		ctx, c := within(t), connect(t, fc)
		_, err := c.Admin().CreateBucket(ctx, "b", client.BucketSpec{})
		require.NoError(t, err)
		b, err := c.Bucket(ctx, "b")
		require.NoError(t, err)
		_, err = b.Put(ctx, "bob/1", []byte("secret"))
		require.NoError(t, err)

		fc.Govern(
			wire.Rule{Role: protocol.RolePublish, Topics: "b", KeyPrefix: "{identity}/"},
			wire.Rule{Role: protocol.RoleConsume, Topics: "b", KeyPrefix: "{identity}/"})
		b, err = connect(t, fc).Bucket(ctx, "b")
		require.NoError(t, err)
		_, err = b.Put(ctx, "bob/1", []byte("mine"))
		require.ErrorIs(t, err, client.ErrForbidden)
		_, err = b.Get(ctx, "bob/1")
		require.ErrorIs(t, err, client.ErrForbidden)
		_, err = b.Put(ctx, "me/1", []byte("mine"))
		require.NoError(t, err, "a refused key does not affect the next one")
		var keys []string
		for key, err := range b.Keys(ctx, "") {
			require.NoError(t, err)
			keys = append(keys, key)
		}
		require.Equal(t, []string{"me/1"}, keys)
	})
}

func TestABucketWithAKeyPattern(t *testing.T) {
	simulate(t, func(t *testing.T) {
		fc := start(t, fakebroker.Config{})
		ctx, c := within(t), connect(t, fc)
		_, err := c.Admin().CreateBucket(ctx, "b", client.BucketSpec{})
		require.NoError(t, err)
		rule := client.Rule{Role: protocol.RolePublish, Topics: "b", KeyPattern: "+/{identity}", KeyPrefix: "a/"}
		_, err = c.Admin().ChangeIdentity(ctx, "other", client.IdentityChange{Create: true, Grant: []client.Rule{rule}})
		require.ErrorContains(t, err, "only one of")

		fc.Govern(wire.Rule{Role: protocol.RolePublish, Topics: "b"}, wire.Rule{Role: protocol.RoleConsume, Topics: "b", KeyPattern: "+/{identity}"})
		c = connect(t, fc)
		b, err := c.Bucket(ctx, "b")
		require.NoError(t, err)
		for _, key := range []string{"a/bob", "a/me", "b/me", "b/me/deeper"} {
			_, err = b.Put(ctx, key, []byte("value"))
			require.NoError(t, err)
		}
		_, err = b.Get(ctx, "a/bob")
		require.ErrorIs(t, err, client.ErrForbidden)
		var keys []string
		for key, err := range b.Keys(ctx, "") {
			require.NoError(t, err)
			keys = append(keys, key)
		}
		require.Equal(t, []string{"a/me", "b/me"}, keys)
		may, err := c.Admin().ExplainAccess(ctx, "", client.Rule{Role: protocol.RoleConsume, Topics: "b", KeyPattern: "a/+"})
		require.NoError(t, err)
		require.False(t, may.Allowed)
		require.Equal(t, "+/me", may.KeyPattern)
	})
}

func TestRequestsUseTheReplyPrefix(t *testing.T) {
	simulate(t, func(t *testing.T) {
		fc := start(t, fakebroker.Config{})
		fc.CreateTopic("work", 1)
		fc.CreateTopic(client.DefaultReplyTopic, 1)
		fc.Govern(
			wire.Rule{Role: protocol.RoleManage, Topics: "work"}, wire.Rule{Role: protocol.RolePublish, Topics: client.DefaultReplyTopic},
			wire.Rule{Role: protocol.RoleConsume, Topics: client.DefaultReplyTopic, ReplyPrefix: "{identity}/"})
		respond(t, connect(t, fc), "work")
		m, err := connect(t, fc).Request(within(t), "work", client.Record{Value: []byte("hello")})
		require.NoError(t, err)
		require.Equal(t, attr.CorrelationID, m.Headers[0].Key)
		require.Regexp(t, "^me/", string(m.Headers[0].Value))
	})
}
