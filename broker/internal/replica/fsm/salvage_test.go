package fsm

import (
	"bytes"

	"github.com/trunkline/trunkline/internal/engine/keyindex"
	"github.com/trunkline/trunkline/protocol/batch"
)

// checkReplay requires that Replay of a log gives the batches and the state that a machine has after applying it.
func checkReplay(t fataler, m *Machine, log []logged) {
	st, keys := m.newState(), &keyindex.Memory{}
	for _, e := range log {
		appended, err := Replay(&st, keys, e.cmd)
		if err != nil {
			t.Fatalf("Replay of entry %d: %v", e.index, err)
		}
		for _, b := range appended {
			h, _ := batch.ParseHeader(b) // a wrong header fails the comparison
			if h.BaseOffset < m.st.Start {
				continue
			}
			if stored, err := m.log.Load().Read(h.BaseOffset, 1, nil); err != nil || !bytes.Equal(stored, b) {
				t.Fatalf("Replay gave another batch at offset %d than the log has (%v)", h.BaseOffset, err)
			}
		}
	}
	st.Applied, st.Hash = m.st.Applied, m.st.Hash
	if !bytes.Equal(st.AppendCheckpoint(nil, 0, testPartition, 0), m.st.AppendCheckpoint(nil, 0, testPartition, 0)) {
		t.Fatalf("Replay gave another state than the machine has")
	}
}
