package archive

import (
	"time"

	"github.com/trunkline/trunkline/protocol"
)

// Cut is one record of the archive's log. It describes a state of all Raft groups that a power failure could have left.
type Cut struct {
	// Seq numbers the cuts of all timelines consecutively, from 1.
	Seq uint64 `json:"seq"`
	// TimeMs is when the positions were taken, in Unix time. It decreases only with a [Gap] that steps back, and
	// ClockSteps counts those.
	TimeMs     int64  `json:"time"`
	ClockSteps uint32 `json:"clock_steps,omitempty"`
	// PreviousMs is the TimeMs of the cut before it; see [Cut.Follows].
	PreviousMs int64 `json:"previous,omitempty"`
	// Timeline is set in the first cut of a timeline, and TimelineSeq is the number of that cut.
	Timeline    *Timeline `json:"timeline,omitempty"`
	TimelineSeq uint64    `json:"timeline_seq"`
	// TimelineCopy repeats the timeline in the other full cuts, so that recent moments do not depend on its first cut.
	TimelineCopy *Timeline `json:"timeline_copy,omitempty"`
	// FullSeq is the latest cut that lists all groups. The others list only the groups that have changed.
	FullSeq uint64  `json:"full_seq"`
	Groups  []Group `json:"groups,omitempty"`
	// Removed are the shards that the metadata of this cut no longer has.
	Removed []uint64 `json:"removed,omitempty"`
	// Deleted names their topics, and LastDeletion is the latest earlier cut of this history that names any.
	Deleted      []string `json:"deleted,omitempty"`
	LastDeletion uint64   `json:"last_deletion,omitempty"`
	// Brokers are the cluster's members, and Level is its level.
	Brokers []protocol.BrokerID `json:"brokers"`
	Level   protocol.Level      `json:"level"`

	// Oldest is the first cut that can be restored. Publishing it precedes any deletion, so a fenced site deletes nothing.
	Oldest uint64 `json:"oldest"`
	// Uploading is the lowest Base.Begun of the bases that are still being uploaded, plus one. It is 0 if there is none.
	Uploading uint64 `json:"uploading,omitempty"`
	// Gaps are the latest maxGaps gaps. The cut before the first of them has the earlier ones.
	Gaps []Gap `json:"gaps,omitempty"`
	// MaxOffset and Generation are the highest that any cut of any timeline has had.
	MaxOffset  protocol.Offset `json:"max_offset"`
	Generation uint32          `json:"generation,omitempty"`
	// LeaseMs is how long the site may serve after it began to publish this cut. Zero means without limit.
	LeaseMs int64 `json:"lease,omitempty"`
	// Reserved says that, until the next cut, no partition passes the state.Reservation that it has in this one.
	Reserved bool `json:"reserved,omitempty"`
	// SealedFor names the site that may continue from this cut without loss, because no group changes any more.
	SealedFor string `json:"sealed_for,omitempty"`
	// Asleep lists, in order, the shards of such a cut that have no seal, because they sleep until it is lifted.
	Asleep []uint64 `json:"asleep,omitempty"`
}

// Time returns TimeMs as a time.
func (c *Cut) Time() time.Time { return time.UnixMilli(c.TimeMs).UTC() }

// Follows reports whether c was written after prev. Numbers repeat if a store is emptied or returns to an older state.
func (c *Cut) Follows(prev *Cut) bool { return c.Seq == prev.Seq+1 && c.PreviousMs == prev.TimeMs }

// Gap is a period, in Unix milliseconds, whose states are unknown, because no cut succeeded or the clock was stepped.
type Gap struct {
	FromMs int64 `json:"from"`
	ToMs   int64 `json:"to"`
	// Cut ends the gap. [Archive.Append] sets it, and release 0.4 did not.
	Cut uint64 `json:"cut,omitempty"`
}

// StepsBack reports whether the clock was set back.
func (g Gap) StepsBack() bool { return g.lengthMs() < 0 }

func (g Gap) lengthMs() int64 { return g.ToMs - g.FromMs }

// Position identifies a Raft entry.
type Position struct {
	Term  uint64 `json:"term"`
	Index uint64 `json:"index"`
}

// Group is what a cut says about one Raft group.
type Group struct {
	Shard uint64 `json:"shard"`
	// Topic and Partition name the group for people. Topic is empty for the metadata.
	Topic     string             `json:"topic,omitempty"`
	Partition protocol.Partition `json:"partition,omitempty"`
	Position
	// Commands are blocks (see [AppendEntry]) with the commands in (After, Index]. After is the index in the previous cut,
	// or 0 for a new group. If the entries in between were lost, it is the index of the Base that this cut brings.
	After    uint64 `json:"after"`
	Commands []Ref  `json:"commands,omitempty"`
	// Check, if set, is the source's hash at an index in (After, Index].
	Check *Check `json:"check,omitempty"`
	// Base is the latest base. A cut that is not full has it only if it is new. A group without one is replayed from 0.
	Base *Base `json:"base,omitempty"`
	// Since is the first cut that must be replayed on top of Base, or 0 if there is none. [Archive.Append] sets it.
	Since uint64 `json:"since,omitempty"`
	// Excluded says that the group was unavailable, so its position is that of ExcludedMs, a Unix time before the cut.
	// Release 0.4 did not record that time.
	Excluded   bool  `json:"excluded,omitempty"`
	ExcludedMs int64 `json:"excluded_time,omitempty"`
}

// Check is the hash of a state machine that has applied the command at Index.
type Check struct {
	Index uint64 `json:"index"`
	Hash  []byte `json:"hash"`
}

// Base is a snapshot of a group.
type Base struct {
	// Index is the last entry that it covers. It is at least the group's index in the cut Begun.
	Index uint64 `json:"index"`
	// Begun is the latest cut at the time when the upload began.
	Begun uint64 `json:"begun"`
	// Manifest is a block that lists the parts; see [Archive.Parts].
	Manifest Ref `json:"manifest"`
	// Bytes is the size of all parts, and RecordBytes of those that the next base can reuse.
	Bytes       int64 `json:"bytes"`
	RecordBytes int64 `json:"record_bytes,omitempty"`
	// Generation is that of the group's state. A copy with a lower one has missed a recovery, whatever its index is.
	Generation uint32 `json:"generation,omitempty"`
}

// Part is a block of a base. It is either new or taken from the group's previous base, which pruning relies on.
type Part struct {
	Ref
	// From and To are the offsets that a block of whole batches covers. Both are zero for other state.
	From protocol.Offset `json:"from,omitempty"`
	To   protocol.Offset `json:"to,omitempty"`
	// Last identifies the block's last batch. It is empty if no later base may reuse the block.
	Last string `json:"last,omitempty"`
}

// Ref locates a block in an object.
type Ref struct {
	Object string `json:"object"`
	Offset int64  `json:"offset"`
	Length int64  `json:"length"`
	CRC    uint32 `json:"crc"`
}

// Timeline is a period in which one site runs the cluster. Unless it is the archive's first, it begins with one command
// for every group, at FirstIndex, that depends on nothing but this value.
type Timeline struct {
	// Cluster is the cluster's name.
	Cluster string `json:"cluster"`
	// ID is random. A cluster appends cuts only while its metadata has the ID of the archive's latest timeline.
	ID string `json:"id"`
	// Number grows with each timeline. A cluster is founded with 0.
	Number uint32 `json:"number"`
	Site   string `json:"site"`
	TimeMs int64  `json:"time"`
	// Parent is the cut from which it continues, and ParentTimeMs the time of that cut. Both are 0 in the archive's first.
	Parent       uint64 `json:"parent,omitempty"`
	ParentTimeMs int64  `json:"parent_time,omitempty"`
	// Forced says that clients may have seen a later state than Parent.
	Forced bool `json:"forced,omitempty"`
	// RevokedThrough, if set, is a cut after Parent. The timeline begins without the rights that this cut no longer
	// has; see [Revocations].
	RevokedThrough uint64 `json:"revoked_through,omitempty"`
	// AbandonedIntact says that the promotion has found the cut before this timeline restorable, even if it is not Parent.
	AbandonedIntact bool `json:"abandoned_intact,omitempty"`
	// Generation counts the recoveries that may have lost data, including this one if it is forced.
	Generation uint32 `json:"generation,omitempty"`
	// MaxOffset is the highest offset that the archive has ever had. A forced timeline continues far above it.
	MaxOffset protocol.Offset `json:"max_offset,omitempty"`
	// OffsetBase is set in the timeline of a copy, from level 10 on. It sets the copy's offsets apart from those of other
	// copies; see state.CopyBase.
	OffsetBase protocol.Offset `json:"offset_base,omitempty"`
	// Reserved is set if the timeline is forced, and Parent is the latest cut and has Cut.Reserved.
	Reserved bool `json:"reserved,omitempty"`
	// PausesRetention is set for a copy, and for a return to an earlier cut, from level 10 on.
	PausesRetention bool `json:"pauses_retention,omitempty"`
	// WaitMs is the lease of the previous site, which must pass after this timeline was first seen before anybody serves.
	WaitMs int64 `json:"wait,omitempty"`
	// Members are the brokers that run it at first.
	Members []Member `json:"members,omitempty"`
	// Fences are the IDs of the earlier timelines and of their members' directories. They tell a broker that it has been
	// replaced, as opposed to having been given the archive of another cluster.
	Fences []string `json:"fences,omitempty"`
}

// FirstIndex returns the Raft index of the timeline's first command, which exceeds every index of earlier timelines.
func (t *Timeline) FirstIndex() uint64 { return uint64(t.Number) << 44 }

// Member is a broker of a site.
type Member struct {
	Broker protocol.BrokerID `json:"broker"`
	// DirID identifies its data directory, in hexadecimal.
	DirID  string `json:"dir_id"`
	Listen string `json:"listen"`
	Raft   string `json:"raft"`
	Admin  string `json:"admin"`
	Zone   string `json:"zone,omitempty"`
}
