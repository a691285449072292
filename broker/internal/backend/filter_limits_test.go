package backend_test

import (
	"crypto/sha256"
	"slices"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/trunkline/trunkline/broker/internal/backend"
	"github.com/trunkline/trunkline/broker/internal/backend/backendtest"
	"github.com/trunkline/trunkline/internal/budget"
	"github.com/trunkline/trunkline/internal/engine/framesink"
	"github.com/trunkline/trunkline/protocol"
	"github.com/trunkline/trunkline/protocol/wire"
)

func TestFiltersAreBoundedByConnectionAndByBroker(t *testing.T) {
	w := newWorld(t, func(c *backend.Config) { c.Budgets.Filters = budget.NewPool("", "", 256<<20) })
	mebibyte := slices.Repeat([]wire.KeyFilter{{Text: make([]byte, 1024-128)}}, 1024)
	open := wire.ConsumeOpen{Topic: 1, Keys: &wire.KeySelection{Filters: mebibyte}}
	var grants [32]*backend.Grant[*backend.Consumer]
	var err error
	c := w.connect("")
	for i := range grants {
		grants[i], err = c.Consume(open)
		require.NoError(t, err)
	}
	_, err = c.Consume(open)
	require.Equal(t, protocol.CodeLimitExceeded, wire.ErrorFrom(err).Code)
	c = w.connect("")
	_, err = c.Consume(open)
	require.NoError(t, err)
	for err == nil {
		_, err = c.Consume(open)
	}
	require.ErrorIs(t, err, protocol.ErrOverloaded)
	other, err := w.connect("").Consume(open)
	require.NoError(t, err, "two connections cannot take everything")
	other.Close(nil)
	_, err = c.Consume(wire.ConsumeOpen{Topic: 1, Keys: &wire.KeySelection{}})
	require.NoError(t, err, "it has no filters")
	for _, g := range grants {
		g.Close(nil)
	}
	_, err = c.Consume(open)
	require.NoError(t, err)
}

func TestScanningCountsAgainstTheQuota(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := newWorld(t, nil)
		w.Govern(backendtest.EveryRole())
		sum := sha256.Sum256([]byte("acme"))
		require.NoError(t, w.Meta.ChangeIdentity(t.Context(), "acme", func() (*wire.Identity, error) {
			return &wire.Identity{
				Name: "acme", Rules: backendtest.EveryRole()["consume"], Quota: wire.Quota{BytesPerSecond: 1000},
				Credentials: []wire.Credential{{Name: "one", Proof: protocol.ProofToken, Hash: sum[:]}},
			}, nil
		}))
		w.Partitions[tp0].Fill(16, 1, 11_000)
		acme := w.connect("acme")
		grant, err := acme.Consume(wire.ConsumeOpen{
			Topic: 1, CreditBytes: 1 << 20, StopAtEnd: true, Keys: &wire.KeySelection{Filters: []wire.KeyFilter{{Text: []byte("none")}}},
		})
		require.NoError(t, err)
		defer grant.Close(nil)
		c, err := grant.Open(t.Context())
		require.NoError(t, err)
		defer c.Close()
		began := time.Now()
		require.NoError(t, c.Fill(&framesink.Sink{}))
		acme.Fetch(t.Context()) // the end of the stream does not wait, but the next read does
		require.InDelta(t, 10, time.Since(began).Seconds(), 1, "a sixteenth of the log, less the burst")
	})
}
