package fsm

import (
	"math"

	"github.com/trunkline/trunkline/broker/internal/storage/seglog"
)

// Ages is seglog.Log.Ages.
func (m *Machine) Ages() seglog.Ages {
	if l := m.log.Load(); l != nil {
		return l.Ages()
	}
	return seglog.Ages{}
}

// SetAges is seglog.Log.SetAges.
func (m *Machine) SetAges(a seglog.Ages) {
	if l := m.log.Load(); l != nil {
		l.SetAges(a)
	}
}

// NextExpiry is seglog.Log.NextExpiry.
func (m *Machine) NextExpiry(sealAgeMs, maxAgeMs uint64) int64 {
	if l := m.log.Load(); l != nil {
		return l.NextExpiry(sealAgeMs, maxAgeMs)
	}
	return math.MaxInt64
}

// HasBackgroundWork reports whether closing the machine would interrupt a repair, a snapshot, or the freeing or erasing
// of deleted values.
func (m *Machine) HasBackgroundWork() bool {
	if _, streaming := m.Streaming(0); streaming || len(m.repair.open()) > 0 || m.SyncDue() {
		return true
	}
	keys := m.keys.Load()
	if keys == nil {
		return false
	}
	reclaim, erasure := keys.Reclaiming()
	summary := m.KeySummary()
	return reclaim || erasure && summary.IsBucket()
}
