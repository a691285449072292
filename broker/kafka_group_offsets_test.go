package broker

import (
	"context"
	"fmt"
	"path/filepath"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/trunkline/trunkline/client"
	"github.com/trunkline/trunkline/client/archive"
	"github.com/trunkline/trunkline/protocol"
	"github.com/trunkline/trunkline/protocol/wire"
)

// oddGroup has a name that no subscription could have.
const oddGroup = "billing\t(EU) ü"

func TestGroupOffsetsAreListedMeasuredAndRestored(t *testing.T) {
	skipIfShort(t)
	simulate(t, func(t *testing.T) {
		p := newClusterWith(t, 3, func(c Config) Config {
			c.Auth.AccessControl = true
			return c
		})
		defer p.closeAll()
		p.awaitIdentities(3)
		ctx, cancel := context.WithTimeout(t.Context(), 4*soon)
		defer cancel()
		connect := func(token []byte) *client.Client {
			c, err := connect(ctx, []string{p.any().listener.Addr().String()}, trust(p.any()), client.WithToken(token))
			require.NoError(t, err)
			t.Cleanup(func() { _ = c.Close(ctx) })
			return c
		}
		operator := connect(p.localTokenOf(1))
		admin := operator.Admin()
		none, err := admin.GroupOffsets(ctx, "")
		require.NoError(t, err)
		require.Empty(t, none)

		// Compaction leaves one record of the first key, so that offsets 0, 1 and 2 hold nothing in the export.
		_, err = admin.CreateTopic(ctx, "prices", client.TopicSpec{TopicConfig: client.TopicConfig{Compacted: true}})
		require.NoError(t, err)
		p.topic("secret", 1, 1)
		producer, err := operator.Producer(ctx, "prices")
		require.NoError(t, err)
		for i := range 10 {
			_, err := producer.Publish(ctx, client.Record{Key: fmt.Append(nil, max(i, 3)), Value: []byte("v")})
			require.NoError(t, err)
		}
		offsets := []client.GroupOffset{{Group: "ahead", Offset: 99}, {Group: oddGroup, Offset: 6, Metadata: "note"}}
		for _, topic := range []string{"prices", "secret"} {
			n, err := admin.ImportGroupOffsets(ctx, topic, offsets)
			require.NoError(t, err)
			require.Equal(t, 2, n)
		}
		n, err := admin.ImportGroupOffsets(ctx, "prices", []client.GroupOffset{{Group: oddGroup, Offset: 1}})
		require.NoError(t, err)
		require.Zero(t, n, "an offset that the group has is kept")

		_, err = admin.ChangeIdentity(ctx, "reader", client.IdentityChange{Create: true, Grant: []client.Rule{{Role: protocol.RolePublish, Topics: "prices"}}})
		require.NoError(t, err)
		token, err := admin.AddToken(ctx, "reader", client.TokenSpec{Name: "token"})
		require.NoError(t, err)
		tenant := connect([]byte(token)).Admin()
		listed, err := tenant.GroupOffsets(ctx, "")
		require.NoError(t, err)
		require.Equal(t, map[string][]client.GroupOffset{"prices": offsets}, listed)
		lags, err := tenant.GroupLag(ctx, "prices", listed["prices"])
		require.NoError(t, err)
		require.Equal(t, []any{uint64(0), uint64(4), true}, []any{lags[0].Records, lags[1].Records, lags[1].Group})
		require.Positive(t, lags[1].Oldest)

		for id, b := range p.brokers {
			seen := 0
			b.groupOffsets(ctx, func(page []wire.GroupOffset) { seen += len(page) })
			require.Equal(t, 4, seen, "the lag metrics of broker %d", id)
		}
		requireGroupsAreRestored(ctx, t, operator)
	})
}

func requireGroupsAreRestored(ctx context.Context, t *testing.T, c *client.Client) {
	dir, file := filepath.Join(t.TempDir(), "export"), filepath.Join(t.TempDir(), "cluster.json")
	_, err := archive.Export(ctx, c, protocol.GroupsTopic, filepath.Join(t.TempDir(), "refused"), archive.ExportOptions{})
	require.ErrorContains(t, err, "the topic is internal")
	_, err = archive.Export(ctx, c, "prices", dir, archive.ExportOptions{})
	require.NoError(t, err)
	_, err = c.Admin().ImportGroupOffsets(ctx, "prices", []client.GroupOffset{{Group: "late", Offset: 4}})
	require.NoError(t, err)
	backup, err := archive.BackupCluster(ctx, c, file)
	require.NoError(t, err)
	require.Len(t, backup.Topics, 2, "the internal topic is left out")

	require.NoError(t, c.Admin().DeleteTopic(ctx, "prices"))
	restored, err := archive.RestoreCluster(ctx, c, file)
	require.NoError(t, err)
	require.Equal(t, 5, restored.GroupOffsets)
	imported, err := archive.Import(ctx, c, dir, archive.ImportOptions{Cursors: file})
	require.NoError(t, err)
	require.Equal(t, 3, imported.GroupOffsets)
	listed, err := c.Admin().GroupOffsets(ctx, "prices")
	require.NoError(t, err)
	require.Equal(t, []client.GroupOffset{
		{Group: "ahead", Offset: 10}, {Group: oddGroup, Offset: 6, Metadata: "note"}, {Group: "late", Offset: 4},
	}, listed["prices"])
}
