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
}

// HelloOK accepts a client and tells it the limits it must keep.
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
	HeartbeatLostMillis uint32 // silence after which the broker gives the client up
	ClockMillis         uint64 // the broker's Unix time; 0: it does not tell
}

// Ping is answered by a Pong with the same bytes. MinPingBytes <= len(Payload) <= MaxPingBytes - 8.
type Ping struct {
	Payload []byte
}

// MetadataSubscribe asks for metadata and leader changes on this control stream from now on. A later one takes the place of the one
// before. The zero value asks for images of the whole cluster; the fields need protocol.FeatureMetadataChanges.
type MetadataSubscribe struct {
	Changes bool     // tell everything once, then what changes; else an image after each change
	Named   bool     // with Changes: of Topics alone, their leaders included
	Topics  []string // names; there need be no such topic yet
}

// BrokerInfo is one broker as clients see it.
type BrokerInfo struct {
	ID     protocol.BrokerID
	Listen string // host:port of the QUIC listener
	Admin  string // host:port of the admin HTTP listener
	Alive  bool   // as the answering broker believes
	Zone   string // what fails together, as its operator named it
	State  protocol.BrokerState
}

// TopicConfig is what can be altered of a topic. 0 means no limit.
type TopicConfig struct {
	RetentionMillis uint64
	RetentionBytes  uint64 // per partition
	SegmentBytes    uint64 // 0: the broker's default
}

// PartitionInfo is the placement of one partition and who leads it.
type PartitionInfo struct {
	Partition protocol.Partition
	Replicas  []protocol.BrokerID // first is the preferred leader
	Leader    protocol.BrokerID   // 0: none known
	Epoch     protocol.Epoch
}

// TopicInfo is one topic. Partitions[i].Partition == i.
type TopicInfo struct {
	ID         protocol.TopicID
	Name       string
	Config     TopicConfig
	Partitions []PartitionInfo
	Replicas   uint32 // wanted for each partition; while they are being added or removed a partition has others
}

// Metadata is a whole image of the cluster. Version grows with every change of the replicated part; leaders are
// the answering broker's newest knowledge and are compared by epoch alone.
type Metadata struct {
	Version uint64
	Brokers []BrokerInfo
	Topics  []TopicInfo
	Named   bool     // Topics are only some of those that were asked for by name; nothing is said of others
	Missing []string // topics that were asked for and do not exist
}

// MetadataChange tells what some brokers and topics are since a version, and nothing of the others.
type MetadataChange struct {
	Version     uint64
	Brokers     []BrokerInfo
	Topics      []TopicInfo
	GoneBrokers []protocol.BrokerID
	GoneTopics  []string // names that no topic has
}

// Leader is a fresh leader of one partition.
type Leader struct {
	Topic     protocol.TopicID
	Partition protocol.Partition
	Leader    protocol.BrokerID
	Epoch     protocol.Epoch
}

// LeaderChange is pushed as soon as the broker learns of it.
type LeaderChange struct {
	Leaders []Leader
}

// Heartbeat replaces the times of the same names in HelloOK.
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
}

// ProduceOpenOK accepts a produce stream. NextSequence is the first sequence the partition has not
// appended for this producer.
type ProduceOpenOK struct {
	Epoch        protocol.Epoch
	NextSequence protocol.Sequence
	BatchBytes   uint32 // see ProduceAck
	BatchRecords uint32
}

// ProduceAck answers one batch; acks come in the order of the batches. With Code != 0 the batch was
// not acknowledged, nothing after it will be, and the broker ends the stream.
type ProduceAck struct {
	BaseSequence protocol.Sequence
	Count        uint32
	BaseOffset   protocol.Offset
	Epoch        protocol.Epoch
	Duplicate    bool // the batch was in the log already; BaseOffset is its first offset
	Code         protocol.Code
	Message      string
	Leader       protocol.BrokerID
	// BatchBytes and BatchRecords are the size up to which batches suit the client's quota; 0: any. A larger one is taken too, and paid for
	// by a long pause.
	BatchBytes   uint32
	BatchRecords uint32
}

// FromKind says where reading starts.
type FromKind uint8

// The places to start from.
const (
	FromEarliest FromKind = 0
	FromLatest   FromKind = 1
	FromOffset   FromKind = 2 // Value is the offset
	FromTime     FromKind = 3 // Value is Unix milliseconds: the first record at or after it
)

// From is a start position.
type From struct {
	Kind  FromKind
	Value uint64
}

// ConsumeOpen begins a consume stream: a member of a durable subscription, or with Subscription
// empty a reader without a cursor.
type ConsumeOpen struct {
	Topic        protocol.TopicID
	Partition    protocol.Partition
	Subscription string
	Consumer     string // unique among the subscription's consumers
	From         From   // of a subscription: counts only while it is new on this partition
	CreditBytes  uint32 // first credit
	GraceMillis  uint32 // how long Revoke may take; the broker caps it
	AnyReplica   bool   // readers only: serve from this broker's replica even if it does not lead
	StopAtEnd    bool   // readers only: end the stream when the end seen at opening was delivered
	Joined       bool   // the consumer has joined the broker: the stream ends when the partition is not of its share
}

// Join begins a membership stream: the consumer waits for its share of the partitions of a topic that the broker leads.
type Join struct {
	Topic        protocol.TopicID
	Subscription string
	Consumer     string            // as in its ConsumeOpen
	Broker       protocol.BrokerID // whom the consumer joins
	Positions    bool              // it wants to be told of partitions where the subscription has a cursor
	// Instance tells processes with the same consumer name apart: when this one began, in nanoseconds; 0: it is not told (FeatureHandover).
	Instance uint64
	Again    bool // this broker has accepted the instance before
}

// Share tells a member of partitions that the broker leads.
type Share struct {
	Partitions []protocol.Partition // belong to its share: it shall open them
	Positioned []protocol.Partition // the subscription has a cursor there
}

// ConsumeOpenOK accepts a consume stream.
type ConsumeOpenOK struct {
	Epoch protocol.Epoch
	Start protocol.Offset // start of the log
	From  protocol.Offset // cursor of the subscription, or where the reader begins
	Next  protocol.Offset // end of the log
	// Extends tells that the leader takes Extend on this stream, whatever the broker that relays it may speak.
	Extends bool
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

// Ack says that every record below Offset is done. Acks are cumulative.
type Ack struct {
	Activation protocol.Activation
	Offset     protocol.Offset
	// Commit asks for the cursor to be committed now: somebody waits for the AckOK. Without it the broker may wait for more.
	Commit bool
}

// AckOK says that the cursor Offset is committed on a majority.
type AckOK struct {
	Activation protocol.Activation
	Offset     protocol.Offset
}

// Revoke asks the active consumer to finish what it holds, acknowledge it and Release.
type Revoke struct {
	Activation  protocol.Activation
	GraceMillis uint32
}

// Extend answers Revoke: the application still works on what it has, and the Release may take so long from now on.
type Extend struct {
	Activation  protocol.Activation
	GraceMillis uint32 // at most protocol.MaxExtension counts
}

// Release answers Revoke: nothing more will be acknowledged under this activation.
type Release struct {
	Activation protocol.Activation
}

// Deactivated tells a consumer that its activation is over.
type Deactivated struct {
	Activation protocol.Activation
}

// Gap tells a consumer that records [From, To) are gone by retention.
type Gap struct {
	From protocol.Offset
	To   protocol.Offset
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
}

// InitProducer opens a named producer: it fences the one that had the name before.
type InitProducer struct {
	Name string
}

// CreateTopic creates a topic. RequestID makes a repeat of the same request succeed.
type CreateTopic struct {
	Name       string
	Partitions uint32
	Replicas   uint32
	Config     TopicConfig
	RequestID  uint64
}

// DeleteTopic deletes a topic and its data.
type DeleteTopic struct {
	Name string
	ID   protocol.TopicID // 0: whatever has the name now
}

// AlterTopic changes a topic. Fields that are nil stay.
type AlterTopic struct {
	Name            string
	Partitions      *uint32 // only more than now
	RetentionMillis *uint64
	RetentionBytes  *uint64
	SegmentBytes    *uint64
	Replicas        *uint32 // wanted for each partition; they follow one by one
}

// MetadataRequest asks for one image. Brokers without protocol.FeatureMetadataChanges answer with that of the whole cluster.
type MetadataRequest struct {
	Named  bool     // of all brokers and of Topics alone
	Topics []string // names
}

// PartitionStateRequest asks the addressed broker what its own replicas of a topic hold.
type PartitionStateRequest struct {
	Topic protocol.TopicID
}

// ClusterStatusRequest asks the addressed broker what it believes about the cluster.
type ClusterStatusRequest struct{}

// SubscriptionsRequest asks the addressed broker for the cursors of the partitions of a topic it leads.
type SubscriptionsRequest struct {
	Topic    protocol.TopicID
	Followed bool // and of those that it follows, as far as it knows
}

// SetBrokerState drains a broker, lets it leave for good, or makes it active again.
type SetBrokerState struct {
	Broker protocol.BrokerID
	State  protocol.BrokerState
}

// ListMoves asks for the moves of replicas that are under way in the cluster.
type ListMoves struct{}

// Response answers a Request. Exactly one field is set.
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
}

// InitProducerOK names the producer for produce streams.
type InitProducerOK struct {
	Producer protocol.ProducerID
	Epoch    protocol.ProducerEpoch
}

// DeleteTopicOK says that the topic is gone from the metadata; its data follows.
type DeleteTopicOK struct {
	ID protocol.TopicID
}

// PartitionState is one replica as its broker sees it.
type PartitionState struct {
	Partition protocol.Partition
	Leader    protocol.BrokerID // as this replica believes
	Epoch     protocol.Epoch    // newest that this replica has applied; read before Start, Next and Applied
	Leading   bool              // this broker leads and serves
	Start     protocol.Offset
	Next      protocol.Offset
	Bytes     uint64 // of segments on disk
	Applied   uint64 // Raft index
}

// PartitionStates answers PartitionStateRequest.
type PartitionStates struct {
	Broker     protocol.BrokerID
	Partitions []PartitionState
}

// PeerRival is the State of a broker of another cluster of the same name, to which the one that tells belonged with another data directory.
const PeerRival = "rival"

// PeerView is what one broker believes about another.
type PeerView struct {
	Broker       protocol.BrokerID
	State        string // "alive", "suspect", "dead", "unknown", or PeerRival
	SinceMillis  uint64 // how long it has been in that state
	SilentMillis uint64 // since it was last heard
	StalledDisk  bool   // it said that its journal hangs
	Starved      bool   // it said that it gets too little of the processors
	Starts       uint32 // new processes of it that were met in the last ten minutes
}

// SubscriptionState is the cursor of one subscription on one partition.
type SubscriptionState struct {
	Partition    protocol.Partition
	Subscription string
	Cursor       protocol.Offset
	Activation   protocol.Activation
	Active       string   // consumer that is active, "" if none
	Consumers    []string // all that are connected here
	// OldestMillis is how long ago the first record that is not acknowledged was appended, at least 1; 0: there is none, or it is not known.
	OldestMillis uint64
	Queue        *QueueState // nil: the subscription is not shared
	DeadLetterTo string      // topic of the shared subscription's policy; "": none, or it is not known
	Policy       *Policy     // of a shared subscription; nil: none was set, or it is not known
}

// QueueState counts the messages of a shared subscription on one partition.
type QueueState struct {
	Waiting      uint64 // not handed out yet
	Held         uint64 // workers have them
	Delayed      uint64 // were tried, and wait for another attempt
	Letters      uint64 // have ended, and a dead letter or a receipt is still to be sent
	Final        uint64 // above the cursor, and need nothing more
	ParkedKeys   uint32
	MostAttempts uint32 // of one message that is not final
}

// Subscriptions answers SubscriptionsRequest.
type Subscriptions struct {
	Broker        protocol.BrokerID
	Subscriptions []SubscriptionState
	Followed      bool // the cursors of partitions that it follows are among them: they were asked for, and it knows how to
}

// SetBrokerStateOK says that the state is changed; replicas and leaders follow.
type SetBrokerStateOK struct{}

// Move is a change of the replicas of one partition that is under way.
type Move struct {
	Topic     protocol.TopicID // 0: the metadata shard
	Partition protocol.Partition
	Shard     uint64 // of Raft
	ID        uint64
	Add       protocol.BrokerID // 0: none
	Remove    protocol.BrokerID // 0: none
	Undo      bool              // it is being taken back
}

// Moves answers ListMoves, by ID.
type Moves struct {
	Moves []Move
}

// Error ends the stream it is on.
type Error struct {
	Code    protocol.Code
	Message string
	Leader  protocol.BrokerID
	Epoch   protocol.Epoch
}
