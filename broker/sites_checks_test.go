package broker

import (
	"crypto/rand"
	"errors"
	"path/filepath"
	"slices"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/trunkline/trunkline/broker/internal/backup/replay"
	"github.com/trunkline/trunkline/broker/internal/storage/storefs"
	"github.com/trunkline/trunkline/client"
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

func TestASwitchNeedsAStandbyThatClientsCanUse(t *testing.T) {
	simulate(t, func(t *testing.T) {
		tokens := filepath.Join(tempDir(t), "tokens")
		require.NoError(t, storefs.WriteFileAtomic(host.FS, tokens, []byte(strings.Repeat("t", 32))))
		w, a, b := twoSites(t, 1, func(c *Config) { c.Kafka.Listen, c.MQTT.Listen = free(t), free(t) })
		right := b[0].cfg
		for want, change := range map[string]func(*Config){
			"has a certificate of the CA":                 func(c *Config) { c.TLS.DevDir = tempDir(t) },
			"has no listener kafka.listen without TLS":    func(c *Config) { c.Kafka.TLS = true },
			"has no listener mqtt.listen":                 func(c *Config) { c.MQTT.Listen = "" },
			"does not accept messages for mqtt.topic":     func(c *Config) { c.MQTT.Topic = "other" },
			"does not accept clients without credentials": func(c *Config) { c.Auth.TokensFile = tokens },
		} {
			b.stop()
			b[0].cfg = right
			change(&b[0].cfg)
			b.start()
			time.Sleep(3 * time.Second)
			_, err := promotion.Promote(t.Context(), w.tool, promotion.Options{Site: "b"})
			require.ErrorIs(t, err, promotion.ErrClients)
			require.ErrorContains(t, err, want)
			require.Contains(t, w.plan(promotion.Options{Site: "b", Force: true}).Warnings[0], want)
		}

		// The tool of release 0.4 has no preflight.
		request := promotion.Request{ID: "id", From: a[0].broker.Load().meta.Image().Timeline.ID, Site: "b", ExpiresMs: time.Now().Add(time.Minute).UnixMilli()}
		require.NoError(t, w.tool.PutDocument(t.Context(), "promotion/request", request))
		time.Sleep(5 * time.Second)
		answer, err := promotion.ReadAnswer(t.Context(), w.tool)
		require.NoError(t, err)
		require.Contains(t, answer.Waiting, "could not use site b")
		require.Zero(t, w.log.count("sealing the cluster"))

		w.promote(promotion.Options{Site: "b", IgnoreClients: true})
	})
}

// plan returns the result of a dry run.
func (w *siteWorld) plan(o promotion.Options) (plan *promotion.Plan) {
	w.t.Helper()
	o.DryRun, o.OnPlan = true, func(p *promotion.Plan) error { plan = p; return nil }
	result, err := promotion.Promote(w.t.Context(), w.tool, o)
	require.NoError(w.t, err)
	require.Nil(w.t, result.Timeline)
	return plan
}

func TestAPromotionChangesNothingUntilItsPlanIsAccepted(t *testing.T) {
	simulate(t, func(t *testing.T) {
		w, a, b := twoSites(t, 1)
		at := time.Now()
		time.Sleep(time.Second)
		w.publish(a, "mistake")
		w.awaitCopied(a, b)
		declined := errors.New("declined")
		for _, o := range []promotion.Options{{Site: "b"}, {Site: "b", Force: true}, {Site: "a", Force: true, At: at}} {
			require.Empty(t, w.plan(o).Warnings)
			o.OnPlan = func(*promotion.Plan) error { return declined }
			_, err := promotion.Promote(t.Context(), w.tool, o)
			require.ErrorIs(t, err, declined)
		}
		require.False(t, w.plan(promotion.Options{Site: "a", Force: true, At: at}).Moment.After(at))

		// What was checked before a long wait for the answer is checked again.
		o := promotion.Options{Site: "b", Force: true, OnPlan: func(*promotion.Plan) error { b.stop(); time.Sleep(time.Minute); return nil }}
		_, err := promotion.Promote(t.Context(), w.tool, o)
		require.ErrorContains(t, err, "does not answer")
		_, err = promotion.Promote(t.Context(), w.tool, promotion.Options{Site: "b", DryRun: true})
		require.ErrorContains(t, err, "does not answer")
		w.requireValues(a, "mistake")

		b.start()
		o.OnPlan = func(*promotion.Plan) error { time.Sleep(5 * time.Minute); return nil }
		_, err = promotion.Promote(t.Context(), w.tool, o)
		require.NoError(t, err)
	})
}

// setAside returns the partitions that a site has kept for a salvage.
func (s testSite) setAside() (dirs []string) {
	for _, n := range s {
		for _, dir := range replay.Unreplicated(host.FS, filepath.Join(n.cfg.DataDir, "partitions")) {
			dirs = append(dirs, storefs.Glob(host.FS, dir, "*")...)
		}
	}
	return dirs
}

func TestARewindSetsAsideOnlyWhatTheArchiveLacks(t *testing.T) {
	for name, c := range map[string]struct {
		mishap func(w *siteWorld, a testSite)
		aside  int
	}{
		"nothing": {func(*siteWorld, testSite) {}, 0},
		"an election": {func(_ *siteWorld, a testSite) {
			a.setStore(false)
			a[:1].stop()
			time.Sleep(3 * time.Second)
		}, 0},
		"a record": {func(w *siteWorld, a testSite) {
			a.setStore(false)
			w.publish(a, "unarchived")
			time.Sleep(time.Second)
		}, 3},
		"an object": {func(w *siteWorld, a testSite) {
			before := w.store.Names("commands/")
			w.publish(a, "mistake") // The same key goes to the same partition.
			w.awaitCopied(a, nil)
			keepOnly(w.t, &w.store, slices.Concat(before, w.store.Names("cuts/"), w.store.Names("sites/"), w.store.Names("bases/")))
		}, 3},
	} {
		t.Run(name, func(t *testing.T) {
			simulate(t, func(t *testing.T) {
				w, a, at := siteWithMistake(t, 3)
				c.mishap(w, a)
				a.stop()
				_, err := promotion.Promote(t.Context(), w.tool, promotion.Options{Site: "a", Force: true, At: at})
				require.NoError(t, err)
				a.setStore(true)
				a.start()
				a.awaitServing()
				w.requireValues(a, "kept")
				require.Len(t, a.setAside(), c.aside)
			})
		})
	}
}

// diskWithRoom reports the free space that a test sets.
type diskWithRoom struct {
	storefs.FS
	free *atomic.Uint64
}

func (d diskWithRoom) Space(name string) (storefs.Volume, error) {
	return storefs.Volume{Path: name, Free: d.free.Load(), Total: 1 << 30}, nil
}

func TestARewindIsRefusedWithoutRoom(t *testing.T) {
	simulate(t, func(t *testing.T) {
		var free atomic.Uint64
		free.Store(1 << 30)
		w, a, _ := siteWithMistake(t, 1, func(c *Config) { c.machine.FS = diskWithRoom{host.FS, &free} })
		c, value := w.connect(a), make([]byte, 512<<10)
		for range 24 {
			rand.Read(value)
			_, err := c.Publish(t.Context(), "calls", client.Record{Value: value})
			require.NoError(t, err)
		}
		w.awaitCopied(a, nil)
		o := promotion.Options{Site: "a", Force: true, At: time.Now()}
		free.Store(6 << 20)
		finish := w.keepPublishing(a)
		time.Sleep(5 * time.Second)
		_, err := promotion.Promote(t.Context(), w.tool, o)
		require.ErrorIs(t, err, promotion.ErrDisk)
		require.ErrorContains(t, err, "stop their clients")

		finish()
		time.Sleep(5 * time.Second)
		w.promote(o)
		require.Empty(t, a.setAside())
	})
}
