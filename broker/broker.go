package broker

import (
	"cmp"
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	"log/slog"
	"sync"
	"sync/atomic"
	"time"

	"github.com/prometheus/client_golang/prometheus"
	"github.com/prometheus/client_golang/prometheus/collectors"

	"github.com/trunkline/trunkline/broker/internal/admission/fairshare"
	"github.com/trunkline/trunkline/broker/internal/admission/pressure"
	"github.com/trunkline/trunkline/broker/internal/auth/audit"
	"github.com/trunkline/trunkline/broker/internal/auth/oidc"
	"github.com/trunkline/trunkline/broker/internal/backend"
	"github.com/trunkline/trunkline/broker/internal/backup/archiver"
	"github.com/trunkline/trunkline/broker/internal/backup/site"
	"github.com/trunkline/trunkline/broker/internal/cluster/certs"
	"github.com/trunkline/trunkline/broker/internal/cluster/controller"
	"github.com/trunkline/trunkline/broker/internal/cluster/datadir"
	"github.com/trunkline/trunkline/broker/internal/cluster/liveness"
	"github.com/trunkline/trunkline/broker/internal/cluster/membership"
	"github.com/trunkline/trunkline/broker/internal/cluster/meta"
	"github.com/trunkline/trunkline/broker/internal/cluster/mover"
	"github.com/trunkline/trunkline/broker/internal/cluster/planner"
	"github.com/trunkline/trunkline/broker/internal/cluster/recovery"
	"github.com/trunkline/trunkline/broker/internal/cluster/upgrade"
	"github.com/trunkline/trunkline/broker/internal/listener/kafka"
	"github.com/trunkline/trunkline/broker/internal/listener/mqtt"
	"github.com/trunkline/trunkline/broker/internal/listener/native"
	"github.com/trunkline/trunkline/broker/internal/monitor/admin"
	"github.com/trunkline/trunkline/broker/internal/monitor/backlog"
	"github.com/trunkline/trunkline/broker/internal/monitor/intervalstats"
	"github.com/trunkline/trunkline/broker/internal/monitor/topicstats"
	"github.com/trunkline/trunkline/broker/internal/peer/leaderclient"
	"github.com/trunkline/trunkline/broker/internal/peer/relay"
	"github.com/trunkline/trunkline/broker/internal/raft/raftnet"
	"github.com/trunkline/trunkline/broker/internal/raft/raftnode"
	"github.com/trunkline/trunkline/broker/internal/transport"
	"github.com/trunkline/trunkline/internal/archive"
	"github.com/trunkline/trunkline/internal/engine/access"
	"github.com/trunkline/trunkline/internal/engine/queue"
	"github.com/trunkline/trunkline/internal/failpoint"
	"github.com/trunkline/trunkline/internal/version"
	"github.com/trunkline/trunkline/protocol"
)

// Version is the version of this release. A build may replace it with a more precise one.
var Version = version.Release

// ErrDecommissioned is wrapped by the error of [Open] or [Broker.Run] if the broker's ID was removed from the cluster.
// Its data directory cannot be used again.
var ErrDecommissioned = membership.ErrDecommissioned

// ErrRestart is wrapped by the error of [Broker.Run] if the broker has closed in order to replace its journal or its
// copy of the metadata, or because a promotion has changed its role. Open it again with the same configuration, as
// trunklined does.
var ErrRestart = errors.New("the broker must restart")

// Broker is a running broker. It is safe for concurrent use.
type Broker struct {
	cfg     Config
	self    Member // addresses as bound: port 0 is resolved
	log     *slog.Logger
	metrics *prometheus.Registry
	reg     *scopedRegisterer // of metrics
	budgets *budgets
	boot    [16]byte
	started time.Time

	dir          *datadir.Dir
	members      *membership.Manager
	certs        *certs.Manager
	disk         *pressure.Disk
	cpu          pressure.CPU
	tokenFile    access.TokenFile
	net          *raftnet.Network
	relay        *relay.Relay
	detector     *liveness.Detector
	takeover     *liveness.Takeover
	storage      *raftnode.Storage // nil: the journal is damaged
	damage       error             // of the journal or of the metadata, found by loadStorage
	recovery     *recovery.Manager
	node         *raftnode.Node
	meta         *meta.Service
	controller   *controller.Controller
	comparer     *comparer
	archiver     *archiver.Archiver // nil without archive.url
	archiving    atomic.Bool        // archiver is set
	mover        *mover.Mover
	planner      *planner.Planner
	leaderClient *leaderclient.Client
	backend      *backend.Backend
	queues       atomic.Pointer[queue.Manager] // of backend; the partitions, which start earlier, read it
	server       *native.Server
	shares       *fairshare.Scheduler
	backlog      *backlog.Watcher
	topicStats   *topicstats.Recorder
	problems     backlog.Problems
	soleCA       atomic.Pointer[string] // see followSoleCA
	listener     *transport.Listener    // the default native one
	audit        *audit.Trail
	provider     *oidc.Verifier // nil: there is no identity provider
	quarters     *intervalstats.Recorder
	listeners    []*listener
	kafka        *kafka.Server // nil without a listener for Kafka
	mqtt         *mqtt.Server  // nil without one for MQTT
	http         []*admin.Server

	archive *archive.Archive // nil without archive.url
	gate    site.Gate
	active  atomic.Pointer[site.Active]  // nil without an archive, and during the start
	standby atomic.Pointer[site.Standby] // if it is set, most other parts are nil

	leaseLost    atomic.Bool   // see watchLease
	leaseChanged chan struct{} // wakes evacuateMQTT

	ctx         context.Context // of background work; ends with Close
	cancel      context.CancelFunc
	wg          sync.WaitGroup
	draining    atomic.Bool
	synced      atomic.Bool               // Synced has succeeded
	plannedStop atomic.Pointer[time.Time] // of the previous run; nil after a crash, and after restartWindow
	diskChanged chan struct{}             // wakes stepDownWhenUnfit
	refused     refusals
	isolation   isolation
	probe       livenessProbe
	planMu      sync.Mutex // one preview at a time
	restarts    intervalstats.RestartTracker
	mistrusted  intervalstats.WindowCounter // client handshakes that failed because of a certificate
	wrongTokens intervalstats.WindowCounter // clients without a valid token
	fatal       chan error                  // first reason why this broker must not go on; capacity 1

	closeOnce sync.Once
	closeErr  error
	undo      []func() error // reverse order of start; guarded by start being over
}

// Open starts a broker and returns once it accepts clients. A majority of the cluster may not be running yet; use
// [Broker.Ready] to find out. With an empty data directory, Open waits for the seeds, so the seeds of a new cluster must
// be opened concurrently. A standby is returned at once; see [Broker.Standby]. The context applies only to the start.
func Open(ctx context.Context, cfg Config) (*Broker, error) {
	cfg = cfg.WithDefaults()
	if err := cfg.Validate(); err != nil {
		return nil, err
	}
	if err := failpoint.Start(); err != nil {
		return nil, err
	}
	self, _ := cfg.Self() // Validate checked it
	b := &Broker{
		cfg: cfg, self: self, started: time.Now(), metrics: cfg.Registerer, listeners: cfg.listeners(),
		budgets: newBudgets(&cfg, cmp.Or(cfg.machine.Memory, memoryLimit())),
		cpu:     pressure.CPU{ProcessorTime: cfg.machine.ProcessorTime},
		fatal:   make(chan error, 1), diskChanged: make(chan struct{}, 1), isolation: isolation{wake: make(chan struct{}, 1)},
	}
	if b.metrics == nil {
		b.metrics = prometheus.NewRegistry()
		b.metrics.MustRegister(collectors.NewGoCollector(), collectors.NewProcessCollector(collectors.ProcessCollectorOpts{}))
	}
	b.reg = &scopedRegisterer{Registerer: b.metrics}
	b.onClose("metrics", b.reg.close)
	b.log = cfg.newLogger(Stderr).With("broker", uint64(cfg.Broker))
	b.logWarnings(cfg.warnings)
	_, _ = rand.Read(b.boot[:]) // never fails: crypto/rand
	b.ctx, b.cancel = context.WithCancel(context.Background())
	b.leaseChanged = make(chan struct{}, 1)
	switch err := runSteps(ctx, b.openDir, b.start); {
	case errors.Is(err, errBecameStandby) && b.Close() == nil:
		return Open(ctx, cfg)
	case err != nil:
		return nil, errors.Join(err, b.Close())
	}
	return b, nil
}

func runSteps(ctx context.Context, steps ...func(context.Context) error) error {
	for _, step := range steps {
		if err := step(ctx); err != nil {
			return err
		}
	}
	return nil
}

func (b *Broker) start(ctx context.Context) error {
	if standby, err := b.chooseRole(ctx); err != nil {
		return err
	} else if standby {
		return b.openStandby(ctx)
	}
	b.gate.RequireLease(b.cfg.Archive.Lease > 0 || b.isBoundByStandby())
	err := runSteps(ctx,
		// What can refuse the start comes before openRaft, which is the first step to change stored data.
		b.openMembers, b.checkDisk, b.loadStorage, b.openCertificates, b.openComparer, b.openNetwork, b.join, b.openLiveness, b.readCredentials,
		b.bindTCP, b.replaceDamaged, b.openAudit, b.bindMQTTQUIC, b.openListener, b.openRaft, b.openMeta, b.openController,
		b.openArchiver, b.readPlannedStop, b.openBackend, b.openNative, b.openKafka, b.openMQTT, b.openAdmin, b.openSite,
	)
	if err != nil {
		return err
	}
	b.background()
	b.logListeners()
	b.log.Info("broker serves clients", "listen", b.self.Listen, "raft", b.self.Raft, "admin", b.self.Admin, "version", Version)
	return nil
}

// onClose registers the function that undoes a step of the start.
func (b *Broker) onClose(what string, undo func() error) {
	b.undo = append(b.undo, func() error {
		if err := undo(); err != nil {
			return fmt.Errorf("close %s: %w", what, err)
		}
		return nil
	})
}

func (b *Broker) openDir(context.Context) (err error) {
	b.dir, err = datadir.Open(b.cfg.dataDirConfig())
	if mismatch, ok := errors.AsType[datadir.MismatchError](err); ok {
		return keyErrorf("data_dir", "%v", mismatch)
	} else if err != nil {
		return err
	}
	b.onClose("data directory", b.dir.Close)
	if b.dir.Renamed {
		b.log.Warn("this copy now belongs to a separate cluster", "cluster", b.cfg.Cluster, "copy_of", b.cfg.CopyOf)
	} else if b.dir.Confirmed {
		b.log.Warn("confirm_original has lifted the refusal of this data directory as a copy")
	}
	return b.cfg.checkLogins(b.dir.Identity())
}

func (b *Broker) openMembers(ctx context.Context) (err error) {
	c, checkFounding := b.cfg, func() error { return b.checkFounding(ctx) }
	if b.dir.Founding {
		if err := checkFounding(); err != nil {
			return err
		}
	}
	b.members, err = membership.New(membership.Config{
		Cluster: c.Cluster, Self: c.Broker, Zone: c.Zone, Levels: c.levels,
		AccessControl: c.requiresAccess(), SystemTopics: []string{c.Alarms.Topic, c.Auth.AuditTopic}, DataDir: c.DataDir, Dir: b.dir,
		Addrs:      func() (listen, raft, admin string) { return b.self.Listen, b.self.Raft, b.self.Admin },
		KafkaAddr:  b.KafkaAddr,
		Listeners:  b.namedListeners,
		Advertised: func(id protocol.BrokerID) bool { return b.server.Advertises(id) },
		OnAccessOn: b.auditAccessOn,
		Source:     c.Restore.source(), Restorer: restorer{b},
		Seeds: c.seedAddrs(), CheckFounding: checkFounding, FenceReplicas: func() error { return b.recovery.Inherit() },
		OnFatal: b.fail, Log: b.log, Registerer: b.reg,
	})
	return err
}

// background starts the work that runs beside serving. All of it ends with b.ctx.
func (b *Broker) background() {
	for _, run := range []func(context.Context){
		b.members.Run, b.upgrade, b.comparer.Run, b.recovery.Run, b.quarters.Run, b.shares.Run, b.certs.FollowRotation,
		b.forgetPlannedStop, b.followMetaReplica, b.catchUpAfterIsolation,
	} {
		b.wg.Go(func() { run(b.ctx) })
	}
	for _, run := range b.servingTasks() {
		b.goWhenUpgraded(run)
	}
	b.wg.Go(b.stepDownWhenUnfit)
	b.wg.Go(b.watchDisk)
	b.wg.Go(func() { b.cpu.Run(b.ctx, b.log, b.reg) })
	b.wg.Go(func() { b.certs.WatchRevocations(b.ctx, b.recheckCertificates) })
	b.wg.Go(func() {
		if err := b.certs.Run(b.ctx); err != nil {
			b.fail(err)
		}
	})
	b.wg.Go(func() { b.tokenFile.Watch(b.ctx, b.log, b.backend.SetTokens) })
	if b.provider != nil {
		b.wg.Go(func() { b.provider.Run(b.ctx) })
	}
	b.logWarnings(b.budgets.loweredLimits(&b.cfg))
	b.warnAboutIgnoredKeys()
}

// servingTasks lists the background work that changes the metadata or uses partitions. It waits for package upgrade.
func (b *Broker) servingTasks() []func(context.Context) {
	audit := func(ctx context.Context) { b.audit.Run(ctx, b.leaderClient, b.createAuditTopic) }
	tasks := []func(context.Context){
		b.mover.Run, b.planner.Run, b.backlog.Run, b.topicStats.Run, b.mqttRegistry().run, b.manageSystemTopics, b.followSoleCA, audit,
	}
	if b.archiver != nil {
		tasks = append(tasks, b.archiver.Run)
	}
	if b.mqtt != nil {
		tasks = append(tasks, b.evacuateMQTT)
	}
	return tasks
}

func (b *Broker) goWhenUpgraded(run func(context.Context)) {
	b.wg.Go(func() {
		if b.members.AwaitUpgraded(b.ctx) {
			run(b.ctx)
		}
	})
}

func (b *Broker) upgrade(ctx context.Context) {
	upgrade.Run(ctx, upgrade.Config{
		Self: b.cfg.Broker, Levels: b.cfg.levels, Meta: b.meta, Upgraded: b.members.Upgraded(),
		CheckDeadLetters: b.backend.CheckDeadLetters, Now: b.detector.Now, Log: b.log,
	})
}

// age is the time since the start.
func (b *Broker) age() time.Duration { return time.Since(b.started) }

// Run blocks until ctx is done, and then drains and closes the broker. If the broker fails first, Run closes it and
// returns the cause.
func (b *Broker) Run(ctx context.Context) error {
	select {
	case err := <-b.fatal:
		if err = b.stopReason(ctx, err); errors.Is(err, ErrRestart) {
			b.log.Warn("broker restarts", "reason", err)
		} else {
			b.log.Error("broker stops", "error", err)
		}
		if active := b.active.Load(); active != nil && errors.Is(err, ErrDecommissioned) {
			if err := active.DeleteOwnReport(ctx); err != nil {
				b.log.Warn("the decommissioned broker could not delete its report from the archive", "error", err)
			}
		}
		return errors.Join(err, b.Close())
	case <-ctx.Done():
	}
	drain, cancel := context.WithTimeout(context.WithoutCancel(ctx), DrainLimit)
	defer cancel()
	if err := b.Drain(drain); err != nil {
		b.log.Warn("drain is not complete", "error", err)
	}
	return b.Close()
}

// fail makes Run return err, unless it already has an error to return.
func (b *Broker) fail(err error) {
	select {
	case b.fatal <- err:
	default:
	}
}

// Close stops the broker's parts in the reverse order of their start, and waits for all of its goroutines. It is safe
// to call Close more than once.
func (b *Broker) Close() error {
	b.closeOnce.Do(func() {
		b.cancel()
		b.wg.Wait() // first: the last step lets another process have the data directory
		var errs []error
		for i := len(b.undo) - 1; i >= 0; i-- {
			errs = append(errs, b.undo[i]())
		}
		b.closeErr = errors.Join(errs...)
		if b.dir != nil {
			b.log.Info("broker stopped")
		}
	})
	return b.closeErr
}
