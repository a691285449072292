package broker

import (
	"context"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/trunkline/trunkline/client"
	"github.com/trunkline/trunkline/internal/archive/promotion"
	"github.com/trunkline/trunkline/internal/engine/state"
	"github.com/trunkline/trunkline/internal/objectstore/objectstoretest"
	"github.com/trunkline/trunkline/protocol"
)

// leasedSites returns two sites under a lease, with the topic "bulk" of one partition.
func leasedSites(t *testing.T) (w *siteWorld, a, b testSite) {
	w, a, b = twoSites(t, 1, func(c *Config) { c.Archive.Lease = 20 * time.Second })
	_, err := w.connect(a).Admin().CreateTopic(t.Context(), "bulk", client.TopicSpec{Partitions: 1, Replicas: 1})
	require.NoError(t, err)
	w.flood(a, 1)
	w.awaitCopied(a, b)
	return w, a, b
}

// flood publishes up to n records to "bulk" within 15 s, and returns the end of the log.
func (w *siteWorld) flood(s testSite, n int) protocol.Offset {
	ctx, cancel := context.WithTimeout(w.t.Context(), 15*time.Second)
	defer cancel()
	c := w.connect(s)
	p, err := c.Producer(ctx, "bulk")
	require.NoError(w.t, err)
	for i := 0; i < n && err == nil; i++ {
		err = p.Send(ctx, client.Record{}, nil)
	}
	p.Flush(ctx)
	c.Close(ctx)
	b := s[0].broker.Load()
	topic, _ := b.meta.Image().TopicNamed("bulk")
	return b.endOf(topic.Partitions[0].Shard)
}

func TestAPromotionUnderALeaseSkipsOnlyTheReservedOffsets(t *testing.T) {
	skipIfShort(t)
	simulate(t, func(t *testing.T) {
		w, a, b := leasedSites(t)
		a.setStore(false)
		lost := w.flood(a, 1_100_000)
		require.Greater(t, lost, protocol.Offset(900_000), "publishing continues without the store")
		w.promote(promotion.Options{Site: "b", Force: true})
		first := w.flood(b, 1) - 1
		require.Greater(t, first, lost)
		require.EqualValues(t, 1_000_001, first)
	})
}

func TestAStalledBackupGivesUpTheReservations(t *testing.T) {
	skipIfShort(t)
	simulate(t, func(t *testing.T) {
		w, a, b := leasedSites(t)
		a.refuse(func(c objectstoretest.Call) bool {
			return strings.HasPrefix(c.Name, "commands/") || strings.HasPrefix(c.Name, "bases/")
		})
		require.EqualValues(t, 1_100_001, w.flood(a, 1_100_000), "the lease is renewed, so publishing continues")
		a.setStore(false)
		w.promote(promotion.Options{Site: "b", Force: true})
		require.EqualValues(t, state.OffsetStep+1, w.flood(b, 1))
	})
}
