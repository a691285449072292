package broker

import (
	"context"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/trunkline/trunkline/client"
	"github.com/trunkline/trunkline/protocol"
)

// The uploads exceed the largest window of a connection, and their quota would take hours to let them through.
func TestThrottledUploadsDoNotBlockTheirConnection(t *testing.T) {
	skipIfShort(t)
	for name, transport := range map[string]client.Transport{"QUIC": client.TransportQUIC, "TCP": client.TransportTCP} {
		t.Run(name, func(t *testing.T) {
			simulate(t, func(t *testing.T) {
				ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
				defer cancel()
				p := newClusterWith(t, 1, func(c Config) Config { c.Auth.AccessControl = true; return c })
				defer p.closeAll()
				p.awaitIdentities(1)
				addrs := []string{p.any().listener.Addr().String()}
				root, err := connect(ctx, addrs, trust(p.any()), client.WithToken(p.localTokenOf(1)))
				require.NoError(t, err)
				defer root.Close(ctx)
				_, err = root.Admin().CreateTopic(ctx, "pictures", client.TopicSpec{Partitions: 1})
				require.NoError(t, err)
				_, err = root.Admin().ChangeIdentity(ctx, "acme", client.IdentityChange{
					Create: true, Grant: []client.Rule{{Role: protocol.RoleManage, Topics: "*"}}, Quota: &client.QuotaChange{BytesPerSecond: new(uint64(1000))},
				})
				require.NoError(t, err)
				token, err := root.Admin().AddToken(ctx, "acme", client.TokenSpec{Name: "main"})
				require.NoError(t, err)
				app, err := connect(ctx, addrs, trust(p.any()), client.WithTransport(transport), client.WithToken([]byte(token)))
				require.NoError(t, err)
				defer func() { cancel(); app.Close(ctx) }()
				picture := client.Record{Value: make([]byte, 900_000)}
				for range 80 {
					producer, err := app.Producer(ctx, "pictures", client.WithCompression(client.NoCompression))
					require.NoError(t, err)
					require.NoError(t, producer.Send(ctx, picture, func(client.Receipt, error) {}))
					time.Sleep(10 * time.Millisecond)
				}
				begun := time.Now()
				_, err = app.Admin().Subscriptions(ctx, "pictures")
				require.NoError(t, err)
				require.Less(t, time.Since(begun), time.Second, "in simulated time")
				require.NotEmpty(t, p.any().backend.ReachedQuotas())
			})
		})
	}
}
