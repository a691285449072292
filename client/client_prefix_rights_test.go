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
