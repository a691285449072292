package recovery

import (
	"cmp"
	"encoding/json"
	"errors"
	"fmt"
	"io/fs"
	"path/filepath"
	"slices"

	"github.com/trunkline/trunkline/broker/internal/raft/raftnode"
	"github.com/trunkline/trunkline/broker/internal/storage/storefs"
	"github.com/trunkline/trunkline/protocol"
)

// markFile is the name of the file in the data directory that lists the fences.
const markFile = "outdated"

// fenceFile is the content of that file.
type fenceFile struct {
	All      string        `json:"all,omitempty"` // see Manager.all
	Replicas []fenceRecord `json:"replicas,omitempty"`
}

// fenceRecord is the durable fence of one replica.
type fenceRecord struct {
	Shard  uint64                  `json:"shard"`
	TP     protocol.TopicPartition `json:"partition"`
	Reason string                  `json:"reason"`
	Source protocol.BrokerID       `json:"source,omitempty"` // the copy that an operator has chosen
	Reset  bool                    `json:"reset,omitempty"`  // the replica of the metadata is to be removed before it starts
}

func (m *Manager) fencePath() string { return filepath.Join(m.cfg.DataDir, markFile) }

// load sets up the fences that the file lists.
func (m *Manager) load() error {
	text, err := m.cfg.FS.ReadAll(m.fencePath())
	if errors.Is(err, fs.ErrNotExist) {
		return nil
	}
	if err != nil {
		return fmt.Errorf("data_dir: %w", err)
	}
	var file fenceFile
	if json.Unmarshal(text, &file) != nil || file.All == "" && len(file.Replicas) == 0 {
		file = fenceFile{All: "the data directory is marked as outdated"}
	}
	if file.All != "" {
		m.isolateAll(file.All)
	}
	for _, k := range file.Replicas {
		m.replicas[k.Shard] = &replica{work: make(chan struct{}, 1), fenceRecord: k, fenced: true}
		m.fences.Set(k.Shard, raftnode.Fence{})
	}
	return nil
}

// marks returns the marks of the fenced replicas, by shard. It is called with mu held.
func (m *Manager) marks() []fenceRecord {
	var all []fenceRecord
	for _, r := range m.replicas {
		if r.fenced {
			all = append(all, r.fenceRecord)
		}
	}
	slices.SortFunc(all, func(a, b fenceRecord) int { return cmp.Compare(a.Shard, b.Shard) })
	return all
}

// save durably writes the file, or removes it if nothing is fenced. It is called with mu held.
func (m *Manager) save() error {
	file := fenceFile{All: m.all, Replicas: m.marks()}
	text, err := json.Marshal(file)
	switch {
	case err != nil:
	case file.All != "" || len(file.Replicas) > 0:
		err = storefs.ReplaceFile(m.cfg.FS, m.fencePath(), append(text, '\n'), 0o600)
	default:
		if err = m.cfg.FS.RemoveAll(m.fencePath()); err == nil {
			err = m.cfg.FS.SyncDir(m.cfg.DataDir)
		}
	}
	if m.unsaved = err != nil; err != nil {
		return fmt.Errorf("write %s: %w", m.fencePath(), err)
	}
	return nil
}

// flush saves the file if a fence was lifted since it was written.
func (m *Manager) flush() error {
	m.mu.Lock()
	defer m.mu.Unlock()
	if !m.unsaved {
		return nil
	}
	return m.save()
}
