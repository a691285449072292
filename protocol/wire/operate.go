package wire

import (
	"github.com/trunkline/trunkline/protocol"
	"github.com/trunkline/trunkline/protocol/internal/mpack"
)

// ClusterStatus answers ClusterStatusRequest: what one broker knows of itself, of the partitions that it leads, and of the others.
type ClusterStatus struct {
	Broker          protocol.BrokerID
	Cluster         string
	Version         string
	UptimeMillis    uint64
	MetadataVersion uint64
	MetadataLeader  protocol.BrokerID
	Replicas        uint32 // hosted here
	Leading         uint32 // of them led here
	Draining        bool
	Peers           []PeerView

	NotReady          string // why it does not serve, "" if it does
	Missing           uint32 // replicas placed here that do not run
	DiskFree          uint64 // bytes of the data's file system; 0 with DiskTotal 0: not known
	DiskTotal         uint64 // bytes
	DiskReserve       uint64 // bytes; with fewer free it refuses publishes
	RepairAfterMillis uint64 // a broker dead for so long loses its replicas to others
	MetadataVoters    []protocol.BrokerID
	Behind            []AilingPartition // led here, with voters that lack what this leader had a second ago; the first of them
	BehindTotal       uint32
	LastStraw         uint32            // of them, those that stop when one more voter is lost
	Leaderless        []AilingPartition // with a replica here that knows no leader; the first of them
	LeaderlessTotal   uint32
	Damaged           []string // what is damaged in the logs stored here and not repaired; the first of them
	DamagedTotal      uint32

	Level   protocol.Level // of the cluster, as this broker has it; 0: it is of a release before there were levels
	Lowest  protocol.Level // that this broker understands
	Highest protocol.Level // that this broker understands

	ClockAheadMillis  uint64 // its wall clock is so far ahead of the time that the brokers agree on; 0: it is near it or behind
	ClockBehindMillis uint64 // the same the other way round
	ClocksApartMillis uint64 // between the clocks of the brokers, while no majority agrees; else 0

	Clients    uint32 // connected to it
	MaxClients uint32 // connections that it accepts; 0: not known

	Mistrusted      uint32 // handshakes of clients that ended over a certificate, in the last ten minutes
	WrongTokens     uint32 // clients without a good token, in the last ten minutes
	CertificateEnds uint64 // when its certificate ends, in Unix seconds; 0: not known

	Held      []HeldSubscription // subscriptions that do not get on with a partition that it leads, the longest first; the first of them
	HeldTotal uint32

	Open     bool                  // everybody who reaches it may do everything, and its configuration does not say that this is meant
	Unnamed  []protocol.BrokerID   // whose certificates do not name them, as far as this broker knows, while it accepts that
	Expiring []ExpiringCertificate // that end within 30 days or have ended, besides its own; the first of them

	Traffic *Traffic // nil: its release does not tell

	Diverged        []DivergedReplica // replicas here of partitions whose replicas differ; the first of them
	DivergedTotal   uint32
	Recovering      []RecoveringReplica // replicas here that are being re-created or are offline; the first of them, offline ones first
	RecoveringTotal uint32
	OfflineTotal    uint32 // of RecoveringTotal

	ProviderError string // why the last fetch of the identity provider's keys failed; "": it succeeded, or there is no provider
	ProviderKeys  uint32 // signing keys of the identity provider that this broker knows

	NotStrict bool // access control is on, and strict mode is off

	Authorless      []string // TOPIC/SUBSCRIPTION of policies whose dead letters strict mode cannot check; the first of them
	AuthorlessTotal uint32
	Problems []ProblemList // one for each kind that has cases
}

// ExpiringCertificate is a certificate that some connections need.
type ExpiringCertificate struct {
	Role string // ca: signed the broker's certificate; client_ca: signs those of clients; client: of a client that is connected
	Name string
	Ends uint64 // in Unix seconds
}

// HeldSubscription is a subscription that has consumers and records for them on a partition, and acknowledges nothing there, or a shared one
// that does not get on there for another reason.
type HeldSubscription struct {
	Topic        protocol.TopicID
	Partition    protocol.Partition
	Subscription string
	Cursor       protocol.Offset // of the first record that is not acknowledged
	Records      uint64          // from there to the end of the log
	HeldMillis   uint64          // for how long it has had consumers and acknowledged nothing
	Consumer     string          // that is active, "" if none
	Why          string          // of a shared subscription, in words for people; "": it is exclusive
}

// ProblemList is the subscriptions that have, or recently had, one kind of problem. They are not in Held, where older tools would report
// them as stuck.
type ProblemList struct {
	Kind  string             // a protocol.Problem
	Cases []HeldSubscription // the oldest first; the first of them
	Total uint32
}

// AilingPartition is a partition in trouble.
type AilingPartition struct {
	Topic     protocol.TopicID // 0: the metadata shard
	Partition protocol.Partition
	Brokers   []protocol.BrokerID // of the voters that lack something
}

// RaiseLevel raises the level of the cluster, which is never lowered. One that the cluster has, or is past, succeeds.
type RaiseLevel struct {
	Level protocol.Level
}

// RaiseLevelOK says that the level is raised: brokers that do not understand it are refused from now on.
type RaiseLevelOK struct {
	Level protocol.Level // that the cluster has now
}

// ClusterPlanRequest asks the addressed broker for what it knows of moves under way and of those to come.
type ClusterPlanRequest struct{}

// ClusterPlan answers ClusterPlanRequest.
type ClusterPlan struct {
	Broker          protocol.BrokerID
	MetadataVersion uint64 // that it was made of
	MetadataLeader  protocol.BrokerID
	Moves           []MoveProgress // all under way, by ID
	Next            []PlannedStep  // in order
	LeftOut         uint32         // so many more at least are to come
	Notes           []string       // sentences: what waits, and for what
}

// MoveProgress is a move and how far it is.
type MoveProgress struct {
	Move        Move
	Leads       bool   // this broker leads the shard: it makes the move, and alone knows the next four fields
	Step        string // what it does or waits for
	SinceMillis uint64 // since this leader took it up
	Last        uint64 // index of the last entry of the log
	Match       uint64 // up to which the new replica has it
	Bytes       uint64 // of segments of the replica on this broker, 0: none
}

// PlannedStep is something that would be done next.
type PlannedStep struct {
	Action    string // begin, undo, retire or prefer
	Topic     string // name; "": the metadata shard, or no partition at all
	Partition protocol.Partition
	Add       protocol.BrokerID // 0: none
	Remove    protocol.BrokerID // 0: none
	Broker    protocol.BrokerID // who would be retired, or be the new leader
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
