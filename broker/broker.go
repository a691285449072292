package broker

import (
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	"log/slog"
	"net"
	"path/filepath"
	"sync"
	"sync/atomic"
	"time"

	"github.com/prometheus/client_golang/prometheus"
	"github.com/prometheus/client_golang/prometheus/collectors"

	"github.com/trunkline/trunkline/broker/internal/access"
	"github.com/trunkline/trunkline/broker/internal/admin"
	"github.com/trunkline/trunkline/broker/internal/audit"
	"github.com/trunkline/trunkline/broker/internal/backend"
	"github.com/trunkline/trunkline/broker/internal/backlog"
	"github.com/trunkline/trunkline/broker/internal/certs"
	"github.com/trunkline/trunkline/broker/internal/controller"
	"github.com/trunkline/trunkline/broker/internal/courier"
	"github.com/trunkline/trunkline/broker/internal/datadir"
	"github.com/trunkline/trunkline/broker/internal/intervalstats"
	"github.com/trunkline/trunkline/broker/internal/listener/native"
	"github.com/trunkline/trunkline/broker/internal/liveness"
	"github.com/trunkline/trunkline/broker/internal/membership"
	"github.com/trunkline/trunkline/broker/internal/meta"
	"github.com/trunkline/trunkline/broker/internal/mover"
	"github.com/trunkline/trunkline/broker/internal/oidc"
	"github.com/trunkline/trunkline/broker/internal/planner"
	"github.com/trunkline/trunkline/broker/internal/pressure"
	"github.com/trunkline/trunkline/broker/internal/raftnet"
	"github.com/trunkline/trunkline/broker/internal/raftnode"
	"github.com/trunkline/trunkline/broker/internal/recovery"
	"github.com/trunkline/trunkline/broker/internal/relay"
	"github.com/trunkline/trunkline/broker/internal/transport"
	"github.com/trunkline/trunkline/internal/failpoint"
	"github.com/trunkline/trunkline/protocol"
)

// Version is the version of this software; the build sets it.
var Version = "dev"

// ErrDecommissioned is in the error of Open and Run of a broker whose ID was taken out of the cluster: there is no way back.
var ErrDecommissioned = membership.ErrDecommissioned

// ErrRestart is in the error of Run when the broker has closed in order to replace its copy of the metadata or its journal. Open it again
// with the same configuration, as trunklined does.
var ErrRestart = errors.New("the broker restarts")

// Broker is one running broker.
type Broker struct {
	cfg     Config
	self    Member // addresses as bound: port 0 is resolved
	log     *slog.Logger
	metrics *prometheus.Registry
	reg     *scope // of metrics
	boot    [16]byte
	started time.Time

	dir        *datadir.Dir
	members    *membership.Manager
	certs      *certs.Manager
	disk       *pressure.Disk
	cpu        pressure.CPU
	tokenFile  access.TokenFile
	net        *raftnet.Network
	relay      *relay.Relay
	detector   *liveness.Detector
	takeover   *liveness.Takeover
	storage    *raftnode.Storage // nil: the journal is damaged
	damage     error             // of the journal or of the metadata, found by loadStorage
	recovery   *recovery.Manager
	node       *raftnode.Node
	meta       *meta.Service
	controller *controller.Controller
	comparer   *comparer
	mover      *mover.Mover
	planner    *planner.Planner
	courier    *courier.Courier
	backend    *backend.Backend
	server     *native.Server
	backlog    *backlog.Watcher
	problems   backlog.Problems
	listener   *transport.Listener
	audit      *audit.Trail
	provider   *oidc.Verifier // nil: there is no identity provider
	quarters   *intervalstats.Recorder
	admin      *admin.Server
	adminPort  net.Listener

	ctx         context.Context // of background work; ends with Close
	cancel      context.CancelFunc
	wg          sync.WaitGroup
	draining    atomic.Bool
	diskChanged chan struct{} // wakes standAside
	refused     refusals
	pulse       pulse
	planMu      sync.Mutex // one preview at a time
	restarts    intervalstats.RestartTracker
	mistrusted  intervalstats.WindowCounter // client handshakes that failed because of a certificate
	wrongTokens intervalstats.WindowCounter // clients without a valid token
	fatal       chan error                  // first reason why this broker must not go on; capacity 1

	closeOnce sync.Once
	closeErr  error
	undo      []func() error // reverse order of start; guarded by start being over
}

// Open starts a broker. It returns when the broker serves clients, which may be before a majority of the cluster is there: Ready
// tells. ctx bounds the start only.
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
		cfg: cfg, self: self, started: time.Now(), metrics: cfg.Registerer,
		fatal: make(chan error, 1), diskChanged: make(chan struct{}, 1),
	}
	if b.metrics == nil {
		b.metrics = prometheus.NewRegistry()
		b.metrics.MustRegister(collectors.NewGoCollector(), collectors.NewProcessCollector(collectors.ProcessCollectorOpts{}))
	}
	b.reg = &scope{Registerer: b.metrics}
	b.closing("metrics", b.reg.close)
	b.log = cfg.newLogger(Stderr).With("broker", uint64(cfg.Broker))
	_, _ = rand.Read(b.boot[:]) // never fails: crypto/rand
	b.ctx, b.cancel = context.WithCancel(context.Background())
	for _, step := range []func(context.Context) error{
		// What can refuse the start comes before openRaft, which is the first step to change stored data.
		b.openDir, b.checkDisk, b.loadStorage, b.openCertificates, b.openComparer, b.openNetwork, b.join, b.openLiveness, b.readCredentials,
		b.bindAdmin, b.replaceDamaged, b.openListener, b.openRaft, b.openMeta, b.openController, b.openBackend, b.openNative, b.openAdmin,
	} {
		if err := step(ctx); err != nil {
			return nil, errors.Join(err, b.Close())
		}
	}
	b.background()
	b.log.Info("broker serves clients", "listen", b.self.Listen, "raft", b.self.Raft, "admin", b.self.Admin, "version", Version)
	return b, nil
}

// closing registers what undoes a step of the start.
func (b *Broker) closing(what string, undo func() error) {
	b.undo = append(b.undo, func() error {
		if err := undo(); err != nil {
			return fmt.Errorf("close %s: %w", what, err)
		}
		return nil
	})
}

func (b *Broker) openDir(context.Context) (err error) {
	c := b.cfg
	b.dir, err = datadir.Open(c.dataDirConfig())
	if mismatch, ok := errors.AsType[datadir.MismatchError](err); ok {
		return keyErrorf("data_dir", "%v", mismatch)
	} else if err != nil {
		return err
	}
	b.closing("data directory", b.dir.Close)
	if b.dir.Founding {
		if err := c.checkOpen(); err != nil {
			return err
		}
	}
	b.members, err = membership.New(membership.Config{
		Cluster: c.Cluster, Self: c.Broker, Zone: c.Zone, Levels: c.levels, Founders: c.founders(), Join: c.Join,
		AccessControl: c.Auth.AccessControl, SystemTopics: []string{c.Alarms.Topic, c.Auth.AuditTopic}, DataDir: c.DataDir, Dir: b.dir,
		Addrs:      func() (listen, raft, admin string) { return b.self.Listen, b.self.Raft, b.self.Admin },
		Advertised: func(id protocol.BrokerID) bool { return b.server.Advertises(id) },
		OnFatal:    b.fail, Log: b.log, Registerer: b.reg,
	})
	return err
}

func (b *Broker) join(ctx context.Context) error { return b.members.Join(ctx) }

// background starts the work that runs beside serving. All of it ends with b.ctx.
func (b *Broker) background() {
	for _, run := range []func(context.Context){
		b.members.Run, b.comparer.Run, b.recovery.Run, b.mover.Run, b.planner.Run, b.backlog.Run, b.quarters.Run,
	} {
		b.wg.Go(func() { run(b.ctx) })
	}
	b.wg.Go(b.standAside)
	b.wg.Go(b.watchDisk)
	b.wg.Go(func() { b.cpu.Run(b.ctx, b.log, b.reg) })
	b.wg.Go(func() { b.certs.WatchRevocations(b.ctx, func() { b.listener.Recheck(); b.net.Recheck() }) })
	b.wg.Go(func() {
		if err := b.certs.Run(b.ctx); err != nil {
			b.fail(err)
		}
	})
	b.wg.Go(func() { b.tokenFile.Watch(b.ctx, b.log, b.backend.SetTokens) })
	if b.provider != nil {
		b.wg.Go(func() { b.provider.Run(b.ctx) })
	}
	b.wg.Go(func() { b.audit.Run(b.ctx, b.courier, b.createAuditTopic) })
	b.warnOfOpen()
}

// age is the time since the start.
func (b *Broker) age() time.Duration { return time.Since(b.started) }

// Addr returns where clients reach this broker.
func (b *Broker) Addr() string { return b.self.Listen }

// AdminAddr returns the address of the admin HTTP endpoints.
func (b *Broker) AdminAddr() string { return b.self.Admin }

// CAFile returns the PEM file that clients need to trust.
func (b *Broker) CAFile() string { return b.certs.Files.CA }

// Welcome says for people how to reach the broker.
func (b *Broker) Welcome() string {
	scheme := "http"
	if b.cfg.AdminTLS {
		scheme = "https"
	}
	return fmt.Sprintf("broker %d of cluster %q serves clients at %s; CA %s; admin %s://%s/readyz\ntry: trunkline --context %s topic create hello",
		b.cfg.Broker, b.cfg.Cluster, b.self.Listen, b.CAFile(), scheme, b.self.Admin, b.dir.File("context.json"))
}

// Run runs until ctx ends and then drains and closes; or until the broker cannot go on, and returns why.
func (b *Broker) Run(ctx context.Context) error {
	select {
	case err := <-b.fatal:
		b.log.Error("broker stops", "error", err)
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

// fail makes Run return err, unless it has a reason already.
func (b *Broker) fail(err error) {
	select {
	case b.fatal <- err:
	default:
	}
}

// Close stops everything in reverse order of the start and waits. It is idempotent.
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

// writeContext leaves a file in the data directory that clients on this machine can use.
func (b *Broker) writeContext() error {
	ca, err := filepath.Abs(b.CAFile())
	if err != nil {
		return fmt.Errorf("context: %w", err)
	}
	if _, err := b.dir.OperatorToken(); err != nil {
		return err
	}
	text := fmt.Sprintf("{\"brokers\": [%q], \"ca\": %q, \"token_file\": %q}\n", b.self.Listen, ca, datadir.OperatorTokenFile)
	return b.dir.WriteFile("context.json", []byte(text))
}
