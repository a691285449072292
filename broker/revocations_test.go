package broker

import (
	"context"
	"slices"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/trunkline/trunkline/broker/internal/cluster/datadir"
	"github.com/trunkline/trunkline/broker/internal/cluster/meta"
	"github.com/trunkline/trunkline/broker/internal/raft/raftnode"
	"github.com/trunkline/trunkline/client"
	"github.com/trunkline/trunkline/internal/archive"
	"github.com/trunkline/trunkline/internal/archive/promotion"
	"github.com/trunkline/trunkline/internal/objectstore"
	"github.com/trunkline/trunkline/internal/objectstore/objectstoretest"
	"github.com/trunkline/trunkline/protocol"
	"github.com/trunkline/trunkline/protocol/wire"
)

// setObserver creates an identity whose token is its name.
func setObserver(t *testing.T, b *Broker, name string) {
	id := &wire.Identity{
		Name: name, Rules: []wire.Rule{{Role: protocol.RoleObserve}},
		Credentials: []wire.Credential{{Name: "token", Proof: protocol.ProofToken, Hash: sumOf([]byte(name))}},
	}
	require.NoError(t, b.meta.ChangeIdentity(t.Context(), name, func() (*wire.Identity, error) { return id, nil }))
}

func deleteIdentity(t *testing.T, b *Broker, name string) {
	var none *wire.Identity
	require.NoError(t, b.meta.ChangeIdentity(t.Context(), name, func() (*wire.Identity, error) { return none, nil }))
}

// requireAdmitted checks which of the tests' observers each broker of a site admits, and that its own context works.
func (s testSite) requireAdmitted(want ...string) {
	for _, n := range s {
		b := n.broker.Load()
		own, err := b.dir.OperatorToken()
		require.NoError(n.t, err)
		for _, token := range []string{string(own), "kept", "leaver", "second", "intruder"} {
			c, err := connect(n.t.Context(), []string{b.Addr()}, trust(b), client.WithToken([]byte(token)))
			if token != string(own) && !slices.Contains(want, token) {
				require.ErrorIs(n.t, err, client.ErrUnauthorized, token)
				continue
			}
			require.NoError(n.t, err, token)
			c.Close(n.t.Context())
		}
	}
}

// rewindable returns a site with access control off and three observers, and a time at which it was so.
func rewindable(t *testing.T, size int, changes ...func(*Config)) (w *siteWorld, a testSite, at time.Time) {
	w = newSiteWorld(t)
	a = w.configure("a", size, changes...)
	a.start()
	a.awaitServing()
	a.await("has an archive", func(b *Broker) bool { return b.meta.Image().Timeline.ID != "" })
	for _, name := range []string{"kept", "leaver", "second"} {
		setObserver(t, a[0].broker.Load(), name)
	}
	w.awaitCopied(a, nil)
	defer time.Sleep(time.Second)
	return w, a, time.Now()
}

// dismiss deletes an identity, lets an intruder in, and turns access control on.
func (w *siteWorld) dismiss(a testSite, name string) {
	b := a[0].broker.Load()
	deleteIdentity(w.t, b, name)
	setObserver(w.t, b, "intruder")
	require.NoError(w.t, b.meta.SwitchAccess(w.t.Context(), true))
	w.awaitCopied(a, nil)
}

func TestRewindsKeepRevocations(t *testing.T) {
	simulate(t, func(t *testing.T) {
		w, a, _ := rewindable(t, 3)
		ctx, ended, open := t.Context(), meta.SessionID{1}, meta.SessionID{2}
		for _, id := range []meta.SessionID{ended, open} {
			require.NoError(t, a[0].broker.Load().meta.BeginSession(ctx, id, "kept", []byte("data"), time.Hour, time.Hour))
		}
		at, _ := time.Parse(time.RFC3339Nano, archivedMoment())
		require.NoError(t, a[0].broker.Load().meta.EndSession(ctx, ended))
		w.dismiss(a, "leaver")
		first := w.promote(promotion.Options{Site: "a", Force: true, At: at}).Timeline
		a.awaitServing()
		a.requireAdmitted("kept", "second")
		for id, want := range map[meta.SessionID]bool{ended: false, open: true} {
			_, valid := a[1].broker.Load().meta.UseSession(ctx, id, time.Hour)
			require.Equal(t, want, valid)
		}
		told, err := w.tool.Revocations(ctx, first)
		require.NoError(t, err)
		require.Equal(t, []string{"access control was turned on", "leaver: the identity was deleted", "console sessions have ended: 1"}, told.Notes)

		setObserver(t, a[0].broker.Load(), "intruder")
		w.awaitCopied(a, nil)
		deleteIdentity(t, a[0].broker.Load(), "second") // The archive does not have this yet.
		second := w.promote(promotion.Options{Site: "a", Force: true, At: at}).Timeline
		a.awaitServing()
		a.requireAdmitted("kept")

		// A standby that comes later reaches the same state, although the abandoned cuts are gone.
		a.stop()
		for seq := second.Parent + 1; seq <= second.RevokedThrough; seq++ {
			require.NoError(t, w.store.Delete(ctx, archive.CutName(seq)))
		}
		b := w.configure("b", 1)
		b.start()
		b.awaitFollowing()
		w.promote(promotion.Options{Site: "b", Force: true})
		b.awaitServing()
		b.requireAdmitted("kept")
	})
}

func TestTheMetadataGetsABaseAfterARewind(t *testing.T) {
	simulate(t, func(t *testing.T) {
		w, a, at := rewindable(t, 1)
		w.dismiss(a, "leaver")
		timeline := w.promote(promotion.Options{Site: "a", Force: true, At: at}).Timeline
		a.await("uploads a base", func(b *Broker) bool {
			s, err := w.tool.State(b.ctx, 0)
			return err == nil && s.Groups[raftnode.MetaShard].Base != nil && s.Groups[raftnode.MetaShard].Base.Index >= timeline.FirstIndex()
		})
	})
}

func TestARewindRevivesRightsOnlyOnRequest(t *testing.T) {
	simulate(t, func(t *testing.T) {
		w, a, at := rewindable(t, 1, func(c *Config) { *c = upTo(*c, meta.LevelSafeguards) })
		w.dismiss(a, "leaver")
		o := promotion.Options{Site: "a", Force: true, At: at}
		_, err := promotion.Promote(t.Context(), w.tool, o)
		require.ErrorContains(t, err, "--revive-revoked-rights", "the previous release cannot keep revocations")

		a.stop()
		a[0].cfg = upTo(a[0].cfg, meta.LevelRelease05)
		a.start()
		a.awaitServing()
		time.Sleep(5 * time.Second)
		w.promote(o)
		a.awaitServing()
		a.requireAdmitted("kept", "second")
		require.Equal(t, meta.LevelSafeguards, a[0].broker.Load().meta.Image().Level)

		o.ReviveRevokedRights = true
		w.promote(o)
		a.awaitServing()
		require.NoError(t, a[0].broker.Load().meta.SwitchAccess(t.Context(), true))
		a.requireAdmitted("kept", "leaver", "second")
	})
}

func TestARewindKeepsTheRevocationsBeforeDamage(t *testing.T) {
	simulate(t, func(t *testing.T) {
		w, a, at := rewindable(t, 1)
		w.dismiss(a, "leaver")
		intact := w.store.Names("commands/")
		w.dismiss(a, "second")
		a.stop()
		for _, name := range w.store.Names("commands/")[len(intact):] {
			require.NoError(t, w.store.Delete(t.Context(), name))
		}
		result, err := promotion.Promote(t.Context(), w.tool, promotion.Options{Site: "a", Force: true, At: at})
		require.NoError(t, err)
		a.start()
		a.awaitServing()
		a.requireAdmitted("kept", "second")
		told, err := w.tool.Revocations(t.Context(), result.Timeline)
		require.NoError(t, err)
		require.Less(t, told.Cut, result.Timeline.RevokedThrough)
	})
}

func TestACopyKeepsRevocations(t *testing.T) {
	simulate(t, func(t *testing.T) {
		d := newDrill(t, 1, func(c *Config) { c.Auth.AccessControl = true })
		setObserver(t, d.original.any(), "kept")
		setObserver(t, d.original.any(), "leaver")
		at := archivedMoment()
		deleteIdentity(t, d.original.any(), "leaver")
		archivedMoment()
		p := d.target()
		cfg := d.alone(p)
		cfg.Restore.At = at
		p.openTogether(cfg)
		_, err := p.login(1, []byte("leaver"))
		require.ErrorIs(t, err, protocol.ErrUnauthorized)
		_, err = p.login(1, []byte("kept"))
		require.NoError(t, err)
		require.Equal(t, 1, p.log.count("leaver: the identity was deleted"))
	})
}

func TestASurvivorThatMissedARevocation(t *testing.T) {
	simulate(t, func(t *testing.T) {
		r := newArchiverRig(t, 3, func(c *Config) { c.Auth.AccessControl = true })
		setObserver(t, r.any(), "kept")
		setObserver(t, r.any(), "leaver")
		r.awaitIdentities(5)
		r.flush()
		r.close(3)
		deleteIdentity(t, r.any(), "leaver")
		r.flush()
		r.closeAll()
		cfg := r.configure(r.founder(3))
		store := &objectstoretest.Faulty{Store: cfg.machine.Store(cfg.Archive.URL)}
		up, repair := context.WithCancel(t.Context())
		store.Intercept = func(_ context.Context, _ objectstoretest.Call, do func() error) error {
			if up.Err() == nil {
				return context.DeadlineExceeded
			}
			return do()
		}
		cfg.machine.Store = func(string) objectstore.Store { return store }
		r.open(cfg)
		_, err := r.login(3, []byte("leaver"))
		require.ErrorIs(t, err, protocol.ErrUnavailable, "the broker cannot know what it has missed")
		require.ErrorIs(t, r.any().backend.Authorize(t.Context(), "", "leaver", protocol.RoleObserve), protocol.ErrUnavailable)

		_, err = r.recoverWithout(false, 1, 2)
		require.ErrorContains(t, err, "--revive-revoked-rights")
		repair()
		result, err := r.recoverWith(client.RecoverOptions{Source: wire.RecoverFromSurvivors}, 1, 2)
		require.NoError(t, err)
		require.Equal(t, []string{"leaver: the identity was deleted"}, result.Revoked)
		r.await("admits clients", func() bool { _, err := r.login(3, []byte("kept")); return err == nil })
		_, err = r.login(3, []byte("leaver"))
		require.ErrorIs(t, err, protocol.ErrUnauthorized)
	})
}

func TestARecoveryDoesNotTakeAVanishedArchiveForAnEmptyOne(t *testing.T) {
	simulate(t, func(t *testing.T) {
		r := newArchiverRig(t, 3, func(c *Config) { c.Auth.AccessControl = true })
		r.flush()
		time.Sleep(2 * time.Second) // All brokers learn of the cut.
		r.closeAll()
		keepOnly(t, &r.store, nil)
		r.open(r.configure(r.founder(3)))
		_, err := r.recoverWithout(false, 1, 2)
		require.ErrorContains(t, err, "has vanished")

		require.NoError(t, r.archive.AllowRecreation(t.Context()))
		_, err = r.recoverWithout(false, 1, 2)
		require.NoError(t, err)
	})
}

func TestTheCheckNamesWhatChangesForRevocations(t *testing.T) {
	for level, notes := range map[protocol.Level]int{meta.LevelSafeguards: 2, meta.LevelRelease05: 0} {
		c := checker{Config: Config{Archive: ArchiveConfig{URL: "file:///archive"}}}
		c.identity = datadir.Identity{Level: level, AccessOn: true, Peers: map[protocol.BrokerID]datadir.Peer{1: {}, 2: {}}}
		c.noteRevocationUpgrade()
		require.Len(t, c.notes, notes)
	}
}

func TestARemoteArchiveNeedsAKey(t *testing.T) {
	remote := ArchiveConfig{URL: "s3://backups/calls?endpoint=http://127.0.0.1:1", Site: defaultSite, Retention: time.Hour, Interval: time.Second}
	require.ErrorContains(t, Config{Archive: remote}.validateArchive(), "archive.allow_unencrypted")
	encrypted, confirmed, local := remote, remote, remote
	encrypted.KeyFile, confirmed.AllowUnencrypted, local.URL = "/key", true, "file:///archive"
	for _, c := range []Config{{Archive: encrypted}, {Archive: confirmed}, {Archive: local}, {Restore: RestoreConfig{URL: remote.URL}}} {
		require.NoError(t, c.validateArchive())
	}
}
