package wire

import (
	"github.com/trunkline/trunkline/protocol"
	"github.com/trunkline/trunkline/protocol/internal/mpack"
)

// ImportAction says what an [ImportLog] does.
type ImportAction uint8

// The actions of an import. Each is safe to repeat.
const (
	ImportDescribe ImportAction = iota // changes nothing
	ImportBegin                        // reserves an empty partition for the source
	ImportAppend                       // appends Batches, and deletes the records below Start
	ImportFinish                       // opens the partition to other writers permanently

	// The following actions restore a topic of Trunkline, from level 10 on.

	RestoreBegin  // reserves an empty partition for the source, and holds it
	RestoreAppend // is ImportAppend for batches from batch.AppendRestored
	RestoreSkip   // leaves a gap up to Start
	RestoreEnd    // says that the partition has everything; it stays held
	RestoreResume // ends the hold of a partition that has everything, whatever its source is
)

// Restores reports whether the action belongs to a restore.
func (a ImportAction) Restores() bool { return a >= RestoreBegin }

// ImportPhase says how far the import of a partition has come.
type ImportPhase uint8

// The phases of an import.
const (
	ImportNotBegun ImportPhase = iota
	ImportRunning
	ImportFinished // also ends a restore
	RestoreRunning
	RestoreEnded
)

// Held reports whether the partition has restored data that must not act yet. It then refuses writes, removes and
// expires nothing, and its work queues deliver and send nothing.
func (p ImportPhase) Held() bool { return p == RestoreRunning || p == RestoreEnded }

// ImportLog asks the leader of a partition for one step of copying a log with its offsets.
type ImportLog struct {
	Topic     protocol.TopicID
	Partition protocol.Partition
	Action    ImportAction
	Source    uint64 // identifies the log that is copied
	// From is where the partition must end. Otherwise a step that appends, skips or ends changes nothing.
	From        protocol.Offset
	Start       protocol.Offset // the first offset that the source still has
	SourceEpoch uint32          // kept for the importer, which detects a truncated source by it
	Batches     []byte          // from batch.AppendImported, beginning at From
}

// ImportPosition is the response to [ImportLog], and all that an importer needs to resume.
type ImportPosition struct {
	Phase       ImportPhase
	Next        protocol.Offset // the offset after the last one that was imported
	SourceEpoch uint32
}

func (m *ImportLog) fields(c *mpack.Codec) {
	mpack.Uint(c, &m.Topic)
	mpack.Uint(c, &m.Partition)
	mpack.Uint(c, &m.Action)
	mpack.Uint(c, &m.Source)
	mpack.Uint(c, &m.From)
	mpack.Uint(c, &m.Start)
	mpack.Uint(c, &m.SourceEpoch)
	c.Bytes(&m.Batches)
}

func (m *ImportPosition) fields(c *mpack.Codec) {
	mpack.Uint(c, &m.Phase)
	mpack.Uint(c, &m.Next)
	mpack.Uint(c, &m.SourceEpoch)
}
