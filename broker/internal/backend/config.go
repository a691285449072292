package backend

import (
	"cmp"
	"context"
	"errors"
	"log/slog"
	"slices"
	"time"

	"github.com/prometheus/client_golang/prometheus"

	"github.com/trunkline/trunkline/broker/internal/admission/fairshare"
	"github.com/trunkline/trunkline/broker/internal/admission/overload"
	"github.com/trunkline/trunkline/broker/internal/auth/audit"
	"github.com/trunkline/trunkline/broker/internal/cluster/subscriptions"
	"github.com/trunkline/trunkline/broker/internal/kafkagroup"
	"github.com/trunkline/trunkline/broker/internal/peer/routing"
	"github.com/trunkline/trunkline/internal/budget"
	"github.com/trunkline/trunkline/internal/engine/access"
	"github.com/trunkline/trunkline/internal/engine/consume"
	"github.com/trunkline/trunkline/internal/engine/queue"
	"github.com/trunkline/trunkline/internal/engine/transaction"
	"github.com/trunkline/trunkline/protocol"
	"github.com/trunkline/trunkline/protocol/wire"
)

// Config connects a Backend to the rest of the broker. Cluster and the four interfaces after it are required.
type Config struct {
	routing.Cluster
	Peers       Peers
	Membership  Membership
	Replication Replication
	Operations  Operations

	// Subscriptions stores the policies and start positions of subscriptions, and knows the cluster's level. Without it
	// only the partitions store them, and no feature waits for a level.
	Subscriptions subscriptions.Store

	// Now is the time that the brokers agree on; default time.Now.
	Now func() time.Time
	// Steady is the time by which things expire, which follows no step of a clock; default Now.
	Steady func() time.Time
	// TransactionTime is the clock to which partitions compare the deadlines of transactions; default Steady.
	TransactionTime func() time.Time

	// Alive reports whether a broker responds. By default all do.
	Alive func(protocol.BrokerID) bool
	// Inherited reports whether a broker's registered addresses may be those of the cluster's original. It may be nil.
	Inherited func(protocol.BrokerID) bool

	// Tokens are lines of an [access.TokenFile], and grant every right. If there are any, clients need a token even
	// while access control is off.
	Tokens [][]byte
	// Verifier checks the tokens of an identity provider.
	Verifier access.Verifier
	// ClientCAs describes the issuers of client certificates.
	ClientCAs ClientCAs
	// OnWrongToken is called for each client that fails to authenticate. It must not block.
	OnWrongToken func()
	// Audit receives every change that a client makes to the cluster, and every refusal. It must not block.
	Audit func(*audit.Event)
	// AuditTopic is the topic that only brokers may write to.
	AuditTopic string
	// AlarmsTopic receives the brokers' alarms. Like AuditTopic, it must not become compacted.
	AlarmsTopic string

	MaxRecordBytes        int           // default protocol.DefaultMaxRecordBytes
	MaxBatchBytes         int           // default protocol.DefaultMaxBatchBytes
	GroupTimeouts         GroupTimeouts // default kafkagroup.DefaultTimeouts
	RetentionPaused       func() bool   // see kafkagroup.Config
	MaxTransactionTimeout time.Duration // default transaction.DefaultMaxTimeout

	Budgets budget.Set
	// Footprint is [access.Inventory.Footprint]. By default only the retention bytes count.
	Footprint func(wire.TopicConfig) float64
	// Overload configures admission. New sets MaxBytes and Registerer, and detects by itself that memory is scarce.
	Overload overload.Config
	// Shares divides the broker between publishers and the readers and replicas that are behind. Nil disables pacing.
	Shares *fairshare.Scheduler

	Sessions SessionsConfig
	Consume  consume.Config // New sets the callbacks, Log and Registerer
	Queue    queue.Config   // New sets everything but OnReceiptsDropped

	Log        *slog.Logger
	Registerer prometheus.Registerer
}

// Membership tells whether this broker knows enough of its cluster to admit clients.
type Membership interface {
	// CheckFounded returns an error while a new cluster admits no clients yet.
	CheckFounded() error
	// AwaitRights delays a login while the access rights may be out of date.
	AwaitRights(context.Context) error
	// RightsOutdated reports whether they may still be out of date after that wait.
	RightsOutdated() bool
	// AccessUnknown reports whether access control may be on although the metadata does not say so yet. No client is
	// admitted in that state.
	AccessUnknown() bool
}

// Replication reports how far the replicas of a partition follow its leader. InSync and Copies return ok == false
// unless this broker leads the partition.
type Replication interface {
	// InSync counts the voters, and those of them that respond and are not behind.
	InSync(tp protocol.TopicPartition) (inSync, voters int, ok bool)
	// Copies returns a function that counts the voters that have stored everything that is committed now.
	Copies(tp protocol.TopicPartition) (count func() int, ok bool)
	// ReadReplica returns the first of the candidates to which the leader here can send a consumer, or 0.
	ReadReplica(tp protocol.TopicPartition, candidates []protocol.BrokerID) protocol.BrokerID
}

// Operations answers the administrative requests that concern parts of the broker which the backend does not know. The
// backend checks the client's rights first.
type Operations interface {
	Status() wire.ClusterStatus
	Plan() wire.ClusterPlan
	Quarters() []wire.Quarter
	TopicStats(r *wire.ListTopicStats, visible func(topic string) bool) *wire.TopicStatsList
	History(*wire.ReadHistory) *wire.History
	VerifyReplicas(ctx context.Context, topic string) (*wire.ReplicaReports, error)
	KeepReplica(ctx context.Context, tp protocol.TopicPartition, keep protocol.BrokerID) error
	RecoverCluster(context.Context, *wire.RecoverCluster) (*wire.RecoverClusterOK, error)
	RaiseLevel(context.Context, protocol.Level) (protocol.Level, error)
	ResumeRetention(context.Context) error
	// CheckAccessOff returns an error if access control must stay on.
	CheckAccessOff(context.Context) error
}

func (c *Config) validate() error {
	required := []any{c.Meta, c.Leaders, c.Partitions, c.Peers, c.Membership, c.Replication, c.Operations}
	if c.Self == 0 || slices.Contains(required, nil) {
		return errors.New("backend: Cluster, Peers, Membership, Replication and Operations are required")
	}
	if c.MaxBatchBytes > protocol.MaxBatchBytesLimit {
		return errors.New("backend: MaxBatchBytes is above the protocol's limit")
	}
	return nil
}

func (c Config) withDefaults() Config {
	c.MaxRecordBytes = cmp.Or(c.MaxRecordBytes, protocol.DefaultMaxRecordBytes)
	c.MaxBatchBytes = cmp.Or(c.MaxBatchBytes, protocol.DefaultMaxBatchBytes)
	defaultBudgets(&c.Budgets)
	c.GroupTimeouts = cmp.Or(c.GroupTimeouts, kafkagroup.DefaultTimeouts())
	c.MaxTransactionTimeout = cmp.Or(c.MaxTransactionTimeout, transaction.DefaultMaxTimeout)
	c.Consume.ChunkBytes = cmp.Or(c.Consume.ChunkBytes, 128<<10)
	c.Sessions.Partitions = cmp.Or(c.Sessions.Partitions, 1)
	c.Sessions.Retention = cmp.Or(c.Sessions.Retention, 7*24*time.Hour)
	c.Log = cmp.Or(c.Log, slog.New(slog.DiscardHandler))
	if c.Audit == nil {
		c.Audit = func(*audit.Event) {}
	}
	if c.Now == nil {
		c.Now = time.Now
	}
	if c.Steady == nil {
		c.Steady = c.Now
	}
	if c.TransactionTime == nil {
		c.TransactionTime = c.Steady
	}
	if c.Footprint == nil {
		c.Footprint = func(t wire.TopicConfig) float64 { return float64(t.RetentionBytes) }
	}
	if c.Alive == nil {
		c.Alive = func(protocol.BrokerID) bool { return true }
	}
	return c
}

// requireLevel returns an error until the cluster has the level that some features need, which are named in the plural.
func (c *Config) requireLevel(level protocol.Level, features string) error {
	if c.Subscriptions == nil {
		return nil
	}
	return c.Subscriptions.Require(level, features)
}
