package fsm

import (
	"cmp"
	"encoding/binary"
	"errors"
	"fmt"
	"path/filepath"
	"slices"
	"strings"

	"github.com/trunkline/trunkline/broker/internal/storage/keystore"
	"github.com/trunkline/trunkline/broker/internal/storage/storefs"
	"github.com/trunkline/trunkline/internal/engine/keyindex"
	"github.com/trunkline/trunkline/internal/engine/state"
	"github.com/trunkline/trunkline/protocol"
	"github.com/trunkline/trunkline/protocol/batch"
)

// EmptyState returns the state of a partition that has applied nothing.
func EmptyState() *state.State {
	st := state.New(DefaultMaxProducers, DefaultMaxSubscriptions)
	return &st
}

// ReadCheckpoint returns the checkpoint in a machine's directory and the partition that it names, without opening the
// machine.
func ReadCheckpoint(fsys storefs.FS, dir string) (*state.State, protocol.TopicPartition, error) {
	var tp protocol.TopicPartition
	path := filepath.Join(dir, checkpointName)
	raw, err := storefs.ReadFile(fsys, path, state.MaxCheckpointBytes)
	if err != nil {
		return nil, tp, err
	}
	if _, err := state.CheckpointLength(raw, state.CheckpointMagic); err == nil && len(raw) >= state.CheckpointPrefix+12 {
		id := raw[state.CheckpointPrefix:] // DecodeCheckpoint checks the checksum before it compares these
		tp = protocol.TopicPartition{Topic: protocol.TopicID(binary.BigEndian.Uint64(id)), Partition: protocol.Partition(binary.BigEndian.Uint32(id[8:]))}
	}
	st := EmptyState()
	if _, err := st.DecodeCheckpoint(raw, state.CheckpointMagic, tp); err != nil {
		return nil, tp, corruption(path, err)
	}
	return st, tp, nil
}

// LogDirs returns the directories of all generations of a machine's log. They hold parts of the same history.
func LogDirs(fsys storefs.FS, dir string) ([]string, error) {
	return generationDirs(fsys, dir, logPrefix)
}

// KeyDirs returns the directories of all generations of a machine's key index.
func KeyDirs(fsys storefs.FS, dir string) ([]string, error) {
	return generationDirs(fsys, dir, keysPrefix)
}

func generationDirs(fsys storefs.FS, dir, prefix string) (dirs []string, err error) {
	entries, err := fsys.ReadDir(dir)
	for _, e := range entries {
		if strings.HasPrefix(e.Name(), prefix) {
			dirs = append(dirs, filepath.Join(dir, e.Name()))
		}
	}
	return dirs, err
}

// ReadKeys opens the key index of a checkpoint in a machine's directory, read-only. Without a checkpoint it opens the
// newest one there is, and returns nil if there is none.
func ReadKeys(fsys storefs.FS, dir string, checkpoint *state.State) (*keystore.Store, error) {
	if checkpoint != nil && !checkpoint.HasStore() {
		return nil, nil
	}
	newest, newestDir := uint64(0), ""
	dirs, _ := KeyDirs(fsys, dir) // LogDirs reports the same error
	for _, keysDir := range dirs {
		indexes, err := keystore.Checkpoints(fsys, keysDir)
		if err != nil {
			return nil, err
		}
		for _, index := range indexes {
			if index >= newest && (checkpoint == nil || index == checkpoint.Applied) {
				newest, newestDir = index, keysDir
			}
		}
	}
	switch {
	case newestDir != "":
		return keystore.OpenReadOnly(fsys, newestDir, newest)
	case checkpoint != nil:
		return nil, fmt.Errorf("the key index of entry %d is missing", checkpoint.Applied)
	}
	return nil, nil
}

// Replay applies a command to st and its key index alone, and returns the stamped batches that a machine would append
// to its log. It must decide as applier.apply does. It leaves st.Applied and st.Hash as they are.
func Replay(st *state.State, keys keyindex.Store, cmd []byte) (appended [][]byte, err error) {
	c, err := state.Parse(cmd)
	switch {
	case errors.Is(err, state.ErrNewerCommand):
		return nil, err
	case st.Ignores(&c):
	case err == nil && c.ConcernsTimeline():
		gap, err := st.ApplyTimeline(keys, &c)
		return slices.Collect(slices.Chunk(gap, batch.HeaderSize)), err
	case err == nil && c.BeginsEpoch():
		st.BeginEpoch(&c)
	case err == nil && c.Epoch == st.Epoch:
		st.History.UseStore(keys)
		st.BeginOps(&c)
		for o, _, ok := c.Next(); ok; o, _, ok = c.Next() {
			b, err := replayOp(st, keys, o, c.TimeMs)
			if err = cmp.Or(err, st.History.Err()); err != nil {
				return appended, err
			}
			for len(b) > 0 {
				var first []byte
				if first, b, err = batch.Split(b); err != nil {
					return appended, err
				}
				appended = append(appended, first)
			}
		}
	}
	return appended, nil
}

// replayOp returns the stamped batches that an operation appends, one after the other.
func replayOp(st *state.State, keys keyindex.Store, o state.Op, leaderMs int64) (b []byte, err error) {
	if o.ChangesKeys() {
		_, b, err = st.ApplyKeys(keys, o, leaderMs)
		return b, err
	}
	if o.IsTransaction() {
		_, b, err = st.ApplyTransaction(keys, o, leaderMs)
		return b, err
	}
	if o.ImportsLog() {
		_, b, err = st.ApplyImport(keys, o, leaderMs)
		return b, err
	}
	if !o.IsAppend() {
		st.Apply(o)
		return nil, nil
	}
	h, invalid := batch.Check(o.Payload(), protocol.MaxBatchBytesLimit)
	counts := false
	switch {
	case invalid != nil:
	case st.Keys.Compacted:
		_, counts, b, err = st.AppendKeys(keys, o.Payload(), &h, leaderMs)
	default:
		_, counts = st.Append(&h, leaderMs)
	}
	if counts {
		b = slices.Concat(b, o.Payload())
		batch.Stamp(b[len(b)-len(o.Payload()):], h.BaseOffset, h.Epoch, h.AppendTime)
	}
	return b, err
}
