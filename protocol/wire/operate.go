package wire

import (
	"github.com/trunkline/trunkline/protocol"
	"github.com/trunkline/trunkline/protocol/internal/mpack"
)

// ClusterStatus is the response to [ClusterStatusRequest]. It is one broker's report on itself, the partitions that it
// leads, and its peers. Lists of problems are truncated, and the matching Total field counts all entries.
type ClusterStatus struct {
	Broker          protocol.BrokerID
	Cluster         string
	Version         string
	UptimeMillis    uint64
	MetadataVersion uint64
	MetadataLeader  protocol.BrokerID
	Replicas        uint32 // replicas on this broker
	Leading         uint32 // how many of them it leads
	Draining        bool
	Peers           []PeerView

	NotReady          string // why the broker is not serving; empty if it is ready
	Missing           uint32 // replicas that are assigned to the broker but not running
	DiskFree          uint64 // free bytes on the data file system; unknown if DiskTotal is also 0
	DiskTotal         uint64 // size of that file system in bytes
	DiskReserve       uint64 // the broker rejects publishes when fewer bytes are free
	RepairAfterMillis uint64 // the replicas of a broker that is dead this long are re-replicated
	MetadataVoters    []protocol.BrokerID
	Behind            []AilingPartition // partitions led here with voters more than a second behind
	BehindTotal       uint32
	LastStraw         uint32            // how many of them lose quorum if another voter fails
	Leaderless        []AilingPartition // partitions whose replica here has no leader
	LeaderlessTotal   uint32
	Damaged           []string // unrepaired damage in the broker's logs
	DamagedTotal      uint32

	Level   protocol.Level // the cluster's level as known here; 0 if the broker predates levels
	Lowest  protocol.Level // lowest level that this broker supports
	Highest protocol.Level // highest level that this broker supports

	ClockAheadMillis  uint64 // lead of its wall clock over the brokers' agreed time; 0 if small or behind
	ClockBehindMillis uint64 // lag of its wall clock; 0 if small or ahead
	ClocksApartMillis uint64 // spread of the brokers' clocks while no majority agrees; otherwise 0

	Clients    uint32 // connected clients
	MaxClients uint32 // connection limit; 0 if unknown

	Mistrusted      uint32 // client handshakes with a certificate error in the last ten minutes
	WrongTokens     uint32 // clients without a valid token in the last ten minutes
	CertificateEnds uint64 // expiry of its certificate in Unix seconds; 0 if unknown

	Held      []HeldSubscription // subscriptions stalled on a partition led here, longest stall first
	HeldTotal uint32

	Open     bool                  // any client may do anything, and the configuration does not explicitly allow that
	Unnamed  []protocol.BrokerID   // brokers whose certificates do not name them, while this one accepts that
	Expiring []ExpiringCertificate // certificates other than its own that have expired or are overdue for renewal

	Traffic *Traffic // nil if the broker is too old to report it

	Diverged        []DivergedReplica // local replicas of partitions whose replicas differ
	DivergedTotal   uint32
	Recovering      []RecoveringReplica // local replicas that are offline or being re-created, offline ones first
	RecoveringTotal uint32
	OfflineTotal    uint32 // how many of RecoveringTotal are offline

	ProviderError string // why the last fetch of the identity provider's keys failed, if it did
	ProviderKeys  uint32 // signing keys of the identity provider that this broker knows

	NotStrict bool // a broker of release 0.4 has access control without strict mode

	Authorless      []string // TOPIC/SUBSCRIPTION of policies whose dead letters cannot be checked
	AuthorlessTotal uint32
	Problems        []ProblemList // one for each kind that has cases

	MQTTClients    uint32 // the part of Clients that has MQTT sessions
	MaxMQTTClients uint32 // the part of MaxClients that is reserved for them

	Overload *OverloadStatus // nil unless the broker is overloaded
	Quotas   []ReachedQuota  // the 100 that have been reached for longest

	RequiresAccess bool     // the broker's configuration keeps access control on
	RefusedFiles   []string // why changed files of certificates, revocations or tokens are not in use

	Budgets []BudgetUsage

	CertificateWarnFrom uint64 // when its certificate is overdue for renewal, in Unix seconds; 0 if unknown

	Archive *ArchiveStatus // nil unless the broker has an archive
	// RecoveredAt is the time of the last recovery that may have lost data, and LostSince the beginning of that loss. Both
	// are in Unix milliseconds, and 0 if there was none or the time is unknown.
	RecoveredAt, LostSince uint64

	ClientCAs      []ClientCA // the CAs whose certificates can log in on this broker
	WithoutCA      []string   // identities with a certificate credential that names no CA
	WithoutCATotal uint32

	Unowned      []string // TOPIC/SUBSCRIPTION of subscriptions that lack an owner
	UnownedTotal uint32

	MemoryLow bool // live objects take most of the broker's memory

	RetentionPaused bool // a restore has paused retention, and no [ResumeRetention] has followed
}

// ClientCA is a CA that issues the certificates of clients.
type ClientCA struct {
	Key  string // as certname.CAKey returns it
	Name string // for people
}

// ExpiringCertificate is a certificate that some connections depend on.
type ExpiringCertificate struct {
	Role string // "ca" (the broker's issuer), "client_ca" (an issuer of clients), "listener", "client" (a connected client) or "crl"
	Name string
	Ends uint64 // in Unix seconds
}

// HeldSubscription is a subscription that acknowledges nothing on a partition although it has consumers and pending
// records, or a shared subscription that is stalled there for another reason.
type HeldSubscription struct {
	Topic        protocol.TopicID
	Partition    protocol.Partition
	Subscription string
	Cursor       protocol.Offset // offset of the first unacknowledged record
	Records      uint64          // records from Cursor to the end of the log
	HeldMillis   uint64          // duration of the stall
	Consumer     string          // the active consumer; empty if there is none
	Why          string          // why a shared subscription is stalled; empty for an exclusive one
}

// ProblemList holds the subscriptions that have, or recently had, one kind of problem. They are not listed in Held,
// where older tools would report them as stalled.
type ProblemList struct {
	Kind  string             // a protocol.Problem
	Cases []HeldSubscription // oldest first; may be truncated
	Total uint32
}

// AilingPartition is a partition that has lagging replicas or no leader.
type AilingPartition struct {
	Topic     protocol.TopicID // 0 for the metadata shard
	Partition protocol.Partition
	Brokers   []protocol.BrokerID // brokers whose voting replicas are behind
}

// RaiseLevel raises the cluster's level, which is never lowered. Requesting the current level or a lower one succeeds.
type RaiseLevel struct {
	Level protocol.Level
}

// RaiseLevelOK reports that the level has been raised. Brokers that do not support it are rejected from now on.
type RaiseLevelOK struct {
	Level protocol.Level // the cluster's new level
}

// ResumeRetention ends the pause of retention with which a restored or rewound cluster begins.
type ResumeRetention struct{}

// ResumeRetentionOK is the response to [ResumeRetention].
type ResumeRetentionOK struct{}

// ClusterPlanRequest requests what the addressed broker knows about current and planned moves.
type ClusterPlanRequest struct{}

// ClusterPlan is the response to [ClusterPlanRequest].
type ClusterPlan struct {
	Broker          protocol.BrokerID
	MetadataVersion uint64 // the version on which the plan is based
	MetadataLeader  protocol.BrokerID
	Moves           []MoveProgress // all moves in progress, sorted by ID
	Next            []PlannedStep  // in order
	LeftOut         uint32         // lower bound on the number of steps omitted from Next
	Notes           []string       // explanations of what is waiting, and why
}

// MoveProgress describes a move and its progress.
type MoveProgress struct {
	Move        Move
	Leads       bool   // this broker leads the shard and performs the move; only it sets the next four fields
	Step        string // what the leader is doing or waiting for
	SinceMillis uint64 // time since this leader started working on the move
	Last        uint64 // index of the last entry in the leader's log
	Match       uint64 // index up to which the new replica matches that log
	Bytes       uint64 // size of the segments of this broker's replica; 0 if there are none
}

// PlannedStep is a step that the cluster would take next.
type PlannedStep struct {
	Action    string // "begin", "undo", "retire" or "prefer"
	Topic     string // empty for the metadata shard and for steps without a partition
	Partition protocol.Partition
	Add       protocol.BrokerID // 0 if no replica is added
	Remove    protocol.BrokerID // 0 if no replica is removed
	Broker    protocol.BrokerID // the broker to retire, or the new leader
	Reason    string
}

func (m *ClusterStatus) fields(c *mpack.Codec) {
	mpack.Uint(c, &m.Broker)
	c.String(&m.Cluster)
	c.String(&m.Version)
	mpack.Uint(c, &m.UptimeMillis)
	mpack.Uint(c, &m.MetadataVersion)
	mpack.Uint(c, &m.MetadataLeader)
	mpack.Uint(c, &m.Replicas)
	mpack.Uint(c, &m.Leading)
	c.Bool(&m.Draining)
	mpack.Slice(c, &m.Peers, unlimited, nested)
	c.String(&m.NotReady)
	mpack.Uint(c, &m.Missing)
	mpack.Uint(c, &m.DiskFree)
	mpack.Uint(c, &m.DiskTotal)
	mpack.Uint(c, &m.DiskReserve)
	mpack.Uint(c, &m.RepairAfterMillis)
	mpack.Slice(c, &m.MetadataVoters, unlimited, mpack.Uint)
	mpack.Slice(c, &m.Behind, unlimited, nested)
	mpack.Uint(c, &m.BehindTotal)
	mpack.Uint(c, &m.LastStraw)
	mpack.Slice(c, &m.Leaderless, unlimited, nested)
	mpack.Uint(c, &m.LeaderlessTotal)
	mpack.Slice(c, &m.Damaged, unlimited, (*mpack.Codec).String)
	mpack.Uint(c, &m.DamagedTotal)
	mpack.Uint(c, &m.Level)
	mpack.Uint(c, &m.Lowest)
	mpack.Uint(c, &m.Highest)
	mpack.Uint(c, &m.ClockAheadMillis)
	mpack.Uint(c, &m.ClockBehindMillis)
	mpack.Uint(c, &m.ClocksApartMillis)
	mpack.Uint(c, &m.Clients)
	mpack.Uint(c, &m.MaxClients)
	mpack.Uint(c, &m.Mistrusted)
	mpack.Uint(c, &m.WrongTokens)
	mpack.Uint(c, &m.CertificateEnds)
	mpack.Slice(c, &m.Held, unlimited, nested)
	mpack.Uint(c, &m.HeldTotal)
	c.Bool(&m.Open)
	mpack.Slice(c, &m.Unnamed, unlimited, mpack.Uint)
	mpack.Slice(c, &m.Expiring, unlimited, nested)
	mpack.Optional(c, &m.Traffic, nested)
	mpack.Slice(c, &m.Diverged, unlimited, nested)
	mpack.Uint(c, &m.DivergedTotal)
	mpack.Slice(c, &m.Recovering, unlimited, nested)
	mpack.Uint(c, &m.RecoveringTotal)
	mpack.Uint(c, &m.OfflineTotal)
	c.String(&m.ProviderError)
	mpack.Uint(c, &m.ProviderKeys)
	c.Bool(&m.NotStrict)
	mpack.Slice(c, &m.Authorless, unlimited, (*mpack.Codec).String)
	mpack.Uint(c, &m.AuthorlessTotal)
	mpack.Slice(c, &m.Problems, unlimited, nested)
	mpack.Uint(c, &m.MQTTClients)
	mpack.Uint(c, &m.MaxMQTTClients)
	mpack.Optional(c, &m.Overload, nested)
	mpack.Slice(c, &m.Quotas, unlimited, nested)
	c.Bool(&m.RequiresAccess)
	mpack.Slice(c, &m.RefusedFiles, unlimited, (*mpack.Codec).String)
	mpack.Slice(c, &m.Budgets, unlimited, nested)
	mpack.Uint(c, &m.CertificateWarnFrom)
	mpack.Optional(c, &m.Archive, nested)
	mpack.Uint(c, &m.RecoveredAt)
	mpack.Uint(c, &m.LostSince)
	m.laterFields(c)
}

// laterFields continues fields.
func (m *ClusterStatus) laterFields(c *mpack.Codec) {
	mpack.Slice(c, &m.ClientCAs, unlimited, nested)
	mpack.Slice(c, &m.WithoutCA, unlimited, (*mpack.Codec).String)
	mpack.Uint(c, &m.WithoutCATotal)
	mpack.Slice(c, &m.Unowned, unlimited, (*mpack.Codec).String)
	mpack.Uint(c, &m.UnownedTotal)
	c.Bool(&m.MemoryLow)
	c.Bool(&m.RetentionPaused)
}

func (m *ClientCA) fields(c *mpack.Codec) {
	c.String(&m.Key)
	c.String(&m.Name)
}

func (m *ExpiringCertificate) fields(c *mpack.Codec) {
	c.String(&m.Role)
	c.String(&m.Name)
	mpack.Uint(c, &m.Ends)
}

func (m *HeldSubscription) fields(c *mpack.Codec) {
	mpack.Uint(c, &m.Topic)
	mpack.Uint(c, &m.Partition)
	c.String(&m.Subscription)
	mpack.Uint(c, &m.Cursor)
	mpack.Uint(c, &m.Records)
	mpack.Uint(c, &m.HeldMillis)
	c.String(&m.Consumer)
	c.String(&m.Why)
}

func (m *ProblemList) fields(c *mpack.Codec) {
	c.String(&m.Kind)
	mpack.Slice(c, &m.Cases, unlimited, nested)
	mpack.Uint(c, &m.Total)
}

func (m *AilingPartition) fields(c *mpack.Codec) {
	mpack.Uint(c, &m.Topic)
	mpack.Uint(c, &m.Partition)
	mpack.Slice(c, &m.Brokers, unlimited, mpack.Uint)
}

func (m *RaiseLevel) fields(c *mpack.Codec) {
	mpack.Uint(c, &m.Level)
}

func (m *RaiseLevelOK) fields(c *mpack.Codec) {
	mpack.Uint(c, &m.Level)
}

func (*ResumeRetention) fields(*mpack.Codec) {}

func (*ResumeRetentionOK) fields(*mpack.Codec) {}

func (*ClusterPlanRequest) fields(*mpack.Codec) {}

func (m *ClusterPlan) fields(c *mpack.Codec) {
	mpack.Uint(c, &m.Broker)
	mpack.Uint(c, &m.MetadataVersion)
	mpack.Uint(c, &m.MetadataLeader)
	mpack.Slice(c, &m.Moves, unlimited, nested)
	mpack.Slice(c, &m.Next, unlimited, nested)
	mpack.Uint(c, &m.LeftOut)
	mpack.Slice(c, &m.Notes, unlimited, (*mpack.Codec).String)
}

func (m *MoveProgress) fields(c *mpack.Codec) {
	c.Message(m.Move.fields)
	c.Bool(&m.Leads)
	c.String(&m.Step)
	mpack.Uint(c, &m.SinceMillis)
	mpack.Uint(c, &m.Last)
	mpack.Uint(c, &m.Match)
	mpack.Uint(c, &m.Bytes)
}

func (m *PlannedStep) fields(c *mpack.Codec) {
	c.String(&m.Action)
	c.String(&m.Topic)
	mpack.Uint(c, &m.Partition)
	mpack.Uint(c, &m.Add)
	mpack.Uint(c, &m.Remove)
	mpack.Uint(c, &m.Broker)
	c.String(&m.Reason)
}
