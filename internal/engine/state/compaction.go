package state

import (
	"bytes"
	"encoding/binary"

	"github.com/trunkline/trunkline/internal/engine/keyindex"
	"github.com/trunkline/trunkline/protocol"
	"github.com/trunkline/trunkline/protocol/batch"
)

// KeysBackfill gives the key index batches that entered the log while compaction was off. They must be what readers of
// committed records get, from the batch that holds the index's next offset on. The leader sends them because a replica
// cannot repair a damaged segment while it applies a command.
func KeysBackfill(batches []byte) Op { return Op{codeKeysBackfill, batches} }

// First returns the first offset that readers can ask for. From there to Start only the key index has records.
func (s *State) First() protocol.Offset {
	if s.Keys.Compacted {
		return s.first
	}
	return s.Start
}

// compacts reports whether the partition is compacted, and its compaction has not been turned off.
func (s *State) compacts() bool { return s.Keys.Compacted && s.Keys.Mode != keyindex.Paused }

// canBeBucket reports whether the partition is a bucket already, or has neither a key index nor records.
func (s *State) canBeBucket() bool {
	return s.Keys.IsBucket() || !s.Keys.Compacted && s.Gaps().Count(0, s.Next) == 0
}

// configureKeys applies a KeysConfigure, and reports whether the partition can have the settings.
func (s *State) configureKeys(x *keyindex.Index, c keyindex.Config) bool {
	switch {
	case c.Mode == keyindex.Bucket && s.canBeBucket():
		s.Keys.Config, s.Keys.Next = c, s.Next
	case c.Mode != keyindex.Bucket && !s.isLegacy():
		if !s.Keys.Compacted {
			s.first = s.Start
		}
		s.trackMarkers()
		x.ConfigureLog(c, s.Start)
		x.Follow(s.logPosition())
	default:
		return false
	}
	s.Keys.Compacted = true
	s.producers.startTrackingUse()
	s.cursors.startTrackingUse()
	return true
}

func (s *State) logPosition() *keyindex.Position {
	return &keyindex.Position{First: s.first, Stable: s.Stable(), CommittedEnd: s.markers.committedEnd, End: s.Next, Aborted: s.Aborted}
}

// indexIsCurrent reports whether the key index reflects the whole log, so that it can decide conditions.
func (s *State) indexIsCurrent() bool { return s.Keys.Next == s.Next }

// appendToLog is [State.AppendKeys] under log compaction. The batch enters the log at once, and the index when it is
// stable. Its broker has checked the keys by the topic's settings, which the partition learns later.
func (s *State) appendToLog(k *keyOperation, b []byte, h *batch.Header) (r Result, ok bool, err error) {
	if t := s.transactions.open[h.Producer]; t != nil && t.intents.batches > 0 { // it began while this was a bucket
		r, err = s.appendIntent(k, b, h)
		return r, false, err
	}
	if !s.compacts() {
		r, ok = s.Append(h, k.leaderMs)
		return r, ok, nil
	}
	if s.indexIsCurrent() && !s.concernsTransaction(h) {
		return s.appendIndexed(k, b, h)
	}
	if (!h.Kafka || len(s.transactions.locks.keys) > 0) && !s.isRepeat(h) {
		r = s.checkUnindexed(keyindex.DecodeLog(b))
		if r.Code != 0 {
			return r, false, nil
		}
	}
	r, ok = s.Append(h, k.leaderMs)
	if !ok {
		return r, false, nil
	}
	stamped := bytes.Clone(b)
	batch.Stamp(stamped, h.BaseOffset, h.Epoch, h.AppendTime)
	return r, true, s.followLog(k.store, stamped)
}

// isRepeat reports whether a batch begins before its producer's next sequence number.
func (s *State) isRepeat(h *batch.Header) bool {
	if h.HasKafkaSequence() {
		return s.isDuplicate(h)
	}
	p := s.producers.find(h.Producer, h.ProducerEpoch)
	return p != nil && h.BaseSequence < p.next
}

// checkUnindexed returns why writes cannot enter the log ahead of the index, or the zero result. Clients retry both.
func (s *State) checkUnindexed(writes []keyindex.Write) Result {
	switch {
	case s.transactions.locks.blocks(writes):
		return refusal(protocol.CodeOverloaded, keyLocked)
	case keyindex.DependOnIndex(writes):
		return refusal(protocol.CodeOverloaded, indexBehind)
	}
	return Result{}
}

// followLog tells the index about the stamped batches that have entered the log, and about the last stable offset.
func (s *State) followLog(store keyindex.Store, batches []byte) error {
	if !s.Keys.Compacted || s.Keys.Mode != keyindex.Log {
		return nil
	}
	x := keyindex.Begin(store, &s.Keys)
	x.Enqueue(batches)
	x.Follow(s.logPosition())
	return x.Finish()
}

// sweepLog applies a KeysExpire under log compaction. The log drops the segments that the index has cleaned.
func (s *State) sweepLog(x *keyindex.Index, leaderMs int64) []keyindex.Write {
	deleted := x.SweepLog(s.logPosition(), leaderMs)
	s.dropBelow(s.Keys.Cleaned)
	return deleted
}

func (s *State) appendCompaction(dst []byte) []byte {
	dst = appendBool(s.markers.append(dst), s.Keys.Mode != keyindex.Bucket)
	if s.Keys.Mode == keyindex.Bucket {
		return dst
	}
	return s.Keys.AppendLog(binary.BigEndian.AppendUint64(dst, uint64(s.first)))
}

func (d *decoder) compaction(s *State) {
	d.markers(s)
	if d.u8() == 0 {
		return
	}
	s.first = d.offset()
	if s.Keys.ParseLog(d.bytes(keyindex.LogSummarySize)) != nil || s.first > s.Start || s.Keys.Cleaned > s.Start {
		d.fail("the state of log compaction is impossible")
	}
}
