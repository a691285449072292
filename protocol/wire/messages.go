package wire

import "github.com/trunkline/trunkline/protocol"

// Hello is the client's first frame on the control stream.
type Hello struct {
	ClientName    string
	ClientVersion string
	MinVersion    uint16
	MaxVersion    uint16
	Features      []string
	Token         []byte // credential, empty when the cluster needs none
	Optional      bool   // the client can do without this connection, so the broker may close it to admit another
	Standby       bool   // a full broker may close this connection, until it has carried a consumer, a worker or a key stream
}

// HelloOK accepts a client and announces the limits that it must observe.
type HelloOK struct {
	Version             uint16
	Cluster             string
	Broker              protocol.BrokerID
	BrokerVersion       string
	Features            []string
	MaxRecordBytes      uint32
	MaxBatchBytes       uint32
	MaxInFlightBatches  uint32
	HeartbeatMillis     uint32 // the client pings at least this often
	HeartbeatLostMillis uint32 // the broker disconnects a client that is silent for this long
	ClockMillis         uint64 // the broker's Unix time; 0 if not reported
	MaxStreams          uint32 // of this connection; 0 if not reported
	// The broker buffers at least ConnectionWindow unread bytes of the connection, and at most StreamWindow of one stream.
	// Both are 0 if not reported.
	ConnectionWindow uint32
	StreamWindow     uint32
	// Timeline grows with each switch of sites and each restore, and Generation with each recovery that may have lost data.
	// LostSinceMillis is the Unix time from which the latest of those may have lost changes, or 0 if that is not known.
	Timeline, Generation uint32
	LostSinceMillis      uint64
	SteadyMillis         uint64 // the time by which records are due and expire; 0 if not reported
}

// Ping is answered by a Pong with the same bytes. MinPingBytes <= len(Payload) <= MaxPingBytes - 8.
type Ping struct {
	Payload      []byte
	SteadyMillis uint64 // in a broker's Pong, a new reading of HelloOK.SteadyMillis; 0 if not reported
}

// MetadataSubscribe subscribes the control stream to metadata and leader changes, replacing any earlier subscription.
// The zero value requests images of the whole cluster. The fields require [protocol.FeatureMetadataChanges].
type MetadataSubscribe struct {
	Changes bool     // send everything once and then only changes, instead of an image per change
	Named   bool     // with Changes, cover only Topics and their leaders
	Topics  []string // topic names, which need not exist yet
}

// BrokerInfo is one broker as clients see it.
type BrokerInfo struct {
	ID     protocol.BrokerID
	Listen string // host:port of the QUIC listener
	Admin  string // host:port of the admin HTTP listener
	Alive  bool   // the responding broker considers it alive
	Zone   string // the failure domain, as named by the operator
	State  protocol.BrokerState
	Kafka  string // advertised host:port of the Kafka listener; empty if the broker has none

	// Listeners has the named listeners. For a client of one, Listen is its address, and empty if the broker lacks it.
	Listeners Listeners
}

// TopicConfig holds the settings of a topic. A retention of zero means no limit.
//
// A compacted topic never removes the latest value of a key to make room. Its RetentionMillis is the time to live of
// records that set none, and at its RetentionBytes a partition refuses batches that would make it grow.
type TopicConfig struct {
	RetentionMillis uint64
	RetentionBytes  uint64 // per partition
	SegmentBytes    uint64 // 0 means the broker's default
	// Compacted can be changed only together with LogCompaction. The next two fields apply only if it is set.
	Compacted           bool
	CompactionLagMillis uint64 // how long superseded records are kept while space allows; 0 means the default
	TombstoneMillis     uint64 // how long a deletion is kept; 0 means the default

	// Partitioner says how producers map keys to partitions. It is set when the topic is created, and cannot be changed.
	Partitioner protocol.Partitioner
	// LogAppendTime replaces the timestamps of published records with the time at which they reach the leader.
	LogAppendTime bool
	// MaxKafkaBatchBytes bounds a batch from a Kafka producer as it is sent, which is Kafka's max.message.bytes;
	// 0 means the broker's default.
	MaxKafkaBatchBytes uint64

	// QueueRetention keeps each record until every subscription is done with it. At its RetentionBytes a partition then
	// refuses batches. The topic cannot have a RetentionMillis, or be compacted.
	QueueRetention bool

	// LogCompaction makes a Compacted topic follow Kafka's rules instead of those of a bucket. RetentionMillis and
	// RetentionBytes then remove the oldest records without tombstones, as in an ordinary topic. Only records in closed
	// segments that are older than CompactionLagMillis supersede others, and TombstoneMillis counts from then. Zero
	// means no lag, and a zero SegmentBytes or SegmentMillis means Kafka's default.
	LogCompaction bool
	// SegmentMillis is the age at which a segment is closed although it is not full; 0 means the default.
	SegmentMillis uint64
	// KafkaSettings holds the keys of Kafka's topic configuration that clients have set, as name=value, sorted and
	// separated by spaces. Brokers drop a key that contradicts one of the other fields.
	KafkaSettings string
	// StrictPartitioning makes a bucket refuse a key in any partition but the one that its Partitioner selects.
	StrictPartitioning bool

	// DefaultPartitioner asks for murmur2 without Kafka's retention by timestamps, and then records that the topic has it.
	// DefaultReplicas asks for three replicas, and stays set while the cluster is too small for them. A cluster that
	// cannot store the two clears them, and creates the topic with the request's Partitioner and Replicas.
	DefaultPartitioner bool
	DefaultReplicas    bool
}

// PartitionInfo describes the replicas and leader of one partition.
type PartitionInfo struct {
	Partition protocol.Partition
	Replicas  []protocol.BrokerID // the first is the preferred leader
	Leader    protocol.BrokerID   // 0 if unknown
	Epoch     protocol.Epoch
}

// TopicInfo describes one topic. Partitions is indexed by partition.
type TopicInfo struct {
	ID         protocol.TopicID
	Name       string
	Config     TopicConfig
	Partitions []PartitionInfo
	Replicas   uint32 // the desired replication factor; a partition may differ while replicas move
	Growth     Growth
}

// Metadata is a full image of the cluster. Version increases with every change to the replicated part. Leaders reflect
// the responding broker's latest knowledge and are compared by epoch alone.
type Metadata struct {
	Version uint64
	Brokers []BrokerInfo
	Topics  []TopicInfo
	Named   bool     // Topics holds only topics requested by name, and implies nothing about others
	Missing []string // requested topics that do not exist
}

// MetadataChange holds the new state of the brokers and topics that have changed since a version. It implies nothing
// about the others.
type MetadataChange struct {
	Version     uint64
	Brokers     []BrokerInfo
	Topics      []TopicInfo
	GoneBrokers []protocol.BrokerID
	GoneTopics  []string // names that do not refer to a topic
}

// Leader announces the new leader of one partition.
type Leader struct {
	Topic     protocol.TopicID
	Partition protocol.Partition
	Leader    protocol.BrokerID
	Epoch     protocol.Epoch
}

// LeaderChange announces new leaders. The broker pushes it as soon as it learns of them.
type LeaderChange struct {
	Leaders []Leader
}

// Heartbeat replaces the intervals of the same names in [HelloOK].
type Heartbeat struct {
	HeartbeatMillis     uint32
	HeartbeatLostMillis uint32
}

// GoAway tells clients that the broker will leave after GraceMillis.
type GoAway struct {
	Reason      string
	GraceMillis uint32
}

// ProduceOpen begins a produce stream.
type ProduceOpen struct {
	Topic         protocol.TopicID
	Partition     protocol.Partition
	Producer      protocol.ProducerID
	ProducerEpoch protocol.ProducerEpoch
	Conditional   bool // the client understands ProduceAck.Rejected, and may send records with conditions or leases
	// IdempotencyKey, if set, replaces the producer by ProduceOpenOK.Producer with protocol.IdempotencyEpoch.
	IdempotencyKey string
	// Import lets a client that manages the topic send records and batches up to protocol.MaxBatchBytesLimit.
	Import bool
	// MinEpoch, if not 0, is a leader epoch from which on every leader has all that the producer has been told. Such a
	// leader answers without confirming its leadership.
	MinEpoch protocol.Epoch
	// Claim, if not 0, becomes the first sequence of an IdempotencyKey that the partition does not know yet.
	Claim protocol.Sequence
	// UnansweredMillis, if not 0, is the age of an unanswered batch with sequence 0 that an earlier stream has carried.
	UnansweredMillis uint64
}

// ProduceOpenOK accepts a produce stream. NextSequence is the first sequence the partition has not
// appended for this producer.
type ProduceOpenOK struct {
	Epoch        protocol.Epoch
	NextSequence protocol.Sequence
	BatchBytes   uint32 // see ProduceAck
	BatchRecords uint32
	Producer     protocol.ProducerID // for ProduceOpen.IdempotencyKey; 0 if the broker has ignored it
	Skipped      *Skipped
	Digests      bool // the batches of an idempotency key begin at protocol.FirstIdempotentSequence instead of 0
}

// ProduceAck is the response to one batch. Responses arrive in the order of the batches. If Code is not 0, neither this
// batch nor any later one is acknowledged, and the broker ends the stream.
type ProduceAck struct {
	BaseSequence protocol.Sequence
	Count        uint32
	BaseOffset   protocol.Offset
	Epoch        protocol.Epoch
	Duplicate    bool // the batch was in the log already; BaseOffset is its first offset
	Code         protocol.Code
	Message      string
	Leader       protocol.BrokerID
	// BatchBytes and BatchRecords give the largest batch that suits the client's quota, or 0 for any size. A larger
	// batch is still accepted, but is followed by a long pause.
	BatchBytes   uint32
	BatchRecords uint32
	// Rejected is CodeConditionFailed, CodeLeaseNotFound or, for a lock just after a recovery, CodeUnavailable, if none
	// of the records was appended for that reason.
	// Unlike Code, it uses up the batch's sequence numbers, and the stream continues.
	Rejected protocol.Code
}

// FromKind is a kind of start position.
type FromKind uint8

// The kinds of start positions.
const (
	FromEarliest FromKind = 0
	FromLatest   FromKind = 1
	FromOffset   FromKind = 2 // Value is the offset
	FromTime     FromKind = 3 // Value is Unix milliseconds; start at the first record at or after that time
)

// From is a start position.
type From struct {
	Kind  FromKind
	Value uint64
}

// ConsumeOpen begins a consume stream for a member of a durable subscription or, if Subscription is empty, for a reader
// without a cursor.
type ConsumeOpen struct {
	Topic        protocol.TopicID
	Partition    protocol.Partition
	Subscription string
	Consumer     string // unique among the subscription's consumers
	From         From   // for a subscription, applies only if it is new on this partition
	CreditBytes  uint32 // initial credit
	GraceMillis  uint32 // time allowed to respond to Revoke; the broker caps it
	AnyReplica   bool   // readers only: serve from this broker's replica even if it does not lead
	StopAtEnd    bool   // readers only: end the stream at the log's end as of opening
	Joined       bool   // the consumer has joined the broker, so the stream ends when the partition is reassigned
	// Keys must be nil unless the client reads sparse batches. A compacted topic refuses a stream without it.
	Keys *KeySelection
	// Sparse says that the client reads sparse batches even without Keys. Otherwise it receives an empty [Gap] after
	// the offsets of aborted transactions.
	Sparse bool
	// Current makes a stream with AnyReplica fail with CodeNoQuorum if the replica does not keep up with a leader.
	Current bool
	// ChecksSkipped says that the client compares its position with ConsumeOpenOK.Skipped.
	ChecksSkipped bool
}

// Join begins a membership stream, on which the consumer waits to be assigned partitions that the broker leads.
type Join struct {
	Topic        protocol.TopicID
	Subscription string
	Consumer     string            // as in its ConsumeOpen
	Broker       protocol.BrokerID // the broker to join
	Positions    bool              // also report the partitions on which the subscription has a cursor
	// Instance distinguishes processes with the same consumer name. It is the consumer's start time in nanoseconds, or
	// 0 if not given (FeatureHandover).
	Instance uint64
	Again    bool // this broker has accepted the instance before
}

// Share informs a member about partitions that the broker leads.
type Share struct {
	Partitions []protocol.Partition // assigned to the member, which should open them
	Positioned []protocol.Partition // those on which the subscription has a cursor
	Pending    bool                 // the first assignment since the Join is incomplete, and a Share will follow
}

// ConsumeOpenOK accepts a consume stream.
type ConsumeOpenOK struct {
	Epoch protocol.Epoch
	Start protocol.Offset // start of the log
	From  protocol.Offset // cursor of the subscription, or where the reader begins
	Next  protocol.Offset // end of the log
	// Extends reports that the leader accepts Extend on this stream, regardless of the relaying broker's features.
	Extends bool
	// Selects reports that the serving broker applies ConsumeOpen.Keys.
	Selects bool
	Skipped *Skipped
	// View identifies the topic among those of all clusters, and the keys that the client may read in it. What a client has
	// built from one view is incomplete in another. It is 0 if not reported.
	View uint64
}

// Activate makes this consumer the active one from offset From on.
type Activate struct {
	Activation protocol.Activation
	From       protocol.Offset
}

// Credit lets the broker send Bytes more bytes of batches.
type Credit struct {
	Bytes uint32
}

// Ack acknowledges every record below Offset. Acknowledgements are cumulative.
type Ack struct {
	Activation protocol.Activation
	Offset     protocol.Offset
	// Commit asks the broker to commit the cursor immediately, because a caller is waiting for the AckOK. Otherwise the
	// broker may wait for more acknowledgements.
	Commit bool
}

// AckOK reports that the cursor Offset is committed on a majority.
type AckOK struct {
	Activation protocol.Activation
	Offset     protocol.Offset
}

// Revoke asks the active consumer to finish and acknowledge its records and then send [Release].
type Revoke struct {
	Activation  protocol.Activation
	GraceMillis uint32
}

// Extend responds to [Revoke] when the application is still processing records, and requests GraceMillis from now to
// send [Release].
type Extend struct {
	Activation  protocol.Activation
	GraceMillis uint32 // capped at protocol.MaxExtension
}

// Release responds to [Revoke]. Nothing more will be acknowledged under this activation.
type Release struct {
	Activation protocol.Activation
}

// Deactivated tells a consumer that its activation is over.
type Deactivated struct {
	Activation protocol.Activation
}

// Gap tells a consumer that retention has removed the records in [From, To).
type Gap struct {
	From protocol.Offset
	To   protocol.Offset
	// Deletions says that only tombstones have expired there. The other records follow, so the position does not move.
	Deletions bool
}

// Request is the only frame a client sends on a request stream. Exactly one field is set.
type Request struct {
	InitProducer   *InitProducer
	CreateTopic    *CreateTopic
	DeleteTopic    *DeleteTopic
	AlterTopic     *AlterTopic
	Metadata       *MetadataRequest
	PartitionState *PartitionStateRequest
	ClusterStatus  *ClusterStatusRequest
	Subscriptions  *SubscriptionsRequest
	SetBrokerState *SetBrokerState
	ListMoves      *ListMoves
	ClusterPlan    *ClusterPlanRequest
	RaiseLevel     *RaiseLevel

	AlterSubscription *AlterSubscription
	ListProducers     *ListProducers
	DeleteProducer    *DeleteProducer
	WakeKeys          *WakeKeys
	ListParked        *ListParked
	Access            *Access
	ChangeAccess      *ChangeAccess
	ExplainAccess     *ExplainAccess
	ListClients       *ListClients
	ListQuarters      *ListQuarters
	VerifyReplicas    *VerifyReplicas
	KeepReplica       *KeepReplica

	SubscriptionPolicy *SubscriptionPolicy
	Responders         *Responders
	ListGroupOffsets   *ListGroupOffsets
	ImportGroupOffsets *ImportGroupOffsets
	MeasureLag         *MeasureLag

	CommitTransaction *CommitTransaction
	ListTransactions  *ListTransactions
	AbortTransaction  *AbortTransaction
	JoinTransaction   *JoinTransaction
	CheckTransaction  *CheckTransaction
	ApplyTransaction  *ApplyTransaction

	UpdateSessions *UpdateSessions
	EvictSession   *EvictSession
	ReadPartition  *ReadPartition

	ListSessions    *ListSessions
	DescribeSession *DescribeSession
	DeleteSession   *DeleteSession
	ReadSession     *ReadSession

	UpdateSessionGroup *UpdateSessionGroup
	ManageMessages     *ManageMessages
	ListTopicStats     *ListTopicStats
	ReadHistory        *ReadHistory
	CloseClient        *CloseClient
	ReadUsage          *ReadUsage
	ReadPermissions    *ReadPermissions
	ExportQueue        *ExportQueue
	ImportQueue        *ImportQueue
	RecoverCluster     *RecoverCluster
	ImportLog          *ImportLog
	ResumeRetention    *ResumeRetention
}

// InitProducer opens a named producer and fences the previous one with that name.
type InitProducer struct {
	Name string
}

// CreateTopic creates a topic. RequestID lets a retry of the same request succeed.
type CreateTopic struct {
	Name       string
	Partitions uint32
	Replicas   uint32
	Config     TopicConfig
	RequestID  uint64
	Assignment *Assignment // nil lets the brokers choose
}

// Assignment places new partitions. The brokers may move their replicas later.
type Assignment struct {
	Partitions [][]protocol.BrokerID // the brokers of each new partition; the first is its preferred leader
}

// DeleteTopic deletes a topic and its data.
type DeleteTopic struct {
	Name string
	ID   protocol.TopicID // 0 means whichever topic currently has the name
	// Unarchived deletes the topic even if the cluster's archive lacks its last changes.
	Unarchived bool
}

// AlterTopic changes a topic. Nil fields are left unchanged.
type AlterTopic struct {
	Name                string
	Partitions          *uint32 // can only be increased
	RetentionMillis     *uint64
	RetentionBytes      *uint64
	SegmentBytes        *uint64
	Replicas            *uint32 // the desired replication factor; replicas change one at a time
	CompactionLagMillis *uint64
	TombstoneMillis     *uint64
	LogAppendTime       *bool
	MaxKafkaBatchBytes  *uint64
	QueueRetention      *bool // true also sets RetentionMillis to 0, if that is nil
	LogCompaction       *bool // also sets Compacted; a bucket refuses it
	SegmentMillis       *uint64
	// KafkaSettings holds edits, separated by spaces: name=value, name+=items, name-=items, a name to reset that key, or
	// * to reset all. They are applied after the other fields, and change the fields that their keys stand for.
	KafkaSettings string
	Assignment    *Assignment // of the partitions that are added; nil lets the brokers choose

	StrictPartitioning *bool
}

// MetadataRequest requests one image. Brokers without [protocol.FeatureMetadataChanges] return an image of the whole
// cluster.
type MetadataRequest struct {
	Named  bool     // cover all brokers, but only Topics
	Topics []string // topic names
}

// PartitionStateRequest requests the state of the addressed broker's replicas of a topic.
type PartitionStateRequest struct {
	Topic protocol.TopicID
}

// ClusterStatusRequest requests the addressed broker's view of the cluster.
type ClusterStatusRequest struct{}

// SubscriptionsRequest requests the cursors on those partitions of a topic that the addressed broker leads.
type SubscriptionsRequest struct {
	Topic    protocol.TopicID
	Followed bool // also include the partitions that it follows, as far as it knows them
}

// SetBrokerState drains a broker, removes it permanently, or makes it active again.
type SetBrokerState struct {
	Broker protocol.BrokerID
	State  protocol.BrokerState
}

// ListMoves requests the replica moves in progress.
type ListMoves struct{}

// Response is the response to a [Request]. Exactly one field is set.
type Response struct {
	Error          *Error
	InitProducer   *InitProducerOK
	CreateTopic    *TopicInfo
	DeleteTopic    *DeleteTopicOK
	AlterTopic     *TopicInfo
	Metadata       *Metadata
	PartitionState *PartitionStates
	ClusterStatus  *ClusterStatus
	Subscriptions  *Subscriptions
	SetBrokerState *SetBrokerStateOK
	ListMoves      *Moves
	ClusterPlan    *ClusterPlan
	RaiseLevel     *RaiseLevelOK

	AlterSubscription *AlteredSubscription
	ListProducers     *Producers
	DeleteProducer    *DeleteProducerOK
	WakeKeys          *WakeKeysOK
	ListParked        *ParkedKeys
	Access            *AccessList
	ChangeAccess      *AccessChanged
	ExplainAccess     *AccessExplained
	ListClients       *Clients
	ListQuarters      *Quarters
	VerifyReplicas    *ReplicaReports
	KeepReplica       *KeepReplicaOK

	SubscriptionPolicy *SubscriptionPolicyOK
	Responders         *RespondersOK
	ListGroupOffsets   *GroupOffsets
	ImportGroupOffsets *ImportGroupOffsetsOK
	MeasureLag         *MeasuredLags

	CommitTransaction *TransactionOutcome
	ListTransactions  *Transactions
	AbortTransaction  *TransactionOK
	JoinTransaction   *JoinTransactionOK
	CheckTransaction  *CheckTransactionOK
	ApplyTransaction  *TransactionOK

	UpdateSessions *SessionsUpdated
	EvictSession   *EvictSessionOK
	ReadPartition  *PartitionRecords

	ListSessions    *Sessions
	DescribeSession *SessionDetails
	DeleteSession   *DeleteSessionOK
	ReadSession     *SessionRecords

	UpdateSessionGroup *SessionGroupUpdated
	ManageMessages     *MessageStatuses
	ListTopicStats     *TopicStatsList
	ReadHistory        *History
	CloseClient        *CloseClientOK
	ReadUsage          *Usage
	ReadPermissions    *Permissions
	ExportQueue        *QueueSnapshot
	ImportQueue        *ImportQueueOK
	RecoverCluster     *RecoverClusterOK
	ImportLog          *ImportPosition
	ResumeRetention    *ResumeRetentionOK
}

// InitProducerOK holds the producer's identity for use in produce streams.
type InitProducerOK struct {
	Producer protocol.ProducerID
	Epoch    protocol.ProducerEpoch
}

// DeleteTopicOK reports that the topic has been removed from the metadata. Its data is deleted afterwards.
type DeleteTopicOK struct {
	ID protocol.TopicID
}

// PartitionState is the state of one replica, as reported by its broker.
type PartitionState struct {
	Partition protocol.Partition
	Leader    protocol.BrokerID // as known to this replica
	Epoch     protocol.Epoch    // latest epoch applied; read before Start, Next and Applied
	Leading   bool              // this broker leads and serves
	Start     protocol.Offset
	Next      protocol.Offset
	Bytes     uint64 // size of the segments on disk
	Applied   uint64 // Raft index
	Keys      uint64 // keys that have a value, if the topic is compacted
	KeyBytes  uint64 // size of the latest records of all keys
	Skipped   *Skipped
	Hold      ImportPhase // 0 unless the partition is held
}

// PartitionStates is the response to [PartitionStateRequest].
type PartitionStates struct {
	Broker     protocol.BrokerID
	Partitions []PartitionState
}

// PeerRival is the State of a broker in another cluster with the same name, to which the reporting broker belonged with
// a different data directory.
const PeerRival = "rival"

// ReasonDiscarded begins the reason of a replica that is recovering because an operator chose another copy.
const ReasonDiscarded = "an operator has discarded this copy"

// PeerView is one broker's view of another.
type PeerView struct {
	Broker       protocol.BrokerID
	State        string // "alive", "suspect", "dead", "unknown", or PeerRival
	SinceMillis  uint64 // how long it has been in that state
	SilentMillis uint64 // time since it was last heard from
	StalledDisk  bool   // the peer reported that its journal is stalled
	Starved      bool   // the peer reported that it is starved of CPU
	Starts       uint32 // new processes of the peer seen in the last ten minutes
}

// SubscriptionState is the cursor of one subscription on one partition.
type SubscriptionState struct {
	Partition    protocol.Partition
	Subscription string
	Cursor       protocol.Offset
	Activation   protocol.Activation
	Active       string   // the active consumer; empty if there is none
	Consumers    []string // all consumers connected to this broker
	// OldestMillis is the age of the first unacknowledged record, and at least 1. It is 0 if there is none or the age
	// is unknown.
	OldestMillis uint64
	Queue        *QueueState // nil for an exclusive subscription
	DeadLetterTo string      // the dead-letter topic of a shared subscription; empty if none or unknown
	Policy       *Policy     // the policy of a shared subscription; nil if not set or unknown
	Owner        string      // the identity that owns it; empty if there is none or the client may not know of it
	Filter       string      // the key filter of an exclusive subscription; empty if there is none or the client may not see it
}

// QueueState counts the messages of a shared subscription on one partition.
type QueueState struct {
	Waiting      uint64 // not yet delivered
	Held         uint64 // leased to workers
	Delayed      uint64 // waiting to be retried
	Letters      uint64 // finished, but a dead letter or receipt has yet to be sent
	Final        uint64 // finished, and above the cursor
	ParkedKeys   uint32
	MostAttempts uint32 // highest attempt count of any message that is not final
	// Ready and Scheduled divide Waiting and Delayed by whether a message is due. Both are 0 if the broker cannot tell.
	Ready, Scheduled uint64
}

// Subscriptions is the response to [SubscriptionsRequest].
type Subscriptions struct {
	Broker        protocol.BrokerID
	Subscriptions []SubscriptionState
	Followed      bool // followed partitions are included, as requested; older brokers omit them
}

// SetBrokerStateOK reports that the state has changed. Replicas and leaders move afterwards.
type SetBrokerStateOK struct{}

// Move is a change in progress to one partition's replicas.
type Move struct {
	Topic     protocol.TopicID // 0 for the metadata shard
	Partition protocol.Partition
	Shard     uint64 // the Raft shard
	ID        uint64
	Add       protocol.BrokerID // 0 if no replica is added
	Remove    protocol.BrokerID // 0 if no replica is removed
	Undo      bool              // the move is being rolled back
}

// Moves is the response to [ListMoves], sorted by ID.
type Moves struct {
	Moves []Move
}

// Error reports an error and ends its stream.
type Error struct {
	Code    protocol.Code
	Message string
	Leader  protocol.BrokerID
	Epoch   protocol.Epoch
}
