package state

import (
	"encoding/binary"

	"github.com/trunkline/trunkline/internal/engine/history"
	"github.com/trunkline/trunkline/protocol"
)

// trimmedKeyGroups bounds the idempotency keys that one [TrimHistory] deletes.
const trimmedKeyGroups = 16

// HasStore reports whether the replica has a store on disk, for its key index or for its history.
func (s *State) HasStore() bool { return s.Keys.Compacted || s.History.Stored() }

// DecidesByStore reports whether the result of an append may depend on that store.
func (s *State) DecidesByStore() bool { return s.Keys.Compacted || s.History.HasKeys() }

// HistoryLimits says how much a partition keeps of its history.
type HistoryLimits struct {
	history.Limits
	// NoMemory moves everything to the store, which a few messages would otherwise not reach. Only tests set it.
	NoMemory bool
}

// HistoryExceeds reports whether a [TrimHistory] may have work at a time of the steady clock.
func (s *State) HistoryExceeds(l HistoryLimits, now int64) bool {
	inMemory := s.History.InMemory() || s.producers.keyCount > 0 && s.cursors.version >= VersionRelease05
	return s.History.HasKeys() || s.History.Exceeds(l.Limits, now) || l.NoMemory && inMemory
}

// TrimHistory forgets the events beyond some limits, and the stored idempotency keys that have expired. It is valid
// whatever the command's version, because only a partition at level 10 has a history. Result: 1 if it has left work | 0.
func TrimHistory(l HistoryLimits) Op {
	be := binary.BigEndian
	return Op{codeTrimHistory, appendBool(be.AppendUint64(be.AppendUint64(nil, uint64(l.AgeMillis)), l.Bytes), l.NoMemory)}
}

func (s *State) trimHistory(payload []byte) Result {
	d, now := decoder{b: payload}, s.producers.now
	l := HistoryLimits{history.Limits{AgeMillis: int64(d.u64()), Bytes: d.u64()}, d.u8() != 0}
	if d.err != nil {
		return Result{Code: protocol.CodeInvalidRequest}
	}
	if l.NoMemory {
		s.History.Flush()
		s.producers.storeKeys(s.producers.keyCount)
	}
	s.History.Trim(l.Limits, now)
	keysLeft := s.History.ExpireKeys(now, trimmedKeyGroups)
	if keysLeft || s.History.Exceeds(l.Limits, now) {
		return Result{A: 1}
	}
	return Result{}
}

// appendHistory appends u32 length | history.Log.AppendCheckpoint.
func (s *State) appendHistory(dst []byte) []byte {
	at := len(dst)
	dst = s.History.AppendCheckpoint(append(dst, 0, 0, 0, 0))
	binary.BigEndian.PutUint32(dst[at:], uint32(len(dst)-at-4))
	return dst
}

func (d *decoder) history(s *State) {
	if err := s.History.DecodeCheckpoint(d.bytes(d.count(1))); err != nil {
		d.fail("%v", err)
	}
}
