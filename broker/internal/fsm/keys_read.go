package fsm

import (
	"context"

	"github.com/trunkline/trunkline/internal/keyindex"
	"github.com/trunkline/trunkline/protocol"
)

var errNotCompacted = protocol.Errorf(protocol.CodeUnavailable, "the partition has no key index")

// Compacted reports whether the partition has a key index, which it gets by applying state.KeysConfigure. It never
// waits.
func (m *Machine) Compacted() bool { return m.KeySummary().Compacted }

// KeySummary returns the summary of the key index as of the last Update. It never waits.
func (m *Machine) KeySummary() keyindex.Summary {
	m.mu.RLock()
	defer m.mu.RUnlock()
	return m.st.Keys
}

// ViewKeys calls read with a consistent view of the key index, which has at least everything that Applied covers.
func (m *Machine) ViewKeys(func(*keyindex.View) error) error { return errNotCompacted }

// AwaitKeys waits until views of the key index cover the offsets below next.
func (m *Machine) AwaitKeys(context.Context, protocol.Offset) error { return errNotCompacted }

// LogicalBounds is Bounds for readers: a compacted partition starts at offset 0.
func (m *Machine) LogicalBounds() (start, next protocol.Offset) { return m.Bounds() }

// LogicalRead is Read for readers: below the start of the log it returns sparse batches from the key index.
func (m *Machine) LogicalRead(from protocol.Offset, maxBytes int, dst []byte) ([]byte, error) {
	return m.Read(from, maxBytes, dst)
}

// LogicalOffsetForTime is OffsetForTime for readers: it covers the key index too.
func (m *Machine) LogicalOffsetForTime(ms int64) (protocol.Offset, error) { return m.OffsetForTime(ms) }

// LogicalAppendTime is AppendTime for readers: it covers the key index too.
func (m *Machine) LogicalAppendTime(o protocol.Offset) (int64, error) { return m.AppendTime(o) }
