package broker

import (
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/trunkline/trunkline/broker/internal/backup/archiver"
	"github.com/trunkline/trunkline/internal/archive/promotion"
	"github.com/trunkline/trunkline/internal/objectstore/objectstoretest"
)

func withoutLease(c *Config) { c.Archive.NoLease = true }

func (s testSite) awaitLease(lease time.Duration) {
	s.await("has its lease", func(b *Broker) bool { return !b.Standby() && b.archiver.Lease() == lease })
}

func TestAStandbyTurnsTheLeaseOn(t *testing.T) {
	simulate(t, func(t *testing.T) {
		w, a := siteWithCalls(t, 3)
		a[2:].stop()
		b, finish := w.configure("b", 1), w.keepPublishing(a[:2])
		time.Sleep(5 * time.Second)
		b.start()
		a[:2].awaitLease(archiver.StandbyLease)
		_, pause := finish()
		require.Less(t, pause, 2*time.Second, "clients notice nothing")

		c := w.connect(a[:2])
		a.setStore(false)
		require.NoError(t, publishCall(t.Context(), c, "within the lease", time.Second))
		require.EqualValues(t, archiver.StandbyLease.Milliseconds(), w.promote(promotion.Options{Site: "b", Force: true}).Timeline.WaitMs)
		require.Error(t, publishCall(t.Context(), c, "late", time.Second))

		// The lease outlives a restart, and binds a broker that has missed it.
		a.stop()
		a.start()
		a.awaitLease(archiver.StandbyLease)
		require.Error(t, publishCall(t.Context(), w.connect(a), "restarted", 5*time.Second))
		b.awaitLease(archiver.StandbyLease)
	})
}

func TestTheLeaseEndsWithTheStandbyOrByASetting(t *testing.T) {
	simulate(t, func(t *testing.T) {
		w, a, b := twoSites(t, 1)
		a.awaitLease(archiver.StandbyLease)
		b.stop()
		a.stop()
		_, mount := a.unmount()
		a.start()
		time.Sleep(time.Minute)
		require.Contains(t, a[0].get("/readyz", ""), "no lease", "an empty store does not show that the standby is gone")

		a.stop()
		withoutLease(&a[0].cfg)
		a.start()
		a.awaitServing()
		w.publish(a, "during the outage")
		a.stop()
		a[0].cfg.Archive.NoLease = false
		mount()
		a.start()
		a.awaitServing()

		require.NoError(t, promotion.Forget(t.Context(), w.tool, "b", 1))
		a.awaitLease(0)
		cut, err := w.tool.Latest(t.Context())
		require.NoError(t, err)
		require.Zero(t, cut.LeaseMs, "a later promotion must not count on the lease")
		a.setStore(false)
		time.Sleep(2 * archiver.StandbyLease)
		w.publish(a, "without a standby")
	})
}

func TestAnIdleSitePollsRarelyAndStillNoticesPromotions(t *testing.T) {
	skipIfShort(t)
	simulate(t, func(t *testing.T) {
		w, a, at := siteWithMistake(t, 3)
		time.Sleep(promotion.IdleAfter + time.Minute)
		var followers, sites atomic.Int64
		leader := a[0].broker.Load().meta.Leader()
		a.refuse(func(objectstoretest.Call) bool { followers.Add(1); return false })
		a[leader-1 : leader].refuse(func(c objectstoretest.Call) bool {
			if strings.HasPrefix(c.Name, "sites/") || strings.HasPrefix(c.Name, "promotion/") {
				sites.Add(1)
			}
			return false
		})
		time.Sleep(2 * promotion.IdlePoll)
		require.Zero(t, followers.Load())
		require.LessOrEqual(t, sites.Load(), int64(2))

		_, err := promotion.Promote(t.Context(), w.tool, promotion.Options{Site: "a", Force: true, At: at})
		require.NoError(t, err)
		time.Sleep(promotion.IdlePoll)
		a.awaitServing()
		w.requireValues(a, "kept")

		time.Sleep(promotion.IdleAfter + time.Minute)
		b := w.configure("b", 1)
		b.start()
		_, err = promotion.Promote(t.Context(), w.tool, promotion.Options{Site: "b"})
		require.NoError(t, err)
	})
}
