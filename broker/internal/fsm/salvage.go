package fsm

import (
	"encoding/binary"
	"errors"
	"path/filepath"
	"slices"
	"strings"

	"github.com/trunkline/trunkline/broker/internal/storefs"
	"github.com/trunkline/trunkline/internal/state"
	"github.com/trunkline/trunkline/protocol"
	"github.com/trunkline/trunkline/protocol/batch"
)

// EmptyState returns the state of a partition that has applied nothing.
func EmptyState() *state.State {
	st := state.New(DefaultMaxProducers, DefaultMaxSubscriptions)
	return &st
}

// ReadCheckpoint returns the checkpoint in a machine's directory and the partition that it names, without opening the machine.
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
func LogDirs(fsys storefs.FS, dir string) (dirs []string, err error) {
	entries, err := fsys.ReadDir(dir)
	for _, e := range entries {
		if strings.HasPrefix(e.Name(), logPrefix) {
			dirs = append(dirs, filepath.Join(dir, e.Name()))
		}
	}
	return dirs, err
}

// Replay applies a command to st alone, and returns the stamped batches that a machine would append to its log. It must decide as
// applier.apply does. It leaves st.Applied and st.Hash as they are.
func Replay(st *state.State, cmd []byte) (appended [][]byte, err error) {
	c, err := state.Parse(cmd)
	switch {
	case errors.Is(err, state.ErrNewerCommand):
		return nil, err
	case err == nil && c.BeginsEpoch():
		st.BeginEpoch(&c)
	case err == nil && c.Epoch == st.Epoch:
		st.BeginOps(&c)
		for o, _, ok := c.Next(); ok; o, _, ok = c.Next() {
			if !o.IsAppend() {
				st.Apply(o)
			} else if h, err := batch.Check(o.Payload(), protocol.MaxBatchBytesLimit); err == nil {
				if _, counts := st.Append(&h, c.TimeMs); counts {
					b := slices.Clone(o.Payload())
					batch.Stamp(b, h.BaseOffset, h.Epoch, h.AppendTime)
					appended = append(appended, b)
				}
			}
		}
	}
	return appended, nil
}
