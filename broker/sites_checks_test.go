package broker

import (
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/trunkline/trunkline/internal/archive"
	"github.com/trunkline/trunkline/internal/archive/promotion"
)

// siteWithMistake returns a site whose topic "calls" has a record from before a time, and one from after it.
func siteWithMistake(t *testing.T, size int, changes ...func(*Config)) (w *siteWorld, a testSite, at time.Time) {
	w = newSiteWorld(t)
	a = w.configure("a", size, changes...)
	a.start()
	a.awaitServing()
	w.createTopic(a, "calls", size)
	w.publish(a, "kept")
	w.awaitCopied(a, nil)
	at = time.Now()
	time.Sleep(time.Second)
	w.publish(a, "mistake")
	w.awaitCopied(a, nil)
	return w, a, at
}

func TestAStandbyWithTheActiveSitesNameWritesNothing(t *testing.T) {
	simulate(t, func(t *testing.T) {
		w, a, at := siteWithMistake(t, 1)
		twin := w.configure("a", 1, func(c *Config) { c.Archive.Standby = true })
		_, err := Open(t.Context(), twin[0].cfg)
		require.ErrorContains(t, err, `"a" is the name of the active site`)

		// Without the store, it cannot know that at its start.
		twin.setStore(false)
		standby, err := Open(t.Context(), twin[0].cfg)
		require.NoError(t, err)
		twin.setStore(true)
		require.ErrorIs(t, standby.Run(t.Context()), ErrRestart)
		_, err = Open(t.Context(), twin[0].cfg)
		require.ErrorContains(t, err, `"a" is the name of the active site`)

		w.promote(promotion.Options{Site: "a", Force: true, At: at})
		w.requireValues(a, "kept")
	})
}

// Standbys of release 0.4 have written such reports.
func TestARewindChecksItsMembers(t *testing.T) {
	simulate(t, func(t *testing.T) {
		w, a, at := siteWithMistake(t, 1)
		stranger := promotion.Report{Site: "a", Member: archive.Member{Broker: 1, DirID: "other"}, Levels: a[0].broker.Load().cfg.levels}
		require.NoError(t, stranger.Put(t.Context(), w.tool))
		o := promotion.Options{Site: "a", Force: true, At: at}
		_, err := promotion.Promote(t.Context(), w.tool, o)
		require.ErrorContains(t, err, "only 0 of the 1 brokers")

		// The tool of that release does not check them.
		head := promotion.Head{Archive: w.tool}
		require.NoError(t, head.Refresh(t.Context()))
		state, err := head.State(t.Context())
		require.NoError(t, err)
		_, err = head.Begin(t.Context(), archive.Timeline{ID: "without it"}, state, promotion.Site{Name: "a", Reports: []promotion.Report{stranger}}, state.Cut.Brokers)
		require.NoError(t, err)
		a.await("keeps its replicas", func(b *Broker) bool { return b.Standby() && b.standby.Load().Status().Problem != "" })
		require.Contains(t, a[0].get("/", ""), "keeps its replicas")
	})
}
