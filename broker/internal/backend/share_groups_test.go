package backend_test

import (
	"context"
	"slices"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/trunkline/trunkline/broker/internal/backend"
	"github.com/trunkline/trunkline/broker/internal/backend/backendtest"
	"github.com/trunkline/trunkline/internal/kafkaaccess"
	"github.com/trunkline/trunkline/internal/kafkasettings"
	"github.com/trunkline/trunkline/protocol"
)

func shareRows() map[string]map[string]row {
	billing, other := backendtest.GroupUsers()
	open := func(o kafkaaccess.Operation, name string, by []string) row {
		return row{func(_ context.Context, p *backend.Principal) error {
			_, err := p.ShareGroup(o, name)
			return err
		}, by}
	}
	return map[string]map[string]row{
		"ShareGroup": {
			"read":     open(kafkaaccess.Read, "billing-1", billing),
			"delete":   open(kafkaaccess.Delete, "other", other),
			"describe": open(kafkaaccess.Describe, "other", append(slices.Clone(other), "observe")),
		},
		"ListShareGroups": {"list": {func(_ context.Context, p *backend.Principal) error {
			_, err := p.ListShareGroups(true)
			return err
		}, backendtest.Everybody}},
	}
}

func TestTenantsShareOnlyTheNameOfAShareGroup(t *testing.T) {
	w, ctx := newTenants(t), t.Context()
	as := func(who string) backend.ShareGroup {
		g, err := w.connect(who).ShareGroup(kafkaaccess.Describe, "g")
		require.NoError(t, err)
		return g
	}
	owner, member := as("t1"), backend.ShareMember{ID: "m", Topics: []string{"t"}}
	_, err := owner.Heartbeat(member)
	require.NoError(t, err)
	_, err = owner.Exchange(ctx, &backend.ShareRequest{Member: "m"})
	require.NoError(t, err)

	stranger := as("u1")
	for _, g := range []backend.ShareGroup{stranger, as("monitor")} {
		g.Leave("m")
		_, err = g.Heartbeat(member)
		require.ErrorIs(t, err, protocol.ErrForbidden)
		_, err = g.Seek(ctx, "t", 0, 0)
		require.ErrorIs(t, err, protocol.ErrForbidden)
		_, err = g.Unsubscribe(ctx, "t")
		require.ErrorIs(t, err, protocol.ErrForbidden)
		require.ErrorIs(t, g.Configure(ctx, map[string]*string{kafkasettings.ShareDeadLetters: new("t")}, false), protocol.ErrForbidden)
	}
	_, _, err = stranger.Offsets(ctx, "t")
	require.ErrorIs(t, err, protocol.ErrForbidden)
	_, err = stranger.Members()
	require.ErrorIs(t, err, backend.ErrGroupNotFound)
	_, err = stranger.Exchange(ctx, &backend.ShareRequest{Member: "m", Epoch: backend.ShareEpochClose})
	require.ErrorIs(t, err, backend.ErrNoShareSession)
	resp, err := stranger.Exchange(ctx, &backend.ShareRequest{Member: "m", Add: []protocol.TopicPartition{tp0}, MaxRecords: 1})
	require.NoError(t, err)
	require.ErrorIs(t, resp.Partition(tp0).Err, protocol.ErrForbidden)

	for _, who := range []string{"t2", "monitor"} {
		members, err := as(who).Members()
		require.NoError(t, err)
		require.Len(t, members, 1, who)
	}
}
