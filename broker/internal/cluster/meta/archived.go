package meta

import (
	"bytes"
	"io"

	sm "github.com/lni/dragonboat/v4/statemachine"

	"github.com/trunkline/trunkline/internal/archive"
)

// Freeze returns a snapshot, together with the image and the value of [Machine.Applied] that belong to it.
func (m *Machine) Freeze() (snapshot []byte, im *Image, applied uint64, err error) {
	m.marks.mu.Lock()
	defer m.marks.mu.Unlock()
	var b bytes.Buffer
	err = m.SaveSnapshot(&b, nil, nil)
	return b.Bytes(), m.Image(), m.marks.now.Index, err
}

// Restore is RecoverFromSnapshot for a machine that runs without Raft.
func (m *Machine) Restore(r io.Reader, stop <-chan struct{}) error {
	return m.RecoverFromSnapshot(r, nil, stop)
}

// ApplyArchived is Update for a machine that runs without Raft.
func (m *Machine) ApplyArchived(entries []archive.Entry) error {
	for _, e := range entries {
		if _, err := m.Update(sm.Entry{Index: e.Index, Cmd: bytes.Clone(e.Cmd)}); err != nil {
			return err
		}
	}
	return nil
}
