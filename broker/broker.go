package broker

import (
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	"log/slog"
	"net"
	"path/filepath"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/prometheus/client_golang/prometheus"
	"github.com/prometheus/client_golang/prometheus/collectors"

	"github.com/trunkline/trunkline/broker/internal/admin"
	"github.com/trunkline/trunkline/broker/internal/backlog"
	"github.com/trunkline/trunkline/broker/internal/controller"
	"github.com/trunkline/trunkline/broker/internal/courier"
	"github.com/trunkline/trunkline/broker/internal/intervalstats"
	"github.com/trunkline/trunkline/broker/internal/listener/native"
	"github.com/trunkline/trunkline/broker/internal/liveness"
	"github.com/trunkline/trunkline/broker/internal/meta"
	"github.com/trunkline/trunkline/broker/internal/mover"
	"github.com/trunkline/trunkline/broker/internal/oidc"
	"github.com/trunkline/trunkline/broker/internal/planner"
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

// DrainLimit bounds Drain: after it the broker stops whatever is left to hand over.
const DrainLimit = 8 * time.Second

// ErrDecommissioned is in the error of Open and Run of a broker whose ID was taken out of the cluster: there is no way back.
var ErrDecommissioned = errors.New("was decommissioned")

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
	dir     *dataDir
	known   *registry
	levels  protocol.Levels // that this broker understands
	founds  bool            // a cluster, in this run

	volumes    atomic.Pointer[[]string] // a path on each file system that the broker writes to
	certs      *certificates
	shown      shownCertificates
	expiring   expiryLog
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
	server     *native.Server
	backlog    *backlog.Watcher
	problems   backlog.Problems
	listener   *transport.Listener
	audit      *audit
	provider   *oidc.Verifier // nil: there is no identity provider
	quarters   *intervalstats.Book
	admin      *admin.Server
	adminPort  net.Listener

	ctx         context.Context // of background work; ends with Close
	cancel      context.CancelFunc
	wg          sync.WaitGroup
	draining    atomic.Bool
	short       atomic.Bool   // of disk space
	wentShort   chan struct{} // wakes standAside
	starved     atomic.Bool   // of processors
	busy        atomic.Bool   // it waited for them in the last second
	formed      atomic.Bool   // registered in the metadata since this start
	accepted    [][]byte      // the tokens of auth.tokens_file at the start
	tokens      []byte        // text of auth.tokens_file, from before it was read for the first time
	toGovern    atomic.Bool   // access control is to be on from the beginning, and is not yet
	finalising  atomic.Bool   // finaliseFounded is to run, or runs
	gathering   atomic.Bool   // awaitFounders is to run, or runs
	linked      atomic.Bool   // the cluster has meta.LevelWriteOnce
	commands    atomic.Uint32 // commandVersion of the cluster's level; 0: not known yet
	refused     refusals
	pulse       pulse
	planMu      sync.Mutex // one preview at a time
	lives       lives
	strangers   chan raftnet.PeerHello // one that dialled this broker and is not known here; capacity 1
	rival       atomic.Uint64          // ID of such a one whose cluster has this one's name and knows this broker; 0: none
	mistrusted  tally                  // handshakes of clients that ended over a certificate
	wrongTokens tally                  // clients without a good token
	fatal       chan error             // first reason why this broker must not go on; capacity 1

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
		cfg: cfg, self: self, levels: cfg.levels, started: time.Now(), metrics: cfg.Registerer,
		fatal: make(chan error, 1), strangers: make(chan raftnet.PeerHello, 1), wentShort: make(chan struct{}, 1),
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
		b.bindAdmin, b.replaceDamaged, b.openListener, b.openRaft, b.openMeta, b.openController, b.openSession, b.openAdmin,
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

func (b *Broker) openDir(context.Context) error {
	dir, err := openDataDir(b.cfg)
	if err != nil {
		return err
	}
	b.closing("data directory", dir.close)
	b.dir = dir
	b.known = newRegistry(dir, b.levels)
	b.founds = len(dir.id.Founders) > 0 && !dir.id.formed()
	if b.founds && b.cfg.Auth.AccessControl && !dir.id.ToGovern {
		dir.id.ToGovern = true
		if err := dir.saveIdentity(); err != nil {
			return err
		}
	}
	b.toGovern.Store(dir.id.ToGovern)
	b.finalising.Store(b.founds || dir.id.ToGovern)
	b.gathering.Store(b.founds)
	if b.founds {
		if err := b.cfg.checkOpen(); err != nil {
			return err
		}
	}
	b.warnOfShortMembers()
	b.warnOfOwnCluster()
	return nil
}

func (b *Broker) openCertificates(context.Context) error {
	certs, err := openCertificates(b.cfg, b.self, b.log)
	if err != nil {
		return err
	}
	b.certs = certs
	b.expiring = expiryLog{log: b.log, said: map[string]time.Time{}}
	b.expiring.warn(certs.expiries(), certs.source.Now())
	if err := errors.Join(b.separate(b.known.separation()), b.checkOwnCertificate()); err != nil {
		return err
	}
	b.reg.MustRegister(prometheus.NewGaugeFunc(prometheus.GaugeOpts{
		Name: "trunkline_unnamed_certificates", Help: "Brokers known to have a certificate that does not name them, while such certificates are accepted.",
	}, func() float64 { return float64(len(b.unnamed())) }))
	return b.reg.Register(prometheus.NewGaugeFunc(prometheus.GaugeOpts{
		Name: "trunkline_certificate_expiry_timestamp_seconds", Help: "When the first of the certificate of this broker, its CA and the CA of clients ends, in Unix time.",
	}, func() float64 { return float64(certs.ends().Unix()) }))
}

// age is the time since the start.
func (b *Broker) age() time.Duration { return time.Since(b.started) }

// Addr returns where clients reach this broker.
func (b *Broker) Addr() string { return b.self.Listen }

// AdminAddr returns the address of the admin HTTP endpoints.
func (b *Broker) AdminAddr() string { return b.self.Admin }

// CAFile returns the PEM file that clients need to trust.
func (b *Broker) CAFile() string { return b.certs.files.CA }

// Ready returns nil when this broker serves: the metadata has a leader, this broker is registered, and the replicas placed here run.
func (b *Broker) Ready() error {
	switch {
	case b.draining.Load():
		return errors.New("draining")
	case b.meta.Leader() == 0:
		return fmt.Errorf("the metadata shard has no leader: is a majority of the members up, and do they reach this broker at %s?", b.self.Raft)
	case !b.formed.Load():
		return errors.New("not registered in the cluster's metadata yet")
	}
	if err := b.gathered(); err != nil {
		return err
	}
	if !b.controller.Ready() {
		return errors.New("replicas of this broker are starting")
	}
	return b.certs.expired()
}

// Welcome says for people how to reach the broker.
func (b *Broker) Welcome() string {
	scheme := "http"
	if b.cfg.AdminTLS {
		scheme = "https"
	}
	return fmt.Sprintf("broker %d of cluster %q serves clients at %s; CA %s; admin %s://%s/readyz\ntry: trunkline --context %s topic create hello",
		b.cfg.Broker, b.cfg.Cluster, b.self.Listen, b.CAFile(), scheme, b.self.Admin, b.dir.file("context.json"))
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

// Drain tells clients to move and hands over every leadership, until ctx ends. The broker still serves afterwards what cannot be
// handed over; Close stops it. The other brokers give it none back: they are told that it stops.
func (b *Broker) Drain(ctx context.Context) error {
	if b.draining.Swap(true) {
		return nil
	}
	b.log.Info("draining")
	deadline, ok := ctx.Deadline()
	if !ok {
		deadline = time.Now().Add(DrainLimit)
	}
	b.server.Drain(time.Until(deadline))
	err := b.controller.Drain(ctx)
	b.linger(ctx)
	if sole := b.controller.Sole(); sole != "" {
		b.log.Warn("partitions become unavailable: no other broker can lead them", "partitions", sole)
	}
	return err
}

// untilHeard is how long a broker stays after its hand-overs: others hear by a ping that it stops, and may have begun before to hand it something.
const untilHeard = 300 * time.Millisecond

// linger gives clients a moment to leave by themselves, and other brokers that stop too to hand over what they began to hand to this one
// before they heard that it stops. What comes here meanwhile is handed over again.
func (b *Broker) linger(ctx context.Context) {
	ctx, cancel := context.WithTimeout(ctx, time.Second)
	defer cancel()
	tick := time.NewTicker(10 * time.Millisecond)
	defer tick.Stop()
	for begun := time.Now(); b.server.Connections() > 0 || b.mayGet(time.Since(begun) < untilHeard); {
		select {
		case <-ctx.Done():
			return
		case <-tick.C:
			_ = b.controller.Drain(ctx)
		}
	}
}

// mayGet reports whether another broker that lives may still hand this one a leadership: it stops too, or perhaps has not heard yet that this
// one does.
func (b *Broker) mayGet(unheard bool) bool {
	return slices.ContainsFunc(b.meta.Image().Brokers(), func(m meta.Broker) bool {
		return m.ID != b.cfg.Broker && b.detector.Alive(m.ID) && (unheard || b.detector.Stopping(m.ID))
	})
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

// peers returns the Raft addresses of the other brokers.
func (b *Broker) peers() map[protocol.BrokerID]string {
	return b.known.addresses(b.cfg.Broker, b.cfg.Members)
}

// writeContext leaves a file in the data directory that clients on this machine can use.
func (b *Broker) writeContext() error {
	ca, err := filepath.Abs(b.CAFile())
	if err != nil {
		return fmt.Errorf("context: %w", err)
	}
	if _, err := b.ensureLocalToken(); err != nil {
		return err
	}
	text := fmt.Sprintf("{\"brokers\": [%q], \"ca\": %q, \"token_file\": %q}\n", b.self.Listen, ca, localToken)
	return writeFileDurably(b.dir.file("context.json"), []byte(text))
}
