package client

import (
	"time"

	"github.com/trunkline/trunkline/protocol"
)

// Admin holds the administrative calls of a Client. Every call retries on other brokers until ctx ends.
type Admin struct {
	c    *Client
	view protocol.BrokerID // see ViewOf
}

// DefaultReplicas returns the replicas of a topic whose TopicSpec names none: three, the fewest with which a partition survives the loss
// of a broker, or the number of active brokers if that is lower.
func DefaultReplicas(brokers []Broker) int {
	active := 0
	for _, b := range brokers {
		if b.State == protocol.BrokerActive {
			active++
		}
	}
	return min(max(active, 1), 3)
}

// TopicSpec describes a topic to create.
type TopicSpec struct {
	Partitions int // default 1
	Replicas   int // default 3, or as many as there are active brokers
	TopicConfig
}

// TopicConfig is what can be altered later. Zero is no limit, or the broker's default.
type TopicConfig struct {
	Retention      time.Duration // remove records older than this
	RetentionBytes uint64        // per partition
	SegmentBytes   uint64
}

// TopicChange alters a topic. Nil fields stay as they are.
type TopicChange struct {
	Partitions     *int // only more than now
	Retention      *time.Duration
	RetentionBytes *uint64
	SegmentBytes   *uint64
	// Replicas wanted for each partition, at most as many as there are active brokers. They are added or removed one by
	// one after the call has returned; see Admin.Moves.
	Replicas *int
}

// Topic is a topic's metadata.
type Topic struct {
	ID         protocol.TopicID
	Name       string
	Config     TopicConfig
	Replicas   int              // wanted for each partition
	Partitions []TopicPartition // index is the partition
}

// TopicPartition is the placement of one partition and who leads it.
type TopicPartition struct {
	Partition protocol.Partition
	Leader    protocol.BrokerID // 0: none known
	Epoch     protocol.Epoch
	Replicas  []protocol.BrokerID
}

// TopicDescription is a topic with the state of its replicas.
type TopicDescription struct {
	ID         protocol.TopicID
	Name       string
	Config     TopicConfig
	Replicas   int // wanted for each partition
	Partitions []PartitionDescription
}

// PartitionDescription is one partition. Leader is 0 unless a replica that answered follows it; offsets are the leader's, or the best known
// without one.
type PartitionDescription struct {
	TopicPartition
	Start  protocol.Offset
	Next   protocol.Offset
	Bytes  uint64
	States []ReplicaState // one per replica, same order as Replicas
}

// ReplicaState is one replica as its broker sees it.
type ReplicaState struct {
	Broker  protocol.BrokerID
	Err     error // the broker did not answer, or its replica is not ready (ErrReplicaNotReady); the rest is zero
	Leading bool
	Start   protocol.Offset
	Next    protocol.Offset
	Bytes   uint64
	Applied uint64         // Raft index
	Epoch   protocol.Epoch // newest leader epoch that it has applied; read before the offsets
}

// Move is a change of the replicas of one partition that is under way: the broker Add gets a replica, and the one on Remove
// goes.
type Move struct {
	ID        uint64
	Topic     protocol.TopicID // 0: the cluster's metadata
	Partition protocol.Partition
	Add       protocol.BrokerID // 0: none
	Remove    protocol.BrokerID // 0: none
	Undo      bool              // it is being taken back
}

// SubscriptionState is the cursor of a subscription on one partition.
type SubscriptionState struct {
	Subscription string
	Partition    protocol.Partition
	Cursor       protocol.Offset
	Activation   protocol.Activation
	Active       string // consumer, empty if none
	Consumers    []string
	// Oldest is how long ago the first record that is not acknowledged was published; 0: there is none, or the broker's release does not tell.
	Oldest time.Duration
	Queue  *QueueState // nil: the subscription is exclusive
	// DeadLetterTopic is that of a shared subscription's policy; empty: there is none, or the broker does not tell.
	DeadLetterTopic string
	// Policy is that of a shared subscription. It is nil if none was set, or if the broker's release does not report it.
	Policy *JobPolicy
	// PolicyAuthor is the Author of PolicyInfo. Only clients that may observe the cluster get it.
	PolicyAuthor string
}

// QueueState counts the messages of a shared subscription on one partition, or on several.
type QueueState struct {
	Waiting      uint64 // not handed out yet
	Held         uint64 // workers have them
	Delayed      uint64 // were tried, and wait for another attempt
	Letters      uint64 // have ended, and a dead letter or a receipt is still to be sent
	Final        uint64 // above the cursor, and need nothing more
	ParkedKeys   int
	MostAttempts int // of one message that is not final
}

// Open returns how many messages are not done yet.
func (s *QueueState) Open() uint64 { return s.Waiting + s.Held + s.Delayed + s.Letters }

func (s *QueueState) add(o *QueueState) {
	s.Waiting += o.Waiting
	s.Held += o.Held
	s.Delayed += o.Delayed
	s.Letters += o.Letters
	s.Final += o.Final
	s.ParkedKeys += o.ParkedKeys
	s.MostAttempts = max(s.MostAttempts, o.MostAttempts)
}

// BrokerStatus is what one broker says of itself and of the others.
type BrokerStatus struct {
	Broker
	Err             error // it did not answer; the rest is zero
	Cluster         string
	Version         string
	Uptime          time.Duration
	MetadataVersion uint64
	MetadataLeader  protocol.BrokerID
	Replicas        int
	Leading         int
	Draining        bool
	Peers           []PeerStatus

	NotReady       string // why it does not serve; empty: it does
	Missing        int    // replicas placed on it that do not run
	DiskFree       uint64 // bytes of the file system of its data; 0 with DiskTotal 0: not known
	DiskTotal      uint64 // bytes
	DiskReserve    uint64 // bytes; with fewer free it refuses publishes
	RepairAfter    time.Duration
	MetadataVoters []protocol.BrokerID
	// Behind are partitions that it leads of which some replicas lack what it had a second ago or do not answer; replicas that a move
	// adds do not count. LastStraw counts those that stop when one more replica is lost. Lists name the first 100, totals count all.
	Behind      []UnhealthyPartition
	BehindTotal int
	LastStraw   int
	// Leaderless are partitions of which it has a replica that has known no leader for 3 s.
	Leaderless      []UnhealthyPartition
	LeaderlessTotal int
	Damaged         []string // what is damaged in its logs and not repaired
	DamagedTotal    int

	// Level is the cluster's as this broker has it, Levels are what it understands. A broker of a release before there were levels is
	// at level 1 and understands that alone.
	Level  protocol.Level
	Levels protocol.Levels

	// ClockAhead is how far its wall clock is ahead of the time that the brokers agree on, negative: behind; 0: less than 10 s.
	// ClocksApart is how far their clocks are apart while no majority agrees, else 0.
	ClockAhead, ClocksApart time.Duration

	Clients    int // connected to it
	MaxClients int // connections that it accepts; 0: not known, its release does not tell

	// Mistrusted are handshakes of clients that ended over a certificate, WrongTokens clients without a good token, both in the last ten minutes.
	Mistrusted, WrongTokens int
	CertificateEnds         time.Time // zero: not known, its release does not tell

	// Held are subscriptions that do not get on with a partition that it leads, the longest first: the first 100 of HeldTotal.
	Held      []StalledSubscription
	HeldTotal int
	// Problems are what else is wrong with subscriptions, or was in the last ten minutes: one list for each kind.
	Problems []ProblemList

	Open      bool // everybody who reaches it may do everything, and its configuration does not say that this is meant
	NotStrict bool // access control is on, and strict mode is off
	// Authorless names, as TOPIC/SUBSCRIPTION, the policies whose dead letters strict mode cannot check because they have no author:
	// the first 100 of AuthorlessTotal.
	Authorless      []string
	AuthorlessTotal int
	// Unnamed are brokers whose certificates do not name them, as far as this one knows, while it accepts such certificates.
	Unnamed []protocol.BrokerID
	// Expiring are certificates, besides its own, that end within 30 days or have ended: the first 100.
	Expiring []ExpiringCertificate

	Traffic *Traffic // nil: its release does not tell

	// Diverged are its replicas of partitions whose replicas differ: the first 100 of DivergedTotal.
	Diverged      []DivergedReplica
	DivergedTotal int
	// Recovering are its replicas that are being re-created or are offline: the first 100 of RecoveringTotal, of which OfflineTotal
	// are offline.
	Recovering                    []RecoveringReplica
	RecoveringTotal, OfflineTotal int

	// ProviderError says why it could not fetch the identity provider's keys the last time. ProviderKeys counts those that it knows.
	ProviderError string
	ProviderKeys  int
}

// ExpiringCertificate is a certificate that some connections to a broker need.
type ExpiringCertificate struct {
	Role string // ca: signed the broker's certificate; client_ca: signs those of clients; client: of a client that is connected
	Name string
	Ends time.Time
}

// StalledSubscription is a subscription that has had consumers and records for them on a partition for more than a minute, and has acknowledged
// nothing there, or a shared one that has not got on for as long.
type StalledSubscription struct {
	Topic        protocol.TopicID
	Partition    protocol.Partition
	Subscription string
	Cursor       protocol.Offset // of the first record that is not acknowledged
	Records      uint64          // from there to the end of the log
	For          time.Duration   // that it has had consumers and acknowledged nothing, as far as this leader knows
	Consumer     string          // that is active, empty if none
	Why          string          // a shared subscription does not get on, in words; empty: it is exclusive
}

// ProblemList is the subscriptions that have one kind of problem, the oldest first: the first 100 of Total. In a case, For is the time since
// the problem began, Why describes its last occurrence, and Records counts the dropped receipts or skipped events. Subscription is empty for
// receipts that were refused at publishing.
type ProblemList struct {
	Kind  protocol.Problem
	Cases []StalledSubscription
	Total int
}

// PeerStatus is what one broker believes about another.
type PeerStatus struct {
	Broker      protocol.BrokerID
	State       string // alive, suspect, dead, unknown; or rival: of a second cluster of this name
	Since       time.Duration
	Silent      time.Duration
	StalledDisk bool // it said that its journal hangs
	Starved     bool // it said that it gets too little of the processors; nobody gives it leaderships
	Starts      int  // new processes of it that were met in the last ten minutes
}
