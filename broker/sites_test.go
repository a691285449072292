package broker

import (
	"context"
	"io"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/trunkline/trunkline/broker/internal/cluster/datadir"
	"github.com/trunkline/trunkline/broker/internal/listener/mqtt/mqtttest"
	"github.com/trunkline/trunkline/broker/internal/listener/mqtt/packet"
	"github.com/trunkline/trunkline/internal/archive"
	"github.com/trunkline/trunkline/internal/archive/promotion"
	"github.com/trunkline/trunkline/internal/objectstore/objectstoretest"
)

func createsCut(c objectstoretest.Call) bool {
	return c.Method == "Create" && strings.HasPrefix(c.Name, "cuts/")
}

// connectDevice connects an MQTT client whose will is retained under "offline".
func connectDevice(s testSite) *mqtttest.Client {
	c, will := mqttDialer{t: s[0].t}.tcp(s[0].broker.Load()), mqtttest.Message("offline", "device", 1)
	will.Retain = true
	c.Connect(packet.Login{ClientID: []byte("device"), Clean: true, Will: &packet.Will{Message: will.Message}})
	return c
}

func (w *siteWorld) awaitFinalCut() {
	require.Eventually(w.t, func() bool {
		c, err := w.tool.Latest(w.t.Context())
		return err == nil && c.SealedFor != ""
	}, soon, time.Millisecond)
}

// requestSwitch starts a planned promotion with a tool that dies as soon as it has made its request.
func (w *siteWorld) requestSwitch(site string) {
	ctx, cancel := context.WithCancel(w.t.Context())
	defer cancel()
	tool := testSite{{}}
	tool.refuse(func(c objectstoretest.Call) bool {
		if c.Method == "Put" {
			tool.setStore(false)
			cancel()
		}
		return false
	})
	_, err := promotion.Promote(ctx, archive.New(w.distantStore(time.Millisecond, tool[0]), nil), promotion.Options{Site: site})
	require.ErrorIs(w.t, err, promotion.ErrUnknown)
}

// It also covers litestream#781, in which nothing was backed up after a restore.
func TestSitesSwitchAndSwitchBack(t *testing.T) {
	simulate(t, func(t *testing.T) {
		w, a, b := twoSites(t, 3)
		finish := w.keepPublishing(w.all)
		require.False(t, w.promote(promotion.Options{Site: "b"}).Timeline.Forced)
		a.awaitFollowing()
		time.Sleep(2 * time.Second)
		w.requestSwitch("a")
		a.awaitServing()
		b.awaitFollowing()
		values, pause := finish()
		w.requireValues(a, values...)
		t.Log("longest pause:", pause)
		require.Less(t, pause, 5*time.Second, "in simulated time, this counts only timers and round trips")
		for _, n := range b {
			require.NotContains(t, n.get("/", ""), "salvage")
		}
	})
}

func TestSitesSwitchWhilePartitionsSleep(t *testing.T) {
	simulate(t, func(t *testing.T) {
		w, a, b := twoSites(t, 3, func(c *Config) { c.Topics.SleepAfter = 3 * time.Second })
		w.publish(a, "one")
		time.Sleep(20 * time.Second)
		require.False(t, w.promote(promotion.Options{Site: "b"}).Timeline.Forced)
		a.awaitFollowing()
		w.publish(b, "two")
		time.Sleep(20 * time.Second)
		w.requestSwitch("a")
		a.awaitServing()
		w.requireValues(a, "one", "two")
	})
}

// In nats-server#6552, reversing a mirror copied everything again.
func TestSitesSwitchCopiesNothingBackAndFiresNoWill(t *testing.T) {
	simulate(t, func(t *testing.T) {
		w, a, b := twoSites(t, 1, func(c *Config) { c.MQTT.Listen = free(t) })
		connectDevice(a)
		w.awaitCopied(a, b)
		time.Sleep(3 * time.Second)
		before := w.store.Names("commands/")
		w.publish(a, "one")
		w.awaitCopied(a, b)
		records := slices.DeleteFunc(w.store.Names("commands/"), func(name string) bool { return slices.Contains(before, name) })
		require.NotEmpty(t, records)
		a.refuse(func(c objectstoretest.Call) bool { return slices.Contains(records, c.Name) })

		w.promote(promotion.Options{Site: "b"})
		a.awaitFollowing()
		_, err := dialTCP(a[0].cfg.MQTT.Listen)
		require.Error(t, err)
		time.Sleep(15 * time.Second)
		c := connectDevice(b)
		c.Subscribe("offline", 0)
		time.Sleep(time.Second)
		c.Ping()

		a.refuse(createsCut)
		_, err = promotion.Promote(t.Context(), w.tool, promotion.Options{Site: "a"})
		require.ErrorContains(t, err, "site b stays active")
		time.Sleep(10 * time.Second)
		c = connectDevice(b)
		c.Subscribe("offline", 0)
		time.Sleep(time.Second)
		c.Ping()
		a.refuse(func(c objectstoretest.Call) bool { return slices.Contains(records, c.Name) })
		w.promote(promotion.Options{Site: "a"})
		w.requireValues(a, "one")
	})
}

func TestSitesSwitchIsRefusedOrCalledOff(t *testing.T) {
	skipIfShort(t)
	simulate(t, func(t *testing.T) {
		w, a, b := twoSites(t, 3)
		b[2:].stop()
		_, err := promotion.Promote(t.Context(), w.tool, promotion.Options{Site: "b"})
		require.ErrorContains(t, err, "nothing was changed: broker 3 of site b does not answer")
		require.Zero(t, w.log.count("sealing the cluster"))

		b[2:].start()
		b.refuse(createsCut)
		finish := w.keepPublishing(w.all)
		_, err = promotion.Promote(t.Context(), w.tool, promotion.Options{Site: "b"})
		require.ErrorContains(t, err, "site a stays active")

		// A whole site that restarts while sealed still calls the switch off.
		w.requestSwitch("b")
		w.awaitFinalCut()
		a.stop()
		a.start()
		values, _ := finish()
		b.setStore(true)
		w.publish(a, "last")
		b.awaitFollowing()

		// The standby needs nothing more from a site that has published its final cut.
		b.refuse(createsCut)
		w.requestSwitch("b")
		w.awaitFinalCut()
		w.all.stop()
		b.setStore(true)
		b.start()
		b.awaitServing()
		w.requireValues(b, append(values, "last")...)
	})
}

func TestSitesSwitchSurvivesItsCoordinator(t *testing.T) {
	skipIfShort(t)
	simulate(t, func(t *testing.T) {
		w, a, b := twoSites(t, 3)
		finish := w.keepPublishing(w.all)
		w.requestSwitch("b")
		a[:1].await("is sealed", func(b *Broker) bool { return b.meta.Image().Timeline.SealedFor != "" })
		leader := testSite{a[a[0].broker.Load().meta.Leader()-1]}
		leader.stop()
		b.awaitServing()
		leader.start()
		a.awaitFollowing()
		values, _ := finish()
		w.requireValues(b, values...)
	})
}

func TestSitesForcedPromotionFences(t *testing.T) {
	simulate(t, func(t *testing.T) {
		w, a, b := twoSites(t, 3, withoutLease)
		w.publish(a, "kept")
		w.awaitCopied(a, b)
		a.setStore(false)
		w.publish(a, "lost")
		a[2:].stop()
		b[:1].stop()

		began := time.Now()
		result := w.promote(promotion.Options{Site: "b", Force: true})
		w.publish(b[1:], "new")
		t.Log("serves after:", time.Since(began))
		require.Less(t, time.Since(began), 10*time.Second, "in simulated time, this counts only timers and round trips")
		require.True(t, result.Timeline.Forced)
		require.Len(t, result.Down, 1)
		b[:1].start()
		b.awaitServing()

		a[:1].setStore(true)
		a[:2].await("is told by its peer", (*Broker).Standby)
		a[1:].stop()
		a[1:].start()
		a[1:2].await("remembers without the store", (*Broker).Standby)
		a[2:].await("starts without the store", func(b *Broker) bool { return !b.Standby() })
		a.setStore(true)
		a.awaitFollowing()
		require.Contains(t, a[0].get("/", ""), "trunklined salvage")
		w.promote(promotion.Options{Site: "a"})
		w.requireValues(a, "kept", "new")
	})
}

// The replicas of a broker that is down are restored on the others if they are the only ones.
func TestSitesPromotionWithoutABroker(t *testing.T) {
	skipIfShort(t)
	simulate(t, func(t *testing.T) {
		w := newSiteWorld(t)
		a, b := w.configure("a", 3), w.configure("b", 3)
		w.all.start()
		a.awaitServing()
		w.createTopic(a, "calls", 1)
		finish := w.keepPublishing(a)
		time.Sleep(time.Second)
		values, _ := finish()
		w.awaitCopied(a, b)
		slices.Concat(a, b[2:]).stop()
		require.Len(t, w.promote(promotion.Options{Site: "b", Force: true}).Timeline.Members, 2)
		w.requireValues(b, values...)
		b[2:].start()
		b.awaitServing()
	})
}

func TestSitesRewindInPlace(t *testing.T) {
	skipIfShort(t)
	simulate(t, func(t *testing.T) {
		w := newSiteWorld(t)
		a, b := w.configure("a", 3), w.configure("b", 1)
		w.all.start()
		a.awaitServing()
		w.createTopic(a, "calls", 3)
		w.publish(a, "kept")
		w.awaitCopied(a, b)
		at := time.Now()
		time.Sleep(time.Second)
		w.publish(a, "mistake")
		w.awaitCopied(a, b)
		a[2:].stop()
		w.promote(promotion.Options{Site: "a", Force: true, At: at})

		a[2:].setStore(false)
		a[2:].start()
		time.Sleep(5 * time.Second)
		w.requireValues(a[:2], "kept")
		a[2:].setStore(true)
		a.awaitServing()
		require.True(t, a[0].broker.Load().retentionPaused())
		w.promote(promotion.Options{Site: "b"})
		w.requireValues(b, "kept")
		require.True(t, b[0].broker.Load().retentionPaused(), "the pause outlasts a switch")
	})
}

// The tools are so far from the store that the active site would always be first.
func TestSitesRacingPromotions(t *testing.T) {
	simulate(t, func(t *testing.T) {
		w, a, b := twoSites(t, 1, func(c *Config) { c.Archive.Lease = minArchiveLease })
		c := w.configure("c", 1)
		c.start()
		w.awaitCopied(a, c)
		w.keepPublishing(a)
		slow := archive.New(w.distantStore(600*time.Millisecond, &siteNode{}), nil)
		var errs [2]error
		var racing sync.WaitGroup
		for i, site := range []string{"b", "c"} {
			racing.Go(func() { _, errs[i] = promotion.Promote(t.Context(), slow, promotion.Options{Site: site, Force: true}) })
		}
		if racing.Wait(); errs[0] != nil {
			b, c, errs[0], errs[1] = c, b, errs[1], errs[0]
		}
		require.NoError(t, errs[0])
		require.ErrorIs(t, errs[1], promotion.ErrLost)
		b.awaitServing()
		slices.Concat(a, c).awaitFollowing()
	})
}

func TestSitesLease(t *testing.T) {
	simulate(t, func(t *testing.T) {
		const lease = 10 * time.Second
		w, a, b := twoSites(t, 1, func(c *Config) { c.Archive.Lease, c.MQTT.Listen, c.Kafka.Listen = lease, free(t), free(t) })
		c, both := w.connect(a), w.connect(w.all)
		connectDevice(a)
		a.setStore(false)
		require.NoError(t, publishCall(t.Context(), c, "within the lease", time.Second))
		time.Sleep(lease)
		require.Contains(t, a[0].get("/readyz", ""), "no lease")
		require.Error(t, publishCall(t.Context(), c, "late", time.Second))
		_, err := dialTCP(a[0].cfg.MQTT.Listen)
		require.Error(t, err)
		kafka, err := dialTCP(a[0].cfg.Kafka.Listen)
		require.NoError(t, err)
		defer kafka.Close()
		kafka.SetDeadline(time.Now().Add(time.Second))
		_, err = kafka.Read(make([]byte, 1))
		require.ErrorIs(t, err, io.EOF)
		a.setStore(true)
		w.publish(a, "resumed")
		time.Sleep(2 * leasePoll)
		connectDevice(a).Publish(mqtttest.Message("state", "resumed", 1))
		require.NoError(t, publishCall(t.Context(), both, "before", soon))

		a.setStore(false)
		w.promote(promotion.Options{Site: "b", Force: true})
		require.Error(t, publishCall(t.Context(), c, "twice", time.Second))
		_, err = a[0].broker.Load().meta.InitProducer(t.Context(), "name", "")
		require.ErrorContains(t, err, "no lease")
		require.NoError(t, publishCall(t.Context(), both, "new", soon), "clients leave a site that has no lease")
		b.awaitServing()
	})
}

// In nats-server#8323 and litestream#1515, copying stopped unnoticed.
func TestSitesStandbyShowsItsState(t *testing.T) {
	simulate(t, func(t *testing.T) {
		w, a, b := twoSites(t, 1)
		n := b[0]
		for path, want := range map[string]string{
			"/livez": "^200", "/readyz": "^503 .*standby", "/readyz?synced": "^200", "/readyz?caught-up": "^200", "/api/v1/topics": "^503",
			"/": "Active site: a", "/metrics": `(?s)\ntrunkline_standby 1\n.*\ntrunkline_standby_lag_seconds 0\n`,
		} {
			require.Regexp(t, want, n.get(path, ""), path)
		}
		_, err := dialTCP(n.broker.Load().Addr())
		require.Error(t, err)

		b.stop()
		before := w.store.Names("commands/")
		at := time.Now()
		time.Sleep(time.Second)
		w.publish(a, "damaged")
		w.awaitCopied(a, nil)
		object := w.store.Names("commands/")[len(before)]
		require.NoError(t, w.store.Delete(t.Context(), object))
		token, err := a[0].broker.Load().dir.OperatorToken()
		require.NoError(t, err)
		a.stop()
		n.cfg.AdminLogin = true
		b.start()
		time.Sleep(5 * time.Second)
		require.Regexp(t, "^401", n.get("/", ""))
		require.Regexp(t, "^401", n.get("/metrics", "wrong"))
		require.Regexp(t, "^503", n.get("/readyz?synced", ""))
		require.Contains(t, n.get("/", string(token)), object)
		require.Regexp(t, `\ntrunkline_standby_lag_seconds [1-9]`, n.get("/metrics", string(token)))
		latest, err := w.tool.Latest(t.Context())
		require.NoError(t, err)
		for _, damaged := range []time.Time{{}, latest.Time()} {
			_, err = promotion.Promote(t.Context(), w.tool, promotion.Options{Site: "b", Force: true, At: damaged})
			require.ErrorContains(t, err, object)
		}
		w.promote(promotion.Options{Site: "b", Force: true, At: at})
	})
}

// In nats-server#6206, a mirror stalled silently when its origin was created again.
func TestSitesNeverMixClusters(t *testing.T) {
	simulate(t, func(t *testing.T) {
		w, a, b := twoSites(t, 1, withoutLease)
		w.all.stop()
		again := w.configure("a", 1)
		_, err := Open(t.Context(), again[0].cfg)
		require.ErrorContains(t, err, "the archive already holds a cluster")

		cfg := b[0].cfg
		cfg.Archive = ArchiveConfig{}
		_, err = Open(t.Context(), cfg)
		require.ErrorContains(t, err, "belongs to a standby")

		for _, name := range w.store.Names("") {
			require.NoError(t, w.store.Delete(t.Context(), name))
		}
		c := w.configure("c", 1)
		slices.Concat(again, c).start()
		w.awaitCopied(again, c)
		w.promote(promotion.Options{Site: "c"})
		slices.Concat(a, b).start()
		time.Sleep(3 * time.Second)
		require.Contains(t, b[0].get("/", ""), "does not continue the history")
		w.publish(a, "the archive of another cluster fences nobody")
	})
}

func TestSitesActivationIsRepeatedAfterACrash(t *testing.T) {
	simulate(t, func(t *testing.T) {
		w, a, b := twoSites(t, 1)
		w.publish(a, "kept")
		b.stop()
		standby, err := Open(t.Context(), b[0].cfg)
		require.NoError(t, err)
		w.requestSwitch("b")
		require.ErrorIs(t, standby.Run(t.Context()), ErrRestart)
		require.NoError(t, standby.dir.Update(func(id *datadir.Identity) bool { id.Site.Standby = true; return true }))
		b.start()
		b.awaitServing()
		w.requireValues(b, "kept")
	})
}

func TestSitesWithSeedsChangeTheirBrokers(t *testing.T) {
	skipIfShort(t)
	simulate(t, func(t *testing.T) {
		seeded := func(c *Config) {
			for _, m := range c.Members[:3] {
				c.Seeds = append(c.Seeds, m.Raft)
			}
			c.Members, c.Moves.RepairAfter = c.Members[c.Broker-1:c.Broker], 30*time.Second
			c.Auth.AccessControl, c.Archive.Lease = true, 10*time.Second
		}
		w := newSiteWorld(t)
		a, b := w.configure("a", 3, seeded), w.configure("b", 4, seeded)
		w.all.start()
		a.awaitServing()
		w.awaitCopied(a, b)
		b[3:].stop()
		time.Sleep(time.Minute)
		require.Len(t, w.promote(promotion.Options{Site: "b"}).Timeline.Members, 3)

		b[:3].awaitServing()
		wiped := testSite{a[0], b[0]}
		wiped.stop()
		for _, n := range wiped {
			n.cfg.DataDir = tempDir(t)
		}
		append(wiped, b[3]).start()
		b.awaitServing()
		w.promote(promotion.Options{Site: "a"})
		b.awaitFollowing()
	})
}
