package replay

import (
	"bytes"
	"cmp"
	"context"
	"errors"
	"fmt"
	"path/filepath"
	"slices"
	"time"

	"github.com/trunkline/trunkline/broker/internal/backup/base"
	"github.com/trunkline/trunkline/broker/internal/cluster/meta"
	"github.com/trunkline/trunkline/broker/internal/replica/fsm"
	"github.com/trunkline/trunkline/broker/internal/storage/seglog"
	"github.com/trunkline/trunkline/broker/internal/storage/storefs"
	"github.com/trunkline/trunkline/internal/archive"
	"github.com/trunkline/trunkline/internal/engine/state"
	"github.com/trunkline/trunkline/protocol"
	"github.com/trunkline/trunkline/protocol/wire"
)

const (
	// A partition takes a checkpoint after this many bytes of commands, and at least this often.
	checkpointBytes = 256 << 20
	checkpointEvery = 2 * time.Minute
	// minSpanMillis keeps a short retention from costing a segment, and its fsyncs, for every few replayed batches.
	minSpanMillis = 60_000
)

// extent says how far the state of a group reaches.
type extent struct {
	Applied uint64 `json:"applied"` // the last command
	Through uint64 `json:"through"` // the entries from there up to this one are Raft's own
	// Journal is the last command in the journal of a former primary.
	Journal uint64 `json:"journal,omitempty"`
	// Elections is how many of the entries up to Journal, counted from there, only record changes of the leader.
	Elections uint64 `json:"elections,omitempty"`
}

// machine is what the state machines of partitions and of the metadata have in common.
type machine interface {
	base.Machine
	ApplyArchived([]archive.Entry) error
	HashAt(index uint64) ([32]byte, bool)
}

// group is the local state of one Raft group.
type group struct {
	extent
	shard    uint64
	name     string
	metadata *meta.Machine // nil for a partition

	partition *fsm.Machine // nil while it is closed
	dir       string
	tp        protocol.TopicPartition
	config    wire.TopicConfig
	former    bool    // a primary has written the directory
	sealed    bool    // the checkpoint that was found is sealed
	recovered uint32  // its generation
	failed    bool    // the machine must be opened again
	parked    *parked // nil unless it was closed to make room
	turn      uint64  // Replayer.turns when it was last needed

	due    time.Time       // of the next checkpoint
	synced uint64          // fsm.Machine.AppliedBytes at the last one
	start  protocol.Offset // of the log, when it was last maintained

	// These belong to one attempt to reach a cut.
	from     uint64 // the first cut to replay, or 0 if there is none
	since    uint64 // archive.Group.Since, if the state includes that base
	replace  bool   // the state stays on the disk until its base has been loaded
	rejected error  // why the state cannot reach it
}

func (g *group) machine() machine {
	if g.metadata != nil {
		return g.metadata
	}
	return g.partition
}

func (g *group) generation() uint32 {
	if g.metadata != nil {
		return g.metadata.Image().Timeline.Generation
	}
	if g.parked != nil {
		return g.parked.generation
	}
	return g.partition.Generation()
}

func (g *group) isOpen() bool { return g.metadata != nil || g.partition != nil && !g.failed }

// open opens a partition's machine, or rejects it if its files are damaged.
func (g *group) open(cfg fsm.Config) error {
	_ = g.close() // its failure has been reported
	if err := storefs.CreateDir(cfg.FS, g.dir, dirMode); err != nil {
		return err
	}
	cfg.Dir, cfg.Partition = filepath.Join(g.dir, dataDir), g.tp
	cfg.Seglog.Resized = func() int64 { return int64(g.config.SegmentBytes) }
	cfg.Seglog.SpanMillis = func() uint64 {
		if age := g.segmentAge(); age > 0 {
			return max(age, minSpanMillis)
		}
		return 0
	}
	m := fsm.New(cfg)
	applied, err := m.Open(nil)
	if err != nil {
		return g.fail(err)
	}
	if applied != g.Applied {
		g.Applied, g.Through = applied, applied
	}
	const moments = 64 // the checkpoints of many partitions must not coincide
	g.partition, g.synced, g.start = m, 0, 0
	g.due = time.Now().Add(checkpointEvery * time.Duration(1+g.shard%moments) / moments)
	return nil
}

// fail records a machine's error, which may be nil. It returns the error unless a new copy would cure it.
func (g *group) fail(err error) error {
	g.failed = g.failed || err != nil
	if errors.As(err, new(*seglog.CorruptionError)) {
		g.rejected = err
		return nil
	}
	return err
}

func (g *group) close() error {
	m := g.partition
	if g.partition, g.failed, g.parked = nil, false, nil; m == nil {
		return nil
	}
	return m.Close()
}

// apply applies those of the entries that are new, and compares the hash when it passes check, which may be nil.
func (g *group) apply(entries []archive.Entry, check *archive.Check) error {
	for len(entries) > 0 && entries[0].Index <= g.Through {
		entries = entries[1:]
	}
	for g.compare(check); len(entries) > 0 && g.rejected == nil; g.compare(check) {
		n := 1 + slices.IndexFunc(entries, func(e archive.Entry) bool { return check != nil && e.Index == check.Index })
		n = cmp.Or(n, len(entries))
		if err := g.machine().ApplyArchived(entries[:n]); err != nil {
			if g.metadata != nil { // it has applied some of them, and cannot return to a checkpoint
				g.metadata, g.extent = meta.NewMachine(), extent{}
			}
			return g.fail(err)
		}
		g.Applied, g.Through, entries = entries[n-1].Index, entries[n-1].Index, entries[n:]
	}
	return nil
}

func (g *group) compare(check *archive.Check) {
	if check == nil || check.Index != g.Applied {
		return
	}
	if hash, known := g.machine().HashAt(check.Index); known && !bytes.Equal(hash[:], check.Hash) {
		g.rejected = fmt.Errorf("%w at index %d", ErrDiverged, check.Index)
	}
}

// begin applies the first command of a timeline, unless the group has it.
func (g *group) begin(t *archive.Timeline) error {
	if g.Through >= t.FirstIndex() {
		return nil
	}
	cmd := state.TimelineCommand(state.Timeline{
		Forced: t.Forced, Generation: t.Generation, MaxOffset: t.MaxOffset, OffsetBase: t.OffsetBase,
		Reserved: t.Reserved, TimeMs: t.TimeMs, LostSinceMs: t.ParentTimeMs,
	})
	if g.metadata != nil {
		cmd = meta.TimelineCommand(t)
	}
	err := g.apply([]archive.Entry{{Index: t.FirstIndex(), Cmd: cmd}}, nil)
	if err == nil && g.metadata != nil && g.metadata.Image().Timeline.ID != t.ID {
		g.rejected = fmt.Errorf("timeline %d was refused: check the IDs and addresses of its brokers", t.Number)
	}
	return cmp.Or(err, g.rejected)
}

// segmentAge returns the age in milliseconds at which the source closes a segment, or 0.
func (g *group) segmentAge() uint64 {
	c := &g.config
	age := c.RetentionMillis
	if c.Compacted && !c.LogCompaction {
		age = c.CompactionLagMillis
	}
	return min(cmp.Or(age, c.SegmentMillis), cmp.Or(c.SegmentMillis, age))
}

// maintain does what every replica does by itself: it takes checkpoints, and frees the space of the records that the
// commands have deleted. cutMs is the time at the source.
func (g *group) maintain(ctx context.Context, cutMs int64) error {
	m := g.partition
	if m == nil || g.rejected != nil {
		return nil
	}
	periodic := !time.Now().Before(g.due) || m.AppliedBytes()-g.synced >= checkpointBytes
	var err error
	if start, _ := m.Bounds(); periodic || start > g.start && !g.config.QueueRetention { // a queue's start moves all the time
		g.start = start
		m.Date(cutMs, cutMs, false, 0)
		if _, err = m.SealOld(cutMs, g.segmentAge()); err == nil {
			_, err = m.SealDeleted()
		}
	}
	if err == nil && (g.config.QueueRetention || m.HasRemovedRanges()) {
		if m.MeasureRemoved(false); periodic {
			m.SealDirty()
		}
		limit := g.config.RetentionBytes
		if thorough := periodic || limit > 0 && uint64(m.LogBytes())/2 > limit; m.Dirty(thorough) {
			err = m.Clean(ctx, thorough)
		}
	}
	if err == nil && (periodic || m.SyncDue() || m.HasRemovableSegment()) {
		err = m.Sync()
	}
	if periodic {
		g.due, g.synced = time.Now().Add(checkpointEvery), m.AppliedBytes()
	}
	g.failed = err != nil
	return err
}
