package fsm

import (
	"errors"
	"fmt"
	"io/fs"
	"path/filepath"
	"strings"

	"github.com/trunkline/trunkline/broker/internal/storage/seglog"
	"github.com/trunkline/trunkline/broker/internal/storage/storefs"
	"github.com/trunkline/trunkline/internal/engine/keyindex"
	"github.com/trunkline/trunkline/internal/engine/state"
	"github.com/trunkline/trunkline/protocol"
	"github.com/trunkline/trunkline/protocol/batch"
)

// The names in a machine's directory.
const (
	checkpointName = "checkpoint"
	logPrefix      = "log."
	keysPrefix     = "keys."
	queuesPrefix   = "queues."
)

func (m *Machine) checkpointPath() string { return filepath.Join(m.cfg.Dir, checkpointName) }

func (m *Machine) logDir(generation uint64) string {
	return filepath.Join(m.cfg.Dir, fmt.Sprintf("%s%08d", logPrefix, generation))
}

// RaftLog is the Raft log of a replica, against which its directory is validated.
type RaftLog interface {
	// Covers returns an error unless the log can continue a state machine that has applied the entries up to an index.
	Covers(applied uint64) error
	// Replay calls visit with each command above an index. It reports false if a snapshot will replace the state
	// instead.
	Replay(after uint64, visit func(cmd []byte)) (bool, error)
}

// inspection is a machine's directory that was validated and has not been changed.
type inspection struct {
	st         state.State
	generation uint64
	log        *seglog.Inspection // nil: there is no checkpoint
}

// Check validates a directory as Open does, and changes nothing. It is meant for the only copy of a partition: it also
// fails for damage that Open leaves to a repair, and it reads segments whole within a budget of bytes, which it
// reduces.
func Check(cfg Config, budget *int64) error {
	m := &Machine{cfg: cfg.withDefaults()}
	in, err := m.inspect()
	if err != nil || in.log == nil {
		return err
	}
	if err := in.log.Verify(budget); err != nil {
		return err
	}
	return m.verifyKeys(&in, budget)
}

// inspect reads the checkpoint and validates the log against it, and both against the Raft log. Without a checkpoint
// nothing in the directory is trusted, and the Raft log must have every entry.
func (m *Machine) inspect() (inspection, error) {
	in := inspection{st: m.newState(), generation: 1}
	path := m.checkpointPath()
	raw, err := storefs.ReadFile(m.cfg.FS, path, state.MaxCheckpointBytes)
	if errors.Is(err, fs.ErrNotExist) {
		tail, err := seglog.SegmentBytes(m.cfg.FS, m.logDir(in.generation))
		if err != nil {
			return in, err
		}
		return in, m.checkRaftLog(&in.st, tail, "it is missing")
	}
	if err != nil {
		return in, err
	}
	if in.generation, err = in.st.DecodeCheckpoint(raw, state.CheckpointMagic, m.cfg.Partition); err != nil {
		return in, corruption(path, err)
	}
	dir := m.logDir(in.generation)
	in.log, err = seglog.Inspect(m.cfg.FS, dir, in.st.Next, m.cfg.Seglog)
	if errors.Is(err, fs.ErrNotExist) {
		return in, &seglog.CorruptionError{File: dir, Reason: "it is missing"}
	}
	if err != nil {
		return in, err
	}
	if start, next := in.log.Bounds(); start > in.st.Start || next != in.st.Next {
		return in, &seglog.CorruptionError{File: dir, Reason: fmt.Sprintf("holds offsets [%d, %d), the checkpoint says [%d, %d)",
			start, next, in.st.Start, in.st.Next)}
	}
	if err := m.inspectKeys(&in, nil); err != nil {
		return in, err
	}
	return in, m.checkRaftLog(&in.st, in.log.TailBytes(), fmt.Sprintf("it is of entry %d", in.st.Applied))
}

// checkRaftLog makes sure that Raft can continue from the checkpoint. Open cuts off the tail bytes above the
// checkpoint. If no other replica has them, the Raft log must hold at least as many bytes of batches to replay.
func (m *Machine) checkRaftLog(st *state.State, tail int64, checkpoint string) error {
	// An empty partition counts as compacted, because it may become a bucket.
	applied, compacted := st.Applied, st.Keys.Compacted || st.Gaps().Count(0, st.Next) == 0
	if m.cfg.RaftLog == nil {
		return nil
	}
	if err := m.cfg.RaftLog.Covers(applied); err != nil {
		return fmt.Errorf("checkpoint %s: %s, and %w", m.checkpointPath(), checkpoint, err)
	}
	if !m.cfg.OnlyCopy || tail == 0 {
		return nil
	}
	var replayed int64
	replays, err := m.cfg.RaftLog.Replay(applied, func(cmd []byte) {
		if c, err := state.Parse(cmd); err == nil && c.ConcernsTimeline() {
			replayed += tail // the size of its gap depends on the state
		} else if err == nil && !c.BeginsEpoch() {
			replayed += maxAppendedBytes(&c, compacted)
		}
	})
	if err == nil && replays && replayed < tail {
		return &seglog.CorruptionError{File: m.cfg.Dir, Reason: fmt.Sprintf(
			"the segments hold %d bytes above the checkpoint, the Raft log only %d: the Raft log has lost its newest entries", tail, replayed)}
	}
	return err
}

// maxAppendedBytes consumes the operations of a command, and returns how much they can add to the log.
func maxAppendedBytes(c *state.Command, compacted bool) (bytes int64) {
	for o, _, ok := c.Next(); ok; o, _, ok = c.Next() {
		if o.Marks() {
			bytes += batch.MarkerSize
		}
		switch {
		case c.ConfirmsTime() && (o.IsAppend() || o.IsTransaction()): // it also deletes the keys that have ended
			bytes += 4 * state.MaxIntentBytes
		case o.ImportsLog():
			bytes += o.MaxImportedBytes()
		case o.IsAppend(), o.Prepares():
			bytes += int64(len(o.Payload()))
		case o.DeletesKeys():
			bytes += keyindex.MaxTombstoneBytes
		case o.Commits() && compacted: // otherwise its intents come from the same commands
			bytes += state.MaxIntentBytes
		}
	}
	return bytes
}

// load validates the directory and only then changes it (Inv7). It truncates what the checkpoint does not cover, which
// Raft replays, and deletes other generations and the segments below the start.
func (m *Machine) load() (st state.State, generation uint64, log *seglog.Log, keys *keyStore, err error) {
	in, err := m.inspect()
	if err != nil {
		return in.st, 0, nil, nil, err
	}
	if in.log == nil {
		log, err = m.createFirstLog(in.generation)
	} else {
		log, err = m.openLog(&in)
	}
	if err != nil {
		return in.st, 0, nil, nil, err
	}
	if err = m.removeOtherGenerations(in.generation, in.st.HasStore()); err == nil && in.st.HasStore() {
		keys, err = m.openKeys(in.generation, in.st.Applied)
	}
	if err != nil {
		return in.st, 0, nil, nil, errors.Join(err, log.Close())
	}
	return in.st, in.generation, log, keys, nil
}

// createFirstLog makes the directory and the empty log of a machine that has no checkpoint.
func (m *Machine) createFirstLog(generation uint64) (*seglog.Log, error) {
	if err := m.cfg.FS.MkdirAll(m.cfg.Dir); err != nil {
		return nil, err
	}
	if err := m.cfg.FS.SyncDir(filepath.Dir(m.cfg.Dir)); err != nil {
		return nil, err
	}
	return m.createLog(generation, 0)
}

// openLog opens the log with exactly the offsets that a checkpoint covers.
func (m *Machine) openLog(in *inspection) (*seglog.Log, error) {
	// The previous process may have ended between renaming the checkpoint and syncing the directory. A power cut would
	// then bring back the older checkpoint, which needs the segments that are deleted below.
	if err := m.cfg.FS.SyncDir(m.cfg.Dir); err != nil {
		return nil, err
	}
	log, err := in.log.Open()
	if err != nil {
		return nil, err
	}
	if err = log.SetStart(in.st.Start); err == nil {
		err = dropSegments(log, &in.st)
	}
	if err != nil {
		_ = log.Close() // the first error counts
		return nil, err
	}
	return log, nil
}

// createLog creates an empty log for a generation, replacing the remains of any earlier attempt. The log is durable
// before a checkpoint can name it.
func (m *Machine) createLog(generation uint64, start protocol.Offset) (*seglog.Log, error) {
	dir := m.logDir(generation)
	if err := m.cfg.FS.RemoveAll(dir); err != nil {
		return nil, err
	}
	return seglog.Create(m.cfg.FS, dir, start, m.cfg.Seglog)
}

// removeOtherGenerations deletes the logs and indexes that a checkpoint does not name.
func (m *Machine) removeOtherGenerations(generation uint64, hasStore bool) error {
	entries, err := m.cfg.FS.ReadDir(m.cfg.Dir)
	if err != nil {
		return err
	}
	for _, e := range entries {
		dir := filepath.Join(m.cfg.Dir, e.Name())
		ours := strings.HasPrefix(e.Name(), logPrefix) || strings.HasPrefix(e.Name(), keysPrefix) || strings.HasPrefix(e.Name(), queuesPrefix)
		inUse := dir == m.filterFiles.Load().dir // never during Open, because a filter index does not survive a restart
		current := dir == m.logDir(generation) || dir == m.queuesDir(generation)
		if !ours || inUse || current {
			continue
		}
		if hasStore && dir == m.keysDir(generation) {
			continue
		}
		if err := m.cfg.FS.RemoveAll(dir); err != nil {
			return err
		}
	}
	return nil
}

func (m *Machine) writeCheckpoint(generation uint64, st *state.State) error {
	b := st.AppendCheckpoint(nil, state.CheckpointMagic, m.cfg.Partition, generation)
	return storefs.WriteFileAtomic(m.cfg.FS, m.checkpointPath(), b)
}

// corruption names the file in which a decoder found damage.
func corruption(file string, err error) error {
	if d, ok := errors.AsType[*state.Damage](err); ok {
		return &seglog.CorruptionError{File: file, Position: int64(d.Position), Reason: d.Reason}
	}
	return err
}
