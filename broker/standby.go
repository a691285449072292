package broker

import (
	"context"
	"crypto/sha256"
	"errors"
	"fmt"
	"net/http"
	"slices"
	"sync/atomic"
	"time"

	"github.com/trunkline/trunkline/broker/internal/backup/replay"
	"github.com/trunkline/trunkline/broker/internal/backup/site"
	"github.com/trunkline/trunkline/broker/internal/monitor/admin"
	"github.com/trunkline/trunkline/internal/archive/promotion"
	"github.com/trunkline/trunkline/internal/engine/access"
	"github.com/trunkline/trunkline/internal/readiness"
	"github.com/trunkline/trunkline/internal/xslices"
	"github.com/trunkline/trunkline/protocol"
	"github.com/trunkline/trunkline/protocol/wire"
)

var errStandby = protocol.Errorf(protocol.CodeUnavailable, readiness.Standby)

// Standby reports whether the broker follows the archive of another site instead of serving clients. That does not
// change while it is open: [Broker.Run] returns [ErrRestart] when it must.
func (b *Broker) Standby() bool { return b.standby.Load() != nil }

// openStandby starts a broker that has no Raft and no listener but those for HTTP. It loads the certificates and the
// tokens, so that a mistake in them shows before a promotion.
func (b *Broker) openStandby(ctx context.Context) error {
	c := b.cfg
	if err := b.dir.CheckMounts(); err != nil {
		return err
	}
	if err := b.dir.BecomeStandby(); err != nil {
		return err
	}
	if err := replay.Demote(c.machine.FS, c.DataDir, clusterID(c.Cluster)); err != nil {
		return fmt.Errorf("become a standby: %w", err)
	}
	if err := runSteps(ctx, b.checkDisk, b.openCertificates, b.readCredentials); err != nil {
		return err
	}
	describeAll := b.listenerDescriber()
	b.listeners = b.listenersOf(wire.ListenerHTTP)
	if err := b.bindTCP(ctx); err != nil {
		return err
	}
	if portZero(b.self.Admin) {
		b.self.Admin = b.ListenerAddr(wire.ListenerHTTP, "")
	}
	standby := site.NewStandby(site.StandbyConfig{
		Config: b.siteConfig(describeAll), Replay: b.replayConfig(b.archive), ForgetAfter: c.Moves.RepairAfter,
		Size:     max(1, len(c.seedAddrs())),
		Activate: b.activateDir,
	})
	b.standby.Store(standby)
	b.probe.parts = []probeTarget{{"the standby", func() error { standby.Status(); return nil }}}
	if err := b.serveStandby(); err != nil {
		return err
	}
	b.wg.Go(func() {
		err := standby.Run(b.ctx)
		if err == nil {
			err = fmt.Errorf("%w to serve clients, because site %s is active", ErrRestart, c.Archive.Site)
		}
		b.fail(err)
	})
	b.wg.Go(func() { b.certs.FollowRotation(b.ctx) })
	b.wg.Go(func() {
		if err := b.disk.Run(b.ctx, b.reg, func(bool, bool) {}); err != nil {
			b.fail(err)
		}
	})
	b.log.Info("broker is a standby", "site", c.Archive.Site, "admin", b.self.Admin, "version", Version)
	return nil
}

func (b *Broker) serveStandby() error {
	gate, err := b.standbyGate()
	if err != nil {
		return err
	}
	proxies, _ := b.cfg.TrustedProxies() // Validate checked them
	for _, l := range b.listeners {
		cfg := b.httpConfig(l, admin.Config{
			Login: b.cfg.AdminLogin, Profiles: b.cfg.AdminProfiles, Governed: func() bool { return true },
			Alive: b.Alive, Ready: b.Ready, Synced: b.Synced, CaughtUp: b.CaughtUp, Page: b.standbyPage,
			Gatherer: b.metrics, Register: b.reg, Log: b.log, TrustedProxies: proxies, Budgets: b.budgets.http,
			Console: http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) {
				w.Header().Set("Retry-After", "1")
				http.Error(w, errStandby.Message, http.StatusServiceUnavailable)
			}),
			Authorize: func(ctx context.Context, remote, token string, role protocol.Role) error {
				switch who, err := gate.AdmitOn(l.logins(), gate.ExamineFrom(ctx, remote, []byte(token), nil)); {
				case err != nil:
					return err
				case who.Identity == access.Anybody:
					return protocol.Errorf(protocol.CodeUnauthorized, "a token of this cluster is needed here")
				case !who.Rights.All() && (role != protocol.RoleObserve || !who.Rights.Observes()):
					return protocol.Errorf(protocol.CodeForbidden, "%s may not %s the cluster", who.Identity, role)
				}
				return nil
			},
		})
		b.onClose(l.listenKey, admin.Start(l.port, cfg).Close)
	}
	return nil
}

// standbyGate accepts the tokens in this broker's files, and the credentials in the metadata that it has replayed.
func (b *Broker) standbyGate() (*access.Gate, error) {
	own, err := b.dir.OperatorToken()
	if err != nil {
		return nil, err
	}
	var operators atomic.Pointer[[][sha256.Size]byte]
	set := func(tokens [][]byte) {
		operators.Store(new(xslices.Map(append(slices.Clone(tokens), own), access.TokenSum)))
	}
	set(b.tokenFile.Tokens)
	b.wg.Go(func() { b.tokenFile.Watch(b.ctx, b.log, set) })
	b.wg.Go(func() { b.certs.WatchRevocations(b.ctx, func() {}) }) // Each request checks its certificate.
	tables := access.NewTableCache(func() *access.State { return b.standby.Load().Status().Rights }, func(string) bool { return false })
	return access.NewGate(access.GateConfig{Table: tables.Table, Operators: func() [][sha256.Size]byte { return *operators.Load() }}), nil
}

// following returns nil if a standby is close to the end of the archive.
func following(s site.Status) error {
	switch {
	case s.Problem != "":
		return errors.New("the standby cannot follow the archive: its log and its status page say why")
	case s.Seq == 0:
		return errors.New("the standby is restoring the archive")
	case s.Lag() > promotion.MaxLag:
		return fmt.Errorf("the standby is %v behind the archive", s.Lag().Round(time.Second))
	}
	return nil
}

// standbyPage returns the status page. Only a trusted reader sees the problem, because its text may name topics.
func (b *Broker) standbyPage(trusted bool) string {
	s, c := b.standby.Load().Status(), b.cfg
	text := fmt.Sprintf("Broker %d of cluster %s is a standby in site %s, and serves no clients.\n\n", c.Broker, c.Cluster, c.Archive.Site)
	if s.Active != "" {
		text += fmt.Sprintf("Active site: %s\nCut:         %d of %d\nLag:         %v\n", s.Active, max(s.Seq, s.Progress.Cut), s.Latest, s.Lag())
	}
	if s.Seq == 0 {
		text += fmt.Sprintf("Restored:    %d MiB\n", s.Progress.Bytes>>20)
	}
	if s.Problem != "" {
		if !trusted && (s.Rights.On || c.Auth.AccessControl) {
			s.Problem = "it cannot follow the archive; send a token to see why"
		}
		text += "Problem:     " + s.Problem + "\n"
	}
	for _, dir := range replay.Unreplicated(c.machine.FS, b.dir.File("partitions")) {
		text += "\nThis broker may have records that the active site lacks. Export them with:\n  trunklined salvage " + dir + " --out DIR\n"
	}
	return text
}
