package broker

import (
	"context"
	"encoding/binary"
	"fmt"
	"log/slog"
	"net"
	"sync/atomic"
	"time"

	"github.com/prometheus/client_golang/prometheus"

	"github.com/trunkline/trunkline/broker/internal/admission/overload"
	"github.com/trunkline/trunkline/broker/internal/backend"
	"github.com/trunkline/trunkline/broker/internal/backup/site"
	"github.com/trunkline/trunkline/broker/internal/cluster/controller"
	"github.com/trunkline/trunkline/broker/internal/cluster/liveness"
	"github.com/trunkline/trunkline/broker/internal/cluster/meta"
	"github.com/trunkline/trunkline/broker/internal/cluster/mover"
	"github.com/trunkline/trunkline/broker/internal/cluster/planner"
	"github.com/trunkline/trunkline/broker/internal/listener/mqtt"
	"github.com/trunkline/trunkline/broker/internal/listener/native"
	"github.com/trunkline/trunkline/broker/internal/monitor/admin"
	"github.com/trunkline/trunkline/broker/internal/monitor/intervalstats"
	"github.com/trunkline/trunkline/broker/internal/peer/leaderclient"
	"github.com/trunkline/trunkline/broker/internal/peer/relay"
	"github.com/trunkline/trunkline/broker/internal/peer/routing"
	"github.com/trunkline/trunkline/broker/internal/raft/raftnet"
	"github.com/trunkline/trunkline/broker/internal/raft/raftnode"
	"github.com/trunkline/trunkline/broker/internal/replica/consistency"
	"github.com/trunkline/trunkline/broker/internal/replica/fsm"
	"github.com/trunkline/trunkline/broker/internal/replica/partition"
	"github.com/trunkline/trunkline/broker/internal/storage/keystore"
	"github.com/trunkline/trunkline/broker/internal/storage/seglog"
	"github.com/trunkline/trunkline/broker/internal/transport"
	"github.com/trunkline/trunkline/internal/engine/access"
	"github.com/trunkline/trunkline/internal/engine/consume"
	"github.com/trunkline/trunkline/internal/engine/history"
	"github.com/trunkline/trunkline/internal/engine/queue"
	"github.com/trunkline/trunkline/internal/engine/state"
	"github.com/trunkline/trunkline/internal/failpoint"
	"github.com/trunkline/trunkline/internal/xslices"
	"github.com/trunkline/trunkline/protocol"
	"github.com/trunkline/trunkline/protocol/wire"
)

const (
	// stalledDisk is how long one write to the Raft log may take before this broker gives its leaderships up.
	stalledDisk = time.Second
	// quorumEvery is how often partitions are updated about their quorum even if nothing has changed.
	quorumEvery = 250 * time.Millisecond
	// refusalsEvery is how often refused announcements are logged.
	refusalsEvery = 10 * time.Second
)

// openNetwork binds the Raft listener and checks that the peers do not refuse this broker.
func (b *Broker) openNetwork(ctx context.Context) error {
	b.relay = relay.New(relay.Config{
		Dial:  func(ctx context.Context, to protocol.BrokerID) (net.Conn, error) { return b.net.Relay(ctx, to) },
		Alive: func(id protocol.BrokerID) bool { return b.detector.Alive(id) }, Log: b.log, Registerer: b.reg,
	})
	n, err := raftnet.New(raftnet.Config{
		ClusterID: clusterID(b.cfg.Cluster), Self: b.cfg.Broker, BootID: b.boot, DirID: b.dir.ID, Levels: b.cfg.levels,
		Listen: b.cfg.RaftListen, Addr: advertised(b.self.Raft), Peers: b.dir.Addresses(), TLS: b.certs.Source,
		CheckPeer: b.dir.CheckPeer, OnRejected: b.members.OnRejected, OnPeerDown: b.onPeerDown, OnPeerUp: b.onPeerUp,
		OnJoin: b.members.OnJoin, OnDiscover: b.members.OnDiscover, OnRelay: b.relay.Serve, OnUnknownPeer: b.members.OnUnknownPeer,
		Network:                b.cfg.machine.Network,
		OnFetch:                b.onFetch,
		OnCall:                 b.onCall,
		OnPeerLost:             func(id protocol.BrokerID, boot [16]byte) { b.detector.PeerLost(id, boot) },
		HoldFrom:               raftnode.FirstPartitionShard, // the metadata is read on every broker
		QueueBytes:             b.budgets.raftQueue,
		SnapshotBytesPerSecond: int(b.cfg.Raft.SnapshotRate), Log: b.log, Registerer: b.reg,
	})
	if err != nil {
		return fmt.Errorf("raft_listen: %w", err)
	}
	b.net, b.members.Net = n, n
	b.onClose("raft network", n.Close)
	b.onClose("relay", b.relay.Close)
	fixedPort := !portZero(b.self.Raft)
	if !fixedPort {
		b.self.Raft = n.Addr()
	}
	return b.members.Probe(ctx, fixedPort)
}

// onFetch answers a request of another broker. The network accepts requests before the controller exists.
func (b *Broker) onFetch(from protocol.BrokerID, request []byte) []byte {
	switch {
	case consistency.IsRequest(request):
		return b.comparer.Answer(from, request)
	case !b.comparer.started.Load():
		return append(binary.BigEndian.AppendUint16(nil, uint16(protocol.CodeUnavailable)), "this broker is starting"...)
	case site.IsRequest(request) && b.active.Load() != nil:
		return b.active.Load().Answer(b.ctx, request)
	}
	if answer, ok := b.recovery.Answer(b.ctx, from, request); ok {
		return answer
	}
	return b.controller.AnswerFetch(from, request)
}

// advertised returns the address to give to other brokers, or "" if it has no port yet.
func advertised(addr string) string {
	if portZero(addr) {
		return ""
	}
	return addr
}

// The network reports peers only after its Start, when the detector exists.
func (b *Broker) onPeerDown(id protocol.BrokerID, boot [16]byte, cause string) {
	b.detector.PeerDown(id, boot, cause)
}

func (b *Broker) onPeerUp(id protocol.BrokerID, boot [16]byte) {
	b.restarts.Observe(id, boot, b.age())
	b.detector.PeerUp(id, boot)
	b.relay.Started(id)
	b.comparer.PeerUp(id)
}

// openLiveness creates the failure detector and the metadata service. The service is needed this early because peers
// may announce leaders as soon as Raft has started.
func (b *Broker) openLiveness(context.Context) error {
	b.meta = meta.New(meta.Config{Self: b.cfg.Broker, Avoid: b.avoidForPlacement, ForgetProducers: b.cfg.Limits.ForgetProducers,
		Capacity: b.budgets.capacity(), BeforeDelete: b.archiveBeforeDelete, Refusal: b.metadataRefusal,
		Now: func() time.Time { return b.detector.Now() }, Steady: func() time.Time { return b.detector.Steady() },
		LevelComing: b.members.LevelComing, Log: b.log, Registerer: b.reg})
	b.onClose("metadata", func() error { b.meta.Close(); return nil })
	b.dir.SetRetired(func(id protocol.BrokerID) bool { return b.meta.Image().Retired(id) })
	if err := b.net.SetPeers(b.dir.Addresses()); err != nil {
		return fmt.Errorf("brokers remembered in %s: %w", b.dir.File("identity.json"), err)
	}
	b.detector = liveness.New(liveness.Config{
		Self: b.cfg.Broker, BootID: b.boot, Peers: b.dir.PeerIDs(), Port: b.net.Liveness(), SilentAfter: b.cfg.Raft.SilentAfter,
		DiskStalled: b.diskStalls,
		DiskShort:   b.disk.Low,
		Starved:     b.cpu.Starved,
		Busy:        b.cpu.Busy,
		Overload:    func() uint32 { return b.backend.Admission().PackedNotice() },
		Stops:       b.draining.Load,
		Generation:  func() uint64 { return b.node.Generation() },
		Idle:        func() bool { return b.node.Idle() },
		Wall:        b.wallClock(),
		Alone:       func() bool { return len(b.meta.Image().Brokers()) == 1 },
		OnChange:    func(liveness.View) { b.server.Refresh(); b.updateQuorum() },
		OnTick:      b.onTick(),
		OnPayload:   b.onPayload,
		Log:         b.log, Registerer: b.reg,
	})
	b.members.Meta, b.members.Detector = b.meta, b.detector
	b.certs.Source.Follow(b.detector.Now)
	return nil
}

// wallClock returns the clock of the machine, or nil for the real one.
func (b *Broker) wallClock() func() time.Time {
	if b.cfg.machine.Wall != nil {
		return b.cfg.machine.Wall
	}
	return failpoint.Clock()
}

// transactionTime is the steady clock once the commands of partitions carry it.
func (b *Broker) transactionTime() time.Time {
	if b.members.Level() < meta.LevelRelease05 {
		return b.detector.Now()
	}
	return b.detector.Steady()
}

// onTick returns the function to call with each ping. Changes reach the partitions through OnChange; the repetition is
// for partitions that have started since.
func (b *Broker) onTick() func(time.Time) {
	var last time.Time
	return func(now time.Time) {
		if now.Sub(last) >= quorumEvery {
			last = now
			b.controller.UpdateActiveQuorum(b.detector.HearsMajority)
		}
		b.noticeIsolation()
		b.refused.report(now, b.log)
	}
}

// updateQuorum tells every partition whether this broker hears a majority of its replicas.
func (b *Broker) updateQuorum() { b.controller.UpdateQuorum(b.detector.HearsMajority) }

// onPayload receives other brokers' leader announcements. It runs in the goroutine that reads pings, so it must not
// log.
func (b *Broker) onPayload(from protocol.BrokerID, payload []byte) {
	if err := b.meta.Leaders().Receive(from, payload); err != nil {
		b.refused.note(err)
	}
}

// refusals counts refused announcements, so that they can be logged periodically.
type refusals struct {
	count  atomic.Int64 // since the last line
	newest atomic.Pointer[error]
	logged time.Time // owned by report
}

func (r *refusals) note(err error) {
	r.newest.Store(&err)
	r.count.Add(1)
}

// report logs what was noted, at most once in refusalsEvery. One goroutine calls it.
func (r *refusals) report(now time.Time, log *slog.Logger) {
	if r.count.Load() == 0 || now.Sub(r.logged) < refusalsEvery {
		return
	}
	r.logged = now
	log.Warn("announcements refused", "count", r.count.Swap(0), "newest", *r.newest.Load())
}

func (b *Broker) openMeta(context.Context) error {
	shard := meta.NewRaftNode(b.node)
	b.meta.Attach(shard)
	var replicas []raftnode.Replica
	for _, id := range b.dir.Founders {
		replicas = append(replicas, raftnode.Replica{Broker: id, ReplicaID: uint64(id)})
	}
	if err := shard.Start(b.meta.Machine(), replicas); err != nil {
		return fmt.Errorf("metadata: %w", err)
	}
	b.meta.Start(b.ctx)
	return nil
}

func (b *Broker) openController(context.Context) error {
	steady := b.steady
	if b.cfg.Moves.KeepLeaders {
		steady = nil
	}
	var scrubFirst time.Duration
	if b.cfg.Topics.SkipDamaged { // the damage that would have refused the start must show in health
		scrubFirst = steadyAfter
	}
	keys := keystore.NewShared(keystore.Options{
		OpenFiles: b.budgets.files.keyFiles, CacheBytes: int64(b.budgets.keyCache), Disk: b.disk, EraseAfter: b.eraseAfter(),
	})
	tails := seglog.NewCache(int64(b.budgets.tailCache))
	b.budgets.reportCache("key_cache", b.budgets.keyCache, keys.Used)
	b.budgets.reportCache("tail_cache", b.budgets.tailCache, tails.Used)
	sealed := &seglog.FileLimit{Max: b.budgets.files.sealedSegments}
	c, err := controller.New(controller.Config{
		Self: b.cfg.Broker, Dir: b.dir.File("partitions"), DirID: meta.DirID(b.dir.ID), Meta: b.meta, Leaders: b.meta.Leaders(),
		FS: b.cfg.machine.FS, Node: b.node, Founders: b.dir.Founders, MaxReplicas: b.budgets.files.maxReplicas(), OnSize: b.budgets.setClusterSize,
		Upgraded: b.members.Upgraded(), Sleep: b.sleepConfig(),
		Machine: fsm.Config{
			Seglog:                 seglog.Options{SegmentBytes: int64(b.cfg.Topics.SegmentBytes), Cache: tails, Files: sealed},
			Keys:                   keys,
			Disk:                   b.disk,
			SnapshotBytesPerSecond: int(b.cfg.Raft.SnapshotRate), Room: b.roomForSnapshot, Log: b.log, Metrics: fsm.NewMetrics(b.reg),
		},
		Partition: partition.Config{
			MaxPendingBytes: int(b.cfg.Limits.PartitionPending), RetentionEvery: b.cfg.Topics.RetainEvery, RetentionPaused: b.retentionPaused,
			Now: b.detector.Now, TimeKnown: func() bool { return b.detector.Clocks().Known },
			Steady: b.detector.Steady, SteadyKnown: b.detector.SteadyKnown,
			Version: b.members.CommandVersion, Queues: b.startedQueues, Reserve: b.disk, Refusal: b.gate.Refusal, Recovery: b.lastRecovery,
			Lease:        b.reservationLease,
			CompactBytes: uint64(b.cfg.Raft.CompactBytes), CompactAfter: b.cfg.Raft.CompactAfter,
			History:        b.historyLimits(),
			CompactEntries: b.cfg.machine.RaftLogEntries,
			Log:            b.log, Metrics: partition.NewMetrics(b.reg),
		},
		FetchFrom: b.net.Fetch, ScrubEvery: b.cfg.Topics.ScrubEvery, ScrubRate: int(b.cfg.Topics.ScrubRate), MoveRate: int(b.cfg.Moves.Rate),
		Broadcast: b.detector.Broadcast, Settled: b.detector.Settled, Alive: b.detector.Alive, CanLead: b.canLead, CanServe: b.canServe, Steady: steady, Aside: b.steppingDown,
		ScrubFirst: scrubFirst, Diverged: b.comparer.Diverged, Compare: b.comparer.confirm, OnLeader: b.comparer.TriggerLater,
		OnFatal: b.fail, OnFault: b.recovery.Wake, Log: b.log, Registerer: b.reg,
	})
	if err != nil {
		return err
	}
	b.controller = c
	b.budgets.report(c.Awake)
	b.net.Liveness().OnConnected(c.AnnounceAll)
	b.attachRecovery()
	b.comparer.started.Store(true)
	b.onClose("controller", func() error { c.Close(); return nil })
	alive := func(id protocol.BrokerID) bool { return b.deadFor(id) == 0 }
	b.mover = mover.New(mover.Config{
		Meta: b.meta, Raft: b.node, Shards: c, Alive: alive, Frozen: b.comparer.frozen, Patience: b.cfg.Moves.RepairAfter, Log: b.log, Registerer: b.reg,
	})
	b.planner = planner.New(planner.Config{
		Meta: b.meta, Leads: func() bool { return b.meta.Leader() == b.cfg.Broker && !b.comparer.Diverged(meta.Metadata) },
		DeadFor: b.deadFor, CanServe: b.detector.CanServe, Starved: b.onlyStarved, Full: b.diskLow, HasMetadata: b.hasMetadata,
		Limits: b.cfg.Moves.limits(), Log: b.log, Registerer: b.reg,
	})
	b.takeover = liveness.NewTakeover(liveness.TakeoverConfig{Detector: b.detector, Shards: c, Log: b.log, Registerer: b.reg})
	return nil
}

// openBackend starts what all listeners share.
func (b *Broker) openBackend(context.Context) (err error) {
	l := b.cfg.Limits
	parts := routing.Cluster{
		Self: b.cfg.Broker, Meta: routing.FromMeta(b.meta), Leaders: routing.FromController(b.controller, b.meta.Leaders()),
		Partitions: routing.FromReplicas(b.controller.Get), Sleep: b.controller,
	}
	var verifier access.Verifier
	if b.provider != nil {
		verifier = b.provider
	}
	b.quarters = intervalstats.Open(intervalstats.Config{
		Totals: func() wire.Quarter { return intervalstats.Totals(b.metrics, b.log) },
		FS:     b.cfg.machine.FS, Path: b.dir.File("quarters.json"), Log: b.log,
	})
	b.leaderClient = leaderclient.New(leaderclient.Config{
		Cluster: parts, Relay: b.relay, Version: Version, MaxBatchBytes: int(l.MaxBatch),
		Memory: b.budgets.Forwards, Log: b.log,
	})
	b.onClose("leader client", func() error { b.leaderClient.Close(); return nil })
	b.shares, b.topicStats = b.newShares(), b.newTopicStats()
	b.backend, err = backend.New(backend.Config{
		Cluster: parts, Peers: b.leaderClient, Membership: b.members, Replication: b.controller, Operations: operations{b},
		Subscriptions: b.meta,

		Now: b.detector.Now, Steady: b.detector.Steady, TransactionTime: b.transactionTime,
		Alive: b.aliveOrSelf, Inherited: b.inheritedAddresses(),

		Tokens: b.tokenFile.Tokens, Verifier: verifier, ClientCAs: b.clientCAs(),
		OnWrongToken: func() { b.wrongTokens.Add(b.age()) },
		Audit:        b.audit.Record, AuditTopic: b.cfg.Auth.AuditTopic, AlarmsTopic: b.cfg.Alarms.Topic,

		MaxRecordBytes: int(l.MaxRecord), MaxBatchBytes: int(l.MaxBatch),
		GroupTimeouts: b.cfg.Kafka.groupTimeouts(), RetentionPaused: b.retentionPaused, MaxTransactionTimeout: b.cfg.Kafka.MaxTransactionTimeout,
		Budgets: b.budgets.Set, Footprint: b.footprint, Overload: b.overloadConfig(), Shares: b.shares,

		Consume: consume.Config{QueueBytes: b.budgets.filterCache / 2, CacheBytes: b.budgets.filterCache / 2},
		Queue:   queue.Config{OnReceiptsDropped: b.receiptsDropped},
		Sessions: backend.SessionsConfig{
			OnProblem: b.sessionProblem, SubscriberCreates: b.mqttSubscriberCreates, EventsTopic: b.cfg.MQTT.EventsTopic,
			Relocate: mqtt.Relocator(b.mqttRegistry().Mappings), RestartGrace: b.restartGrace,
			MapsTopic: func(topic string) bool { return mqtt.MapsTopic(b.mqttRegistry().Mappings(), topic) },
		},
		Log: b.log, Registerer: b.reg,
	})
	if err != nil {
		return err
	}
	b.queues.Store(b.backend.Queues())
	b.onClose("backend", func() error { b.backend.Close(); return nil })
	b.reg.MustRegister(newUsage(b), budgetMetrics{b.budgets}, prometheus.NewGaugeFunc(prometheus.GaugeOpts{
		Name: "trunkline_client_expiry_timestamp_seconds", Help: "When the first certificate or credential of a connected client ends, in Unix time; +Inf: none does.",
	}, b.certs.FirstClientExpiry))
	b.openBacklog()
	b.registerKeyMetrics()
	return nil
}

// openNative starts the listener for the native protocol, and then everything that waited for it.
func (b *Broker) openNative(ctx context.Context) (err error) {
	listeners := b.listenersOf(wire.ListenerNative)
	b.server, err = native.NewServer(native.Config{
		API: b.backend.API(), Metadata: b.backend.MetadataView(), Relay: b.relay, ClusterName: b.cfg.Cluster, Version: Version,
		PeerOverload: func(id protocol.BrokerID) overload.Notice { return overload.Unpack(b.detector.Overload(id)) },
		MaxStreams:   b.cfg.Limits.MaxStreams,
		Listeners:    xslices.Map(listeners[1:], (*listener).forBackend),
		Windows:      b.listener.Windows(),
		Timeline: func() (uint32, uint32, uint64) {
			t := b.meta.Image().Timeline
			return t.Number, t.Generation, uint64(t.LostSinceMs)
		},
		Limits: native.Limits{
			InFlightBytes:      int(b.cfg.Limits.ConnInFlight),
			EvictAlways:        b.cfg.machine.EvictIdleStreams,
			HeartbeatConsumers: consumersPerProcessor * processors,
			ReceiveBuffers:     native.ReceiveBuffers{Limit: b.budgets.receiveBuffers, MemoryLow: memoryLow},
		},
		Log: b.log, Registerer: b.reg,
	})
	if err != nil {
		return err
	}
	b.budgets.report(b.server.ReceiveBufferUsage)
	b.onClose("sessions", func() error { b.server.Close(); return nil })
	// Everything that the callbacks of network and detector use is there now.
	b.onClose("liveness", func() error { b.takeover.Close(); b.detector.Close(); return nil })
	b.net.Start()
	b.detector.Start(b.ctx)
	b.takeover.Start(b.ctx)
	if err := b.controller.Start(ctx); err != nil {
		return err
	}
	sources := map[transport.Source]backend.Listener{b.relay: {}}
	for _, l := range listeners {
		sources[l.quic] = l.forBackend()
	}
	for clients, l := range sources {
		b.wg.Go(func() {
			if err := b.server.ServeListener(b.ctx, clients, l); err != nil && b.ctx.Err() == nil {
				b.fail(fmt.Errorf("client listener: %w", err))
			}
		})
	}
	return nil
}

func (b *Broker) openAdmin(context.Context) error {
	b.probe.parts = b.probeTargets()
	proxies, _ := b.cfg.TrustedProxies() // Validate checked them
	b.budgets.http.Identify = b.backend.Identify
	b.serveHTTP(admin.Config{
		Console: b.cfg.Console, Login: b.cfg.AdminLogin, Profiles: b.cfg.AdminProfiles, Authorize: b.backend.Authorize,
		Governed: func() bool { return b.meta.Image().Access.On || b.members.AccessUnknown() },
		Alive:    b.Alive, Ready: b.Ready, Synced: b.Synced, CaughtUp: b.CaughtUp, Damage: b.controller.Damage,
		Gatherer: b.metrics, HideNames: b.hidesMetricNames, Register: b.reg, Log: b.log, TrustedProxies: proxies, Budgets: b.budgets.http,
	})
	if portZero(b.self.Admin) {
		b.self.Admin = b.ListenerAddr(wire.ListenerHTTP, "")
	}
	return b.writeContext()
}

func (b *Broker) aliveOrSelf(id protocol.BrokerID) bool {
	return id == b.cfg.Broker || b.detector.Alive(id)
}

func millis(d time.Duration) uint64 { return uint64(max(0, d.Milliseconds())) }

func (b *Broker) historyLimits() state.HistoryLimits {
	limits := history.Limits{AgeMillis: b.cfg.Topics.KeepOutcomes.Milliseconds(), Bytes: uint64(b.cfg.Topics.KeepOutcomesBytes)}
	return state.HistoryLimits{Limits: limits, NoMemory: b.cfg.machine.HistoryOnDisk}
}
