package backend_test

import (
	"crypto/sha256"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/trunkline/trunkline/broker/internal/auth/audit"
	"github.com/trunkline/trunkline/broker/internal/backend"
	"github.com/trunkline/trunkline/broker/internal/backend/backendtest"
	"github.com/trunkline/trunkline/internal/engine/consume/consumetest"
	"github.com/trunkline/trunkline/internal/engine/framesink"
	"github.com/trunkline/trunkline/protocol"
	"github.com/trunkline/trunkline/protocol/wire"
)

func TestAnOptionalConnectionGivesWayAtTheQuota(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := newWorld(t, nil)
		w.Govern(backendtest.EveryRole())
		w.editIdentity("publish", func(id *wire.Identity) { id.Quota.Connections = 2 })
		creds, api := backend.Credentials{Token: []byte("publish"), Optional: true}, w.backend.API()
		w.connect("publish")
		w.connectWith(creds).Close()
		optional := w.connectWith(creds)
		_, err := api.Authenticate(t.Context(), &client{t: t}, creds)
		require.Equal(t, protocol.CodeTooManyConns, wire.ErrorFrom(err).Code)
		require.Empty(t, optional.disconnected)

		w.connect("publish")
		require.Len(t, optional.disconnected, 1)
		optional.Close()
		_, err = w.dial("publish")
		require.Equal(t, protocol.CodeTooManyConns, wire.ErrorFrom(err).Code)
		w.audit.RequireOne(t, "connect |  | "+protocol.CodeTooManyConns.String())
	})
}

func TestOnlyAFewTakeoversAreExemptFromTheQuota(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := newWorld(t, nil)
		w.Govern(backendtest.EveryRole())
		w.editIdentity("publish", func(id *wire.Identity) { id.Quota.Connections = 1 })
		for range 5 {
			w.connectWith(backend.Credentials{Token: []byte("publish"), SessionID: "meter"})
		}
		for _, id := range []string{"meter", "other", ""} {
			_, err := new(w.backend.API()).Authenticate(t.Context(), &client{t: t}, backend.Credentials{Token: []byte("publish"), SessionID: id})
			require.Equal(t, protocol.CodeTooManyConns, wire.ErrorFrom(err).Code)
		}
	})
}

func TestListenersShareQuotasAndTheListOfClients(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := newWorld(t, nil)
		w.Govern(backendtest.EveryRole())
		sum := sha256.Sum256([]byte("acme"))
		require.NoError(t, w.Meta.ChangeIdentity(t.Context(), "acme", func() (*wire.Identity, error) {
			return &wire.Identity{
				Name: "acme", Rules: backendtest.EveryRole()["publish"], Quota: wire.Quota{Connections: 2, RecordsPerSecond: 10},
				Credentials: []wire.Credential{{Name: "one", Proof: protocol.ProofToken, Hash: sum[:]}},
			}, nil
		}))
		first, second := w.connect("acme"), w.connect("acme")
		_, err := w.dial("acme")
		require.Equal(t, protocol.CodeTooManyConns, wire.ErrorFrom(err).Code)
		w.audit.RequireOne(t, "connect |  | "+protocol.CodeTooManyConns.String())

		began := time.Now()
		require.NoError(t, publish(t.Context(), first.producer(), consumetest.MakeBatch(7, 0, 10, 1)))
		require.NoError(t, publish(t.Context(), second.producer(), consumetest.MakeBatch(7, 10, 10, 1)))
		require.Equal(t, time.Second, time.Since(began), "the first client has used the burst")

		first.Close()
		clients := w.connect("observe").request(&wire.Request{ListClients: &wire.ListClients{}}).ListClients.Clients
		require.Len(t, clients, 2)
		require.EqualValues(t, 1, clients[0].Producing)
		require.Equal(t, 2, w.backend.Connections())
	})
}

// TestRevocationStopsOpenStreams, even if the listener keeps the connection open.
func TestRevocationStopsOpenStreams(t *testing.T) {
	w := newWorld(t, nil)
	w.Govern(backendtest.EveryRole())
	c := w.connect("manage")
	producer := c.producer()
	require.NoError(t, publish(t.Context(), producer, consumetest.MakeBatch(7, 0, 1, 1)))
	grant, err := c.Consume(wire.ConsumeOpen{Topic: 1, CreditBytes: 1 << 20})
	require.NoError(t, err)
	defer grant.Close(nil)
	reader, err := grant.Open(t.Context())
	require.NoError(t, err)
	defer reader.Close()

	w.Govern(map[string][]wire.Rule{"manage": nil})
	why := <-c.disconnected
	require.Equal(t, why, publish(t.Context(), producer, consumetest.MakeBatch(7, 1, 1, 1)))
	var sink framesink.Sink
	require.ErrorContains(t, reader.Fill(&sink), why.Message)
	require.Empty(t, sink.Frames)
}

// A change to any identity rechecks all clients. One that coincides with a refusal must not end the client's other streams.
func TestARefusedStreamDisconnectsNobody(t *testing.T) {
	var w *world
	w = newWorld(t, func(c *backend.Config) { c.Audit = func(*audit.Event) { w.backend.Recheck() } })
	w.Govern(map[string][]wire.Rule{"worker": {{Role: protocol.RoleConsume, Topics: "t"}}})
	c := w.connect("worker")
	_, err := c.Produce(t.Context(), wire.ProduceOpen{Topic: 1, Producer: 7})
	require.ErrorIs(t, err, protocol.ErrForbidden)
	_, err = c.Work(wire.WorkOpen{Topic: 1, Subscription: "s", Policy: &wire.Policy{DeadLetterTo: "dead"}})
	require.ErrorIs(t, err, protocol.ErrForbidden)
	require.Empty(t, c.disconnected)
}

func TestAClosedGrantOpensNothing(t *testing.T) {
	w := newWorld(t, nil)
	w.Govern(map[string][]wire.Rule{"producer": {{Role: protocol.RolePublish, Topics: "t"}}})
	g, err := w.connect("producer").Produce(t.Context(), wire.ProduceOpen{Topic: 1, Producer: 7})
	require.NoError(t, err)
	g.Close(nil)
	_, err = g.Open(t.Context())
	require.ErrorContains(t, err, "the grant is closed")
}
