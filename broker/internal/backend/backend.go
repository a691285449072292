package backend

import (
	"context"
	"crypto/sha256"
	"runtime"
	"sync"
	"sync/atomic"
	"time"

	"github.com/prometheus/client_golang/prometheus"

	"github.com/trunkline/trunkline/broker/internal/admission/overload"
	"github.com/trunkline/trunkline/broker/internal/cluster/subscriptions"
	"github.com/trunkline/trunkline/broker/internal/kafkagroup"
	"github.com/trunkline/trunkline/broker/internal/kafkagroup/share"
	"github.com/trunkline/trunkline/broker/internal/mqtt/sessionservice"
	"github.com/trunkline/trunkline/broker/internal/peer/routing"
	"github.com/trunkline/trunkline/internal/budget"
	"github.com/trunkline/trunkline/internal/engine/access"
	"github.com/trunkline/trunkline/internal/engine/consume"
	"github.com/trunkline/trunkline/internal/engine/keyserver"
	"github.com/trunkline/trunkline/internal/engine/queue"
	"github.com/trunkline/trunkline/internal/engine/responders"
	"github.com/trunkline/trunkline/internal/engine/transaction"
	"github.com/trunkline/trunkline/protocol"
	"github.com/trunkline/trunkline/protocol/wire"
)

// Backend holds the state that all listeners of a broker share. Its methods check no rights, so only package broker has
// it; listeners get its [API].
//
// There is one for all protocols, so that a client cannot multiply its quota or its share of memory by using several.
// The backend stores nothing. Its managers and coordinators keep their state in partitions and in the metadata, and
// rebuild it when followLeaders tells them that this broker leads a partition.
//
// New sets the fields, and none is replaced afterwards. Each has its own synchronisation, so the backend has no lock.
type Backend struct {
	cfg          Config
	tables       *access.TableCache
	gate         *access.Gate
	operators    atomic.Pointer[[][sha256.Size]byte] // hashes of the tokens that grant every right
	meters       access.Meters
	admission    *overload.Gate
	published    *PublishMetrics
	watcher      *routing.LeaderWatcher
	consumers    *consume.Manager
	responders   responders.Tracker
	reads        openReads
	queues       *queue.Manager
	keys         *keyserver.Manager
	groups       *kafkagroup.Coordinator
	transactions *transaction.Coordinator
	resolver     *transaction.Resolver
	sessions     *sessionservice.Service
	registry     *subscriptions.Registry
	claims       claimQueue
	selections   selectionSet
	clients      clientSet
	takeovers    takeovers
	shares       *share.Table

	creating chan struct{} // holds a token while ensureTopic creates a topic

	// inspectSlots bounds the batches that are being inspected. Each may take protocol.MaxBatchBytesLimit of memory.
	inspectSlots chan struct{}
	// timeScanSlots bounds the reads of all searches. Each may hold a batch and its decompressed records.
	timeScanSlots chan struct{}

	replicas replicaStates
	outages  outages

	ctx  context.Context // ends the goroutines that wg counts
	stop context.CancelFunc
	wg   sync.WaitGroup
}

// New starts a backend. The caller must close it after all its listeners.
func New(cfg Config) (*Backend, error) {
	cfg = cfg.withDefaults()
	if err := cfg.validate(); err != nil {
		return nil, err
	}
	b := &Backend{
		cfg: cfg, creating: make(chan struct{}, 1), claims: claimQueue{wake: make(chan struct{}, 1)},
		selections:   selectionSet{wake: make(chan struct{}, 1)},
		inspectSlots: make(chan struct{}, runtime.GOMAXPROCS(0)), timeScanSlots: make(chan struct{}, 4),
		watcher: routing.NewLeaderWatcher(cfg.Leaders), clients: clientSet{all: map[*Principal]struct{}{}},
	}
	b.tables = access.NewTableCache(b.cfg.accessState(), func(name string) bool { return cfg.InternalTopic(name) != nil })
	b.tables.FollowDeadLetters(b.deadLetterSource)
	b.published = newPublishMetrics(cfg.Registerer)
	b.admission = b.newAdmission()
	b.SetTokens(cfg.Tokens)
	b.gate = access.NewGate(access.GateConfig{
		Table: b.tables.Table, Operators: func() [][sha256.Size]byte { return *b.operators.Load() },
		Verifier: cfg.Verifier, Unsure: cfg.Membership.AccessUnknown, Now: cfg.Now, SoleCA: cfg.ClientCAs.Sole,
	})
	if cfg.Registerer != nil {
		cfg.Registerer.MustRegister(prometheus.NewGaugeFunc(prometheus.GaugeOpts{
			Name: "trunkline_session_in_flight_bytes", Help: "Bytes of publishes being read or not yet answered.",
		}, func() float64 { return float64(cfg.Budgets.Publishes.Usage().Used) }))
	}
	b.consumers = b.newConsumers()
	b.registry = b.newRegistry()
	b.queues = b.newQueues()
	b.keys = keyserver.New(keyserver.Config{
		ChunkBytes: cfg.Consume.ChunkBytes, Log: cfg.Log, Registerer: cfg.Registerer, CheckTransaction: b.checkTransaction,
	})
	b.groups = b.newGroups()
	b.transactions, b.resolver = b.newTransactions(), transaction.NewResolver(b.checkTransaction, cfg.TransactionTime)
	b.sessions = b.newSessions()
	b.shares = share.New(share.Config{
		State: cfg.Budgets.KafkaGroups, Deliveries: cfg.Budgets.Deliveries, TopicDeleted: cfg.Meta.Deleted,
	})
	b.ctx, b.stop = context.WithCancel(context.Background())
	for _, run := range []func(context.Context){
		b.watcher.Run, b.registry.Run, b.followLeaders, b.followTopics, b.followAccess, b.abortOrphans,
		b.resolver.Run, b.storeClaims, b.followSelections, b.releaseClosedReplicas,
	} {
		b.wg.Go(func() { run(b.ctx) })
	}
	return b, nil
}

// Close stops the backend and waits for its goroutines.
func (b *Backend) Close() {
	b.stop()
	b.wg.Wait()
	b.shares.Close()
	b.sessions.Close()
	b.consumers.Close()
	b.queues.Close()
	b.keys.Close()
	b.groups.Close()
	b.transactions.Close()
	b.admission.Close()
}

// API is the part of a [Backend] that listeners get. Nothing in it reads or changes a topic without a [Principal].
type API struct {
	Self   protocol.BrokerID
	Now    func() time.Time // the time that the brokers agree on
	Steady func() time.Time // see Config.Steady

	MaxRecordBytes, MaxBatchBytes int // enforced by [Producer.Append]
	ChunkBytes                    int // about how much one Fill delivers

	GroupTimeouts         GroupTimeouts
	MaxTransactionTimeout time.Duration

	budgets budget.Set
	// Published counts the answers that a listener gets from [Producer.Append].
	Published *PublishMetrics

	// Overload returns what this broker asks of its publishers, and a channel that is closed when that changes.
	Overload func() (OverloadNotices, <-chan struct{})

	// Leaders and Watcher tell a listener where to relay a stream. The leader checks the client's rights again.
	Leaders routing.Leaders
	Watcher *routing.LeaderWatcher
	// Brokers returns all brokers, with this broker's view of which are alive. Every client may know them.
	Brokers func() []wire.BrokerInfo
	// AwaitLeaders waits, for at most limit, until each of the partitions has a reachable leader. It does not wait for
	// partitions that have been without one for longer than an election takes. Answers to polling clients use
	// MaxLeaderHold.
	AwaitLeaders func(ctx context.Context, limit time.Duration, partitions ...protocol.TopicPartition)
	// CatchUp waits up to a second until this broker has the changes to the metadata that any broker has acknowledged.
	CatchUp func(context.Context)
	// DefaultKafkaBatchBytes is the max.message.bytes of a topic that sets none.
	DefaultKafkaBatchBytes int
	// UsesTransactions reports whether any client has ever used a transaction in the cluster.
	UsesTransactions func() bool
	// AbandonSessions makes all sessions fail instead of waiting for the cluster, so that they close at once. Their
	// coordinators detach them when their leases end. It is for a broker that stops, and cannot be undone.
	AbandonSessions func()

	b *Backend
}

// API returns what a listener needs.
func (b *Backend) API() API {
	c := &b.cfg
	return API{
		Self: c.Self, Now: c.Now, Steady: c.Steady, MaxRecordBytes: c.MaxRecordBytes, MaxBatchBytes: c.MaxBatchBytes, ChunkBytes: c.Consume.ChunkBytes,
		budgets: b.cfg.Budgets, Published: b.published, Overload: b.admission.Notices, Leaders: c.Leaders, Watcher: b.watcher, b: b,
		Brokers: func() []wire.BrokerInfo { return b.MetadataView().Current().Brokers }, CatchUp: b.catchUp, AwaitLeaders: b.awaitLeaders,
		GroupTimeouts: c.GroupTimeouts, MaxTransactionTimeout: c.MaxTransactionTimeout,
		UsesTransactions: func() bool { return c.transactionsTopic() != nil }, AbandonSessions: b.sessions.Manager.Abandon,
		DefaultKafkaBatchBytes: b.defaultKafkaBatchBytes(),
	}
}
