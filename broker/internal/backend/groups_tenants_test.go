package backend_test

import (
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/trunkline/trunkline/internal/engine/access"
	"github.com/trunkline/trunkline/protocol"
	"github.com/trunkline/trunkline/protocol/wire"
)

func TestTenantsHaveSeparateGroups(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w, ctx := newTenants(t), t.Context()
		w.Govern(map[string][]wire.Rule{
			"t1": {{Role: protocol.RoleManage, Topics: "t*"}}, "root": {{Role: protocol.RoleAdminister}},
			"u1": {{Role: protocol.RoleManage, Topics: "u*"}, {Role: protocol.RoleConsume, Topics: "t"}},
			"u2": {{Role: protocol.RoleConsume, Topics: "u", Subscription: "g"}},
		})
		t1, u1, u2, root := w.connect("t1"), w.connect("u1"), w.connect("u2"), w.connect("root")
		topics := func(c *client, group string) (all []string) {
			found, _, err := c.FetchOffsets(ctx, group, nil)
			require.NoError(t, err)
			for _, o := range found {
				all = append(all, o.Topic)
			}
			return all
		}
		groups := func(c *client) (all []string) {
			found, err := c.ListGroups(ctx)
			require.NoError(t, err)
			for _, g := range found {
				all = append(all, g.Name)
			}
			return all
		}
		require.NoError(t, groupCalls("t")["CommitOffsets"](ctx, t1.Principal, "g"))
		require.Empty(t, topics(u1, "g"), "a topic in common does not make the group common")
		require.Error(t, u1.DeleteGroup(ctx, "g"))
		require.NoError(t, groupCalls("u")["CommitOffsets"](ctx, u1.Principal, "g"))
		for c, topic := range map[*client]string{t1: "t", u1: "u", u2: "u"} {
			require.Equal(t, []string{topic}, topics(c, "g"))
			require.Equal(t, []string{"g"}, groups(c))
		}
		stored := groups(root)[1]
		require.Regexp(t, `^g@u\*#\d+$`, stored)
		require.Empty(t, topics(t1, stored))

		require.NoError(t, root.DeleteGroup(ctx, "g"))
		require.Equal(t, []string{"u"}, topics(u1, "g"), "the separate group outlives the other")
		require.NoError(t, root.DeleteGroup(ctx, stored))
		require.Empty(t, topics(u1, "g"))
	})
}

func TestOffsetCommitsAreChargedButNotDelayed(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := newTenants(t)
		w.editIdentity("t1", func(id *wire.Identity) { id.Quota.BytesPerSecond = 10 })
		c, begun := w.connect("t1"), time.Now()
		for range 10 {
			require.NoError(t, groupCalls("t")["CommitOffsets"](t.Context(), c.Principal, "g"))
		}
		require.Less(t, time.Since(begun), time.Second)
		consumed := map[string]uint64{}
		w.backend.Usage(func(account string, u access.Usage) { consumed[account] = u.ConsumedBytes })
		require.Greater(t, consumed["t1"], uint64(640))

		fetcher := w.connect("t1") // Kafka clients fetch over another connection
		require.Equal(t, time.Second, fetcher.Fetch(t.Context()).Finish(10, 1))
		c.Close()
		w.connect("t1").Fetch(t.Context())
		require.Less(t, time.Since(begun), time.Second, "a restarted consumer does not wait for all earlier commits")
	})
}

func TestATenantCannotTakeTheLastPartitions(t *testing.T) {
	w := newTenants(t)
	w.Govern(map[string][]wire.Rule{"t1": {{Role: protocol.RoleManage, Topics: "t*"}}, "u1": {{Role: protocol.RoleManage, Topics: "u*"}}})
	w.Meta.Add(wire.TopicInfo{ID: 3, Name: "u.large", Partitions: make([]wire.PartitionInfo, 180_000)})
	create := func(identity string) error {
		r := &wire.CreateTopic{Name: identity + ".new", Partitions: 1, Replicas: 1}
		_, err := w.connect(identity).ValidateTopic(t.Context(), &wire.Request{CreateTopic: r})
		return err
	}
	require.ErrorContains(t, create("u1"), "reserved")
	require.NoError(t, create("t1"))
}
