package state

import (
	"hash/fnv"

	"github.com/trunkline/trunkline/internal/engine/keyindex"
	"github.com/trunkline/trunkline/protocol"
	"github.com/trunkline/trunkline/protocol/batch"
	"github.com/trunkline/trunkline/protocol/wire"
)

// The bounds of one transaction in one compacted partition, whose commit is a single operation. The open transactions
// of a partition may together use intentsPerPartition times as much.
const (
	MaxIntentRecords    = 250_000 // writes and checks
	MaxIntentBytes      = 64 << 20
	intentsPerPartition = 4
)

// intents describes the batches that a transaction has stored in the key index of a compacted partition. They enter the
// log when it commits, so readers, watches and compaction never meet a record that is not committed.
type intents struct {
	batches uint32
	size    intentSize
	keys    map[uint64]lockMode // by hashKey
}

// intentSize is what counts against the bounds on intents.
type intentSize struct{ writes, checks, bytes uint64 }

func (a intentSize) plus(b intentSize) intentSize {
	return intentSize{a.writes + b.writes, a.checks + b.checks, a.bytes + b.bytes}
}

func (a intentSize) within(times uint64) bool {
	return a.writes+a.checks <= times*MaxIntentRecords && a.bytes <= times*MaxIntentBytes
}

// lockMode says how a transaction uses a key. A read lock keeps the key's revision, so it conflicts with any other
// write. Write locks alone do not conflict with each other: the later commit wins, as Kafka's clients expect. Partitions
// apply commits in different orders, so a write that must be serialisable takes both locks.
type lockMode uint8

const (
	readLock lockMode = 1 << iota
	writeLock
)

// lockCount is the number of transactions that hold a key in each mode.
type lockCount struct{ readers, writers int32 }

func (c lockCount) plus(m lockMode, n int32) lockCount {
	return lockCount{c.readers + n*int32(m&readLock), c.writers + n*int32(m&writeLock>>1)}
}

// lockTable sums up the intents of all open transactions. Keys with the same hash share a lock, which can only cause
// an unnecessary conflict.
type lockTable struct {
	keys map[uint64]lockCount // nil while there are none
	size intentSize
}

func hashKey(key []byte) uint64 {
	h := fnv.New64a()
	_, _ = h.Write(key) // a hash never fails
	return h.Sum64()
}

// conflicts reports whether others keep the holder of own from locking a key.
func (l *lockTable) conflicts(own *intents, key uint64, m lockMode) bool {
	others := l.keys[key].plus(own.keys[key], -1)
	return m&writeLock != 0 && others.readers > 0 || m&readLock != 0 && others.writers > 0
}

// blocks reports whether a transaction depends on a key that is written outside any transaction.
func (l *lockTable) blocks(writes []keyindex.Write) bool {
	for i := 0; len(l.keys) > 0 && i < len(writes); i++ {
		if l.keys[hashKey(writes[i].Key)].readers > 0 {
			return true
		}
	}
	return false
}

func (l *lockTable) acquire(own *intents, keys map[uint64]lockMode, size intentSize) {
	if l.keys == nil {
		l.keys = map[uint64]lockCount{}
	}
	if own.keys == nil {
		own.keys = make(map[uint64]lockMode, len(keys))
	}
	for key, m := range keys {
		l.keys[key] = l.keys[key].plus(m&^own.keys[key], 1)
		own.keys[key] |= m
	}
	own.size, l.size = own.size.plus(size), l.size.plus(size)
}

func (l *lockTable) release(own *intents) {
	for key, m := range own.keys {
		if l.keys[key] = l.keys[key].plus(m, -1); l.keys[key] == (lockCount{}) {
			delete(l.keys, key)
		}
	}
	l.size = l.size.plus(intentSize{-own.size.writes, -own.size.checks, -own.size.bytes})
	if len(l.keys) == 0 {
		l.keys = nil // a map never shrinks
	}
}

// intentRequest is what one operation adds to the intents of a transaction.
type intentRequest struct {
	batches   [][]byte
	checks    []wire.KeyCheck
	exclusive bool // no other producer may write the keys of the batches until the transaction ends

	writes []keyindex.Write
	keys   map[uint64]lockMode
	size   intentSize
}

// decode fills in the remaining fields. It stops before it has decompressed much more than a transaction may write.
func (q *intentRequest) decode() Result {
	q.keys, q.size.checks = map[uint64]lockMode{}, uint64(len(q.checks))
	for _, c := range q.checks {
		q.keys[hashKey(c.Key)] |= readLock
	}
	for _, b := range q.batches {
		h, _ := batch.ParseHeader(b) // it has been checked
		if q.size = q.size.plus(intentSize{writes: uint64(h.Count), bytes: max(h.Unpacked(b), uint64(len(b)))}); !q.size.within(1) {
			return refusal(protocol.CodeLimitExceeded, tooManyIntents)
		}
		writes, err := keyindex.Decode(b, nil)
		if err != nil {
			return refusal(protocol.CodeInvalidRequest, keysInvalid)
		}
		q.writes = append(q.writes, writes...)
	}
	for i := range q.writes {
		w, mode := &q.writes[i], writeLock
		if w.Lease != 0 || w.ReleaseLease != 0 { // the lease could end before the commit
			return refusal(protocol.CodeInvalidRequest, keysInvalid)
		}
		if w.Conditional || q.exclusive {
			mode |= readLock
		}
		q.keys[hashKey(w.Key)] |= mode
	}
	return Result{}
}

// checkIntents returns why a transaction cannot add the intents, or the zero result.
func (s *State) checkIntents(store keyindex.Store, t *openTransaction, q *intentRequest, leaderMs int64) (r Result, err error) {
	locks := &s.transactions.locks
	if r = q.decode(); r.Code != 0 {
		return r, nil
	}
	if !t.intents.size.plus(q.size).within(1) || !locks.size.plus(q.size).within(intentsPerPartition) {
		return refusal(protocol.CodeLimitExceeded, tooManyIntents), nil
	}
	if !s.indexIsCurrent() && (len(q.checks) > 0 || keyindex.DependOnIndex(q.writes)) {
		return refusal(protocol.CodeTransactionConflict, indexBehind), nil
	}
	for key, m := range q.keys {
		if locks.conflicts(&t.intents, key, m) {
			return refusal(protocol.CodeTransactionConflict, keyLocked), nil
		}
	}
	// A commit cannot be refused, so the size limit is checked here, as if all open transactions had added their keys.
	future := s.Keys
	future.Keys, future.Bytes = future.Keys+locks.size.writes, future.Bytes+locks.size.bytes
	x := keyindex.Begin(store, &future)
	changed := x.Rejects(q.writes) != 0
	for _, c := range q.checks {
		changed = changed || x.Revision(c.Key) != c.Revision
	}
	switch {
	case changed && !bug("bug.ignore-conditions"):
		r = refusal(protocol.CodeConditionFailed, keyChanged)
	case !x.Fits(&batch.Header{Epoch: s.Epoch, AppendTime: max(leaderMs, s.LastAppend)}, q.writes):
		r = refusal(protocol.CodeLimitExceeded, keysFull)
	}
	return r, x.Err()
}

// storeIntents adds intents that have passed checkIntents.
func (s *State) storeIntents(store keyindex.Store, t *openTransaction, q *intentRequest) error {
	x := keyindex.Begin(store, &s.Keys)
	for _, b := range q.batches {
		x.PutIntent(t.Producer, t.intents.batches, b)
		t.intents.batches++
	}
	s.transactions.locks.acquire(&t.intents, q.keys, q.size)
	return x.Finish()
}

func (s *State) prepareIntents(store keyindex.Store, t *openTransaction, number uint64, part *wire.TransactionPart, leaderMs int64) (Result, error) {
	q := intentRequest{batches: part.Batches, checks: part.Checks, exclusive: number == OnlyPart}
	if r, err := s.checkIntents(store, t, &q, leaderMs); r.Code != 0 || err != nil {
		return r, err
	}
	return Result{}, s.storeIntents(store, t, &q)
}

// appendIntent is [State.AppendKeys] for a batch that concerns a transaction. The batch gets its offsets at the commit.
// The result has the lowest offset that it can get, which is exact unless others write to the partition meanwhile.
func (s *State) appendIntent(store keyindex.Store, b []byte, h *batch.Header, leaderMs int64) (r Result, err error) {
	t, r := s.transactionOf(h)
	if t == nil {
		return r, nil
	}
	q := intentRequest{batches: [][]byte{b}}
	if !s.isDuplicate(h) {
		if r, err = s.checkIntents(store, t, &q, leaderMs); r.Code == protocol.CodeTransactionConflict {
			r.Code = protocol.CodeOverloaded // the client sends the batch again, and read locks are brief
		}
		if r.Code != 0 || err != nil {
			return r, err
		}
	}
	p, r := s.admitTo(t, h)
	switch {
	case p == nil && r.Code == 0:
		return s.intentResult(t, h, Result{A: uint64(s.Next), B: 1}), nil
	case p == nil:
		return r, nil
	}
	p.record(rejectedBit, uint64(h.Count)) // like a rejected batch, it has no offsets
	t.sequences += uint64(h.Count)
	err = s.storeIntents(store, t, &q)
	return s.intentResult(t, h, Result{A: uint64(s.Next) + t.intents.size.writes}), err
}

// intentResult answers a stored batch with the offset that it gets if its transaction commits next. A higher one would
// make Kafka Streams skip a part of its changelog. Commands before VersionSafeguards put legacy into the hash chain.
func (s *State) intentResult(t *openTransaction, h *batch.Header, legacy Result) Result {
	behind := (s.producers.byID[h.Producer].next - h.BaseSequence) % batch.KafkaSequences
	r := Result{A: uint64(s.Next) + t.sequences - uint64(behind), B: legacy.B}
	if s.cursors.version < VersionSafeguards {
		r.chainDelta = legacy.A - r.A
	}
	return r
}

// endIntents deletes the intents of a transaction. If it commits, they become stamped batches for the log.
func (s *State) endIntents(store keyindex.Store, t *openTransaction, commit bool, leaderMs int64) (batches []byte, err error) {
	s.transactions.locks.release(&t.intents)
	x := keyindex.Begin(store, &s.Keys)
	for n := range t.intents.batches {
		b := x.RemoveIntent(t.Producer, n)
		if b == nil || !commit {
			continue
		}
		if _, damaged := batch.Check(b, protocol.MaxBatchBytesLimit); damaged != nil {
			return nil, keyindex.ErrDamaged
		}
		writes, err := keyindex.Decode(b, nil)
		if err != nil {
			return nil, keyindex.ErrDamaged
		}
		if b, writes = s.dropSuperseded(x, b, writes); b == nil {
			continue
		}
		h, _ := batch.ParseHeader(b) // it has been checked or built
		batches = s.appendStamped(batches, b, &h, leaderMs)
		if s.noteCommitted(s.Next); s.Keys.IsBucket() { // otherwise followLog indexes it
			x.Append(&h, writes)
		}
	}
	return batches, x.Finish()
}
