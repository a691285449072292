package fsm

import (
	"errors"
	"fmt"
	"time"

	"github.com/trunkline/trunkline/broker/internal/storage/keystore"
	"github.com/trunkline/trunkline/internal/engine/keyindex"
	"github.com/trunkline/trunkline/protocol"
)

var (
	errNotCompacted    = protocol.Errorf(protocol.CodeUnavailable, "the partition has no key index")
	errIndexUnreadable = protocol.Errorf(protocol.CodeUnavailable, "the key index cannot be read")
)

// Compacted reports whether the partition has a key index, which it gets by applying state.KeysConfigure. It never
// waits.
func (m *Machine) Compacted() bool { return m.keySummary.Load() != nil }

// KeySummary returns the summary of the key index as of the last Update, or zero if there is none. It never waits.
func (m *Machine) KeySummary() keyindex.Summary {
	if s := m.keySummary.Load(); s != nil {
		return *s
	}
	return keyindex.Summary{}
}

// ViewKeys calls read with a consistent view of the key index, which has at least everything that Applied and
// KeySummary cover, and nothing beyond Bounds. It does not delay applying, but Close waits for it, so read must not
// block. If the index fails, the error has the code unavailable, and whatever read has seen must be discarded.
func (m *Machine) ViewKeys(read func(*keyindex.View) error) error {
	for {
		keys, called := m.keys.Load(), false
		if m.log.Load() == nil {
			return ErrClosed
		}
		if keys == nil || !m.Compacted() {
			return errNotCompacted
		}
		err := keys.View(func(v *keyindex.View) error {
			called = true
			return read(v)
		})
		if err != nil && !called && m.keys.Load() != keys {
			continue // a snapshot has replaced it
		}
		if errors.Is(err, keystore.ErrClosed) {
			return ErrClosed
		}
		_, ofStore := errors.AsType[*keystore.ReadError](err)
		if !ofStore && err != nil {
			ofStore = !called || keys.Err() != nil
		}
		if ofStore {
			return fmt.Errorf("%w: %w", errIndexUnreadable, err)
		}
		return err
	}
}

// awaitKeys waits until views of the key index can replace the log below start, which is the start of Bounds. That
// takes until the end of the running Update at most.
func (m *Machine) awaitKeys(start protocol.Offset) error {
	ready := func() bool {
		s := m.KeySummary()
		return s.Replaces() >= start || protocol.Offset(m.first.Load()) >= start
	}
	if ready() {
		return nil
	}
	timeout := time.NewTimer(repairWait)
	defer timeout.Stop()
	for {
		appended := m.Appended()
		switch {
		case ready():
			return nil
		case m.log.Load() == nil:
			return ErrClosed
		}
		select {
		case <-appended:
		case <-timeout.C:
			return errIndexUnreadable
		}
	}
}

// viewBelow is ViewKeys with a view that can replace the log below start.
func (m *Machine) viewBelow(start protocol.Offset, read func(*keyindex.View) error) error {
	if err := m.awaitKeys(start); err != nil {
		return err
	}
	return m.ViewKeys(read)
}

// LogicalBounds is Bounds for readers: a compacted partition starts where its key index does.
func (m *Machine) LogicalBounds() (start, next protocol.Offset) {
	start, next = m.Bounds()
	if m.Compacted() {
		return min(start, protocol.Offset(m.first.Load())), next
	}
	return start, next
}

// compactedAt returns the start of the log, and reports whether only the key index has an offset.
func (m *Machine) compactedAt(o protocol.Offset) (protocol.Offset, bool) {
	if !m.Compacted() {
		return 0, false
	}
	start, _ := m.Bounds()
	return start, o < start && o >= protocol.Offset(m.first.Load())
}

// LogicalRead is Read for readers: below the start of the log it returns sparse batches from the key index.
func (m *Machine) LogicalRead(from protocol.Offset, maxBytes int, dst []byte) ([]byte, error) {
	return m.readLogical(from, maxBytes, dst, m.Read)
}

// readLogical reads the key index if that has replaced the log at from, and otherwise calls readLog.
func (m *Machine) readLogical(from protocol.Offset, maxBytes int, dst []byte, readLog func(protocol.Offset, int, []byte) ([]byte, error)) ([]byte, error) {
	start, compacted := m.compactedAt(from)
	if !compacted {
		out, err := readLog(from, maxBytes, dst)
		if err == nil {
			return out, nil
		}
		start, compacted = m.compactedAt(from)
		if !compacted { // the start may have moved meanwhile
			return dst, err
		}
	}
	var out []byte
	err := m.viewBelow(start, func(v *keyindex.View) (err error) {
		out, err = v.Read(from, start, maxBytes, dst)
		return err
	})
	// The view may lack what retention has removed meanwhile.
	if first := protocol.Offset(m.first.Load()); err == nil && from < first {
		err = protocol.Errorf(protocol.CodeOffsetOutOfRange, "offset %d is below the start of the log, %d", from, first)
	}
	if err != nil {
		return dst, err
	}
	return out, nil
}

// LogicalOffsetForTime is OffsetForTime for readers: it covers the key index too.
func (m *Machine) LogicalOffsetForTime(ms int64) (protocol.Offset, error) {
	o, err := m.OffsetForTime(ms)
	if err != nil || o == 0 {
		return o, err
	}
	if _, compacted := m.compactedAt(o - 1); !compacted {
		return o, nil // the log has the record before it, which is older
	}
	err = m.viewBelow(o, func(v *keyindex.View) (err error) {
		o, err = v.OffsetForTime(ms, o)
		return err
	})
	return max(o, protocol.Offset(m.first.Load())), err
}

// LogicalAppendTime is AppendTime for readers: it covers the key index too. For an offset that compaction has removed,
// it returns the time of the next record that is left, or else of the last append.
func (m *Machine) LogicalAppendTime(o protocol.Offset) (int64, error) {
	ms, err := m.AppendTime(o)
	start, compacted := m.compactedAt(o)
	if err == nil || !compacted {
		return ms, err
	}
	found := false
	err = m.viewBelow(start, func(v *keyindex.View) error {
		return v.Records(o, v.Next, func(r *keyindex.Record) bool {
			ms, found = r.AppendTime, true
			return false
		})
	})
	if err != nil || found {
		return ms, err
	}
	m.mu.RLock()
	defer m.mu.RUnlock()
	return m.st.LastAppend, nil
}
