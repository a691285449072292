package state

import (
	"cmp"
	"encoding/binary"

	"github.com/trunkline/trunkline/internal/engine/history"
	"github.com/trunkline/trunkline/internal/injected"
	"github.com/trunkline/trunkline/protocol"
	"github.com/trunkline/trunkline/protocol/batch"
)

// An idempotency key is a producer of its own (protocol.IdempotentProducer), so a repeated request is recognised like
// any repeated batch. The keys have their own list and bound in the producer table: they never displace a producer, and
// are never forgotten within protocol.IdempotencyWindow. The table has only the most recent ones, and the others are on
// disk, in the partition's history.

const (
	// keysInMemory is how many idempotency keys the table has, and keysPerGroup how many leave it together.
	keysInMemory = 1024
	keysPerGroup = 256
	// keysPerProducer is how many a partition holds for each producer that it may have, before VersionRelease05.
	keysPerProducer = 10
)

func isIdempotencyKey(id protocol.ProducerID, epoch protocol.ProducerEpoch) bool {
	return epoch == protocol.IdempotencyEpoch && id.Internal()
}

// beginsRequest reports whether a batch is the first of a request whose sequences carry the digest of its records. The
// key then stores that digest as its sequence, and a request with other records is out of sequence.
func (s *State) beginsRequest(h *batch.Header) bool {
	isFirst := h.BaseSequence == protocol.FirstIdempotentSequence(uint64(h.BaseSequence))
	return s.cursors.version >= VersionRelease05 && isIdempotencyKey(h.Producer, h.ProducerEpoch) && isFirst
}

// KeyClaim gives an idempotency key its first sequence without a batch, unless it has one. That orders a request and its
// repeat which divide their records differently. Result: the next sequence of the key | 0.
func KeyClaim(id protocol.ProducerID, first protocol.Sequence) Op {
	return Op{codeKeyClaim, binary.BigEndian.AppendUint64(binary.BigEndian.AppendUint64(nil, uint64(id)), uint64(first))}
}

// keyClaim does not depend on the command's version, which a leader may raise a moment after the cluster's level.
func (s *State) keyClaim(payload []byte) Result {
	d := decoder{b: payload}
	id, first := protocol.ProducerID(d.u64()), protocol.Sequence(d.u64())
	if d.err != nil || !id.Internal() || first != protocol.FirstIdempotentSequence(uint64(first)) {
		return Result{Code: protocol.CodeInvalidRequest}
	}
	p := s.producers.find(id, protocol.IdempotencyEpoch)
	if p == nil {
		p = s.producers.admitKey(id)
	}
	if p == nil {
		return Result{Code: protocol.CodeLimitExceeded}
	}
	p.next = cmp.Or(p.next, first)
	s.producers.touch(p)
	return Result{A: uint64(p.next)}
}

// admitKey returns nil if the window is full, which only happens before VersionRelease05.
func (t *producerTable) admitKey(id protocol.ProducerID) *producer {
	if !t.storesKeys && t.keyCount >= keysPerProducer*t.limit {
		return nil
	}
	return t.insertKey(&producer{id: id, epoch: protocol.IdempotencyEpoch})
}

// insertKey adds a key that is used now, and moves the oldest ones to disk if memory is full.
func (t *producerTable) insertKey(p *producer) *producer {
	for t.storesKeys && t.keyCount >= keysInMemory {
		t.storeKeys(keysPerGroup)
		t.history.ExpireKeys(t.now, 2) // This keeps up with any rate.
	}
	p.used = t.now
	return t.insert(p)
}

// storeKeys moves the least recently used keys to disk, each as: i64 last use | u64 next | appendRuns.
func (t *producerTable) storeKeys(count int) {
	if count == 0 {
		return
	}
	keys := make([]history.Key, count)
	for n := range keys {
		p := t.keys.oldest
		value := binary.BigEndian.AppendUint64(binary.BigEndian.AppendUint64(nil, uint64(p.used)), uint64(p.next))
		keys[n] = history.Key{ID: p.id, Value: appendRuns(value, p.runs)}
		t.remove(p)
	}
	t.history.PutKeys(keys, t.now)
}

// find returns a producer, or nil. It brings an idempotency key back from disk, which counts as a use.
func (t *producerTable) find(id protocol.ProducerID, epoch protocol.ProducerEpoch) *producer {
	if p := t.byID[id]; p != nil || !isIdempotencyKey(id, epoch) {
		return p
	}
	d := decoder{b: t.history.Key(id)}
	if len(d.b) == 0 {
		return nil
	}
	used := int64(d.u64())
	p := &producer{id: id, epoch: epoch, next: protocol.Sequence(d.u64())}
	p.runs = d.runs(p.next, rejectedBit)
	if t.now-used > protocol.IdempotencyWindow.Milliseconds() {
		return nil
	}
	return t.insertKey(p)
}

// expireKeys forgets the keys whose window has ended.
func (t *producerTable) expireKeys() {
	window := protocol.IdempotencyWindow.Milliseconds()
	for p := t.keys.oldest; p != nil; p = t.keys.oldest {
		switch {
		case p.used > t.now+window: // a leader's clock was far ahead, which must not block the list
			t.touch(p)
		case t.now-p.used > window, t.now-p.used > window/60 && injected.Bug("bug.short-idempotency-window"):
			t.remove(p)
		default:
			return
		}
	}
}
