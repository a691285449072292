package kafkagroup

import (
	"errors"
	"iter"
	"log/slog"
	"time"

	"github.com/trunkline/trunkline/broker/internal/kafkagroup/grouprecord"
	"github.com/trunkline/trunkline/internal/budget"
	"github.com/trunkline/trunkline/internal/engine/catalog"
	"github.com/trunkline/trunkline/internal/engine/coordinator"
	"github.com/trunkline/trunkline/internal/engine/state"
	"github.com/trunkline/trunkline/protocol"
)

// Partition is a replica of the groups topic.
type Partition = coordinator.Partition

// Config connects a Coordinator to the broker. All fields are required.
type Config struct {
	// Partition returns the local replica of a partition of the groups topic, if there is one.
	Partition func(protocol.Partition) (Partition, bool)
	// TopicName returns the name of a topic, or "" if it has been deleted. A topic that this broker does not know yet
	// must get a name that no client has a right to.
	TopicName func(protocol.TopicID) string
	Metadata  func() catalog.Catalog
	Now       func() time.Time // for stored times; sessions use the monotonic clock
	Log       *slog.Logger
	// TransactionTime is the time to which the deadlines of transactions refer; default Now.
	TransactionTime func() time.Time
	Budgets         budget.Set // has the pools KafkaGroups and CoordinatorWrites
	// RetentionPaused is optional. No offset expires while it reports true.
	RetentionPaused func() bool
	Timeouts
}

// Caller is the client on whose behalf a call is made. The zero value may use every group.
type Caller struct {
	// Account becomes the owner of a group that the call creates, or that it changes while the group has no owner.
	Account string
	// Replaces reports whether an owner counts as none. CheckNew returns an error if the client may not create the group.
	// Both may be nil, and must not block.
	Replaces func(owner string) bool
	CheckNew func() error
	// Authorize returns an error if the client may not use an existing group. The topics are those that the group
	// subscribes to or has offsets for, and may repeat. It is called with the group locked, and must not block.
	Authorize func(group, owner string, topics iter.Seq[string]) error

	Tenancy       coordinator.Tenancy
	OtherAccounts []string // of a client with several identities
	// Consumes reports whether the client may consume a topic as a group. If it is nil, no group is foreign to the client.
	Consumes func(topic, group string) bool
}

// Error is a refusal by the rules of the group protocol. All other errors are of type *protocol.Error, and
// protocol.CodeNotLeader means that the client must find the coordinator again.
type Error string

func (e Error) Error() string { return string(e) }

// The refusals.
const (
	ErrInvalidName          Error = "the group's name is empty or too long"
	ErrNotFound             Error = "the group does not exist"
	ErrNotEmpty             Error = "the group has members"
	ErrUnknownMember        Error = "the group has no such member"
	ErrMemberIDRequired     Error = "the member must join again with the ID that it was given"
	ErrFencedInstance       Error = "another member has taken over the instance ID"
	ErrIllegalGeneration    Error = "the group is in another generation"
	ErrRebalancing          Error = "the group is rebalancing"
	ErrInconsistentProtocol Error = "the member has no protocol in common with the group"
	ErrSessionTimeout       Error = "the session timeout is out of range"
	ErrGroupFull            Error = "the group has reached its limit of members or of their size"
	ErrTooManyGroups        Error = "the coordinator has reached its limit of groups or of their size"
	ErrTooManyOffsets       Error = "the commit is too large, or the group has reached its limit of offsets"
	ErrMetadataTooLarge     Error = "the offset's metadata is too large"
	ErrSubscribed           Error = "the group subscribes to the topic"

	ErrFencedEpoch         Error = "the member is in another epoch, and must give up its partitions and join again"
	ErrStaleEpoch          Error = "the member is in another epoch"
	ErrUnreleasedInstance  Error = "the member that has the instance ID has not left the group"
	ErrUnsupportedAssignor Error = "the assignor must be uniform or range"
	ErrInvalidRegex        Error = "the regular expression is invalid"
	ErrTopicForbidden      Error = "the member subscribes to a topic that it may not consume as this group"
	ErrNotUpgradable       Error = "the group cannot change its protocol while it has members that are not plain consumers"
	ErrCommitVersion       Error = "a member of the consumer protocol must use OffsetCommit version 9 or later"
)

// ErrStaleConnection refuses the offsets of a transaction. It has no code, because the connection must be closed.
var ErrStaleConnection = errors.New("the producer has sent offsets over a newer connection since")

// Identity names a member. InstanceID is "" unless the member is static.
type Identity struct{ MemberID, InstanceID string }

// JoinRequest asks for a place in the group's next generation. The coordinator keeps its slices.
type JoinRequest struct {
	Group        string
	Member       grouprecord.Member // without an assignment; its ID is "" at first
	ProtocolType string
	// RequireID makes a new dynamic member fetch its ID first, so that a client that retries leaves no members behind.
	RequireID bool
	// CanSkipAssignment is set if the client understands JoinResult.SkipAssignment.
	CanSkipAssignment bool
}

// JoinResult describes a generation to one member. With ErrMemberIDRequired, only MemberID is set.
type JoinResult struct {
	MemberID       string
	Generation     int32
	ProtocolType   string
	Protocol       string
	Leader         string
	Members        []grouprecord.Member // only for the leader
	SkipAssignment bool                 // the leader is a static member that has returned, and the assignment stands
}

// SyncRequest asks for a member's assignment. The coordinator keeps its slices.
type SyncRequest struct {
	Group string
	Identity
	Generation             int32
	ProtocolType, Protocol string            // checked unless they are ""
	Assignments            map[string][]byte // by member ID; only the leader's count
}

// SyncResult is a member's assignment.
type SyncResult struct {
	ProtocolType, Protocol string
	Assignment             []byte
}

// Offset is a group's committed offset on one partition.
type Offset struct {
	Partition protocol.TopicPartition
	grouprecord.Offset
}

// CommitRequest stores offsets. A client that is not a member gives generation -1 and no identity, and may commit only
// while the group has no members.
type CommitRequest struct {
	Group string
	Identity
	Generation int32
	Offsets    []Offset // the coordinator sets their CommitTime and Topic
	// Transaction, unless it is nil, keeps the offsets pending until it ends. It must include the group's partition.
	Transaction *state.Transaction
	// Connected is when the producer's connection was opened. It is set only if its transactions share an epoch.
	Connected time.Time
	// ClassicOnly is set if the client would not understand ErrStaleEpoch.
	ClassicOnly bool
	// Imported lets a client that is no member commit on topics to which no member subscribes.
	Imported bool
}

// Description is a group at one moment. The caller must not change the slices of its members.
type Description struct {
	Name string
	grouprecord.Group
	TopicName func(protocol.TopicID) string // see Config
}
