package state

import (
	"cmp"
	"encoding/binary"
	"maps"
	"math"
	"slices"

	"github.com/trunkline/trunkline/internal/engine/keyindex"
	"github.com/trunkline/trunkline/internal/injected"
	"github.com/trunkline/trunkline/protocol"
	"github.com/trunkline/trunkline/protocol/wire"
)

// These bounds of one partition decide what is refused, so they are part of the format.
const (
	// MaxOpenTransactions bounds the transactions that are open at once.
	MaxOpenTransactions = 2000
	// MaxAbortedRanges bounds the ranges of offsets that are aborted or may yet be. Each takes 16 bytes of memory and
	// of the checkpoint, until retention removes its records.
	MaxAbortedRanges = 1 << 20
	// maxEndedTransactions bounds the ended transactions that are remembered. Beyond it a delayed begin opens a
	// transaction again, which the partition's leader aborts as an orphan.
	maxEndedTransactions = 10_000
)

// Transaction identifies a transaction to its partitions. Its coordinator assigns all fields.
type Transaction struct {
	Producer protocol.ProducerID
	Epoch    protocol.ProducerEpoch // of its Kafka batches
	Number   uint64                 // grows with each transaction of the producer
	Deadline int64                  // steady Unix ms after which it cannot begin, and so need not be remembered
}

const transactionSize = 28

func (t Transaction) append(dst []byte) []byte {
	be := binary.BigEndian
	dst = be.AppendUint32(be.AppendUint64(dst, uint64(t.Producer)), uint32(t.Epoch))
	return be.AppendUint64(be.AppendUint64(dst, t.Number), uint64(t.Deadline))
}

func (d *decoder) transaction() Transaction {
	return Transaction{protocol.ProducerID(d.u64()), protocol.ProducerEpoch(d.u32()), d.u64(), int64(d.u64())}
}

// openTransaction is what a partition keeps of a transaction until it ends.
type openTransaction struct {
	Transaction
	part      uint64 // the last one that was prepared
	sequences uint64 // how many of its producer's sequence numbers it has used
	offsets   spans  // of its batches in the log; a bucket has intents instead
	intents   intents
}

// transactionTable holds the transactions of a partition.
type transactionTable struct {
	used    bool // the partition has seen a transaction
	open    map[protocol.ProducerID]*openTransaction
	ended   map[protocol.ProducerID]Transaction // the latest of each producer, until its deadline
	aborted spans

	keepsAborted bool // see State.KeepAborted

	// The remaining fields follow from open.
	firstOpen  protocol.Offset // math.MaxUint64 if no open transaction has a batch in the log
	openRanges int
	locks      lockTable
}

func newTransactionTable() transactionTable {
	return transactionTable{firstOpen: math.MaxUint64}
}

// useTransactions prepares the state for its first transaction, from which on the checkpoint has a newer version.
func (s *State) useTransactions() {
	if t := &s.transactions; !t.used {
		t.used, t.open, t.ended = true, map[protocol.ProducerID]*openTransaction{}, map[protocol.ProducerID]Transaction{}
		s.producers.startTrackingUse()
		s.cursors.startTrackingUse()
	}
}

// UsesTransactions reports whether the partition has ever seen a transaction.
func (s *State) UsesTransactions() bool { return s.transactions.used }

// OpenTransaction describes a transaction that has not ended in a partition.
type OpenTransaction struct {
	Transaction
	First      protocol.Offset // of its records; valid only if HasRecords is set
	HasRecords bool            // it has records in the log, which hold up readers
	HasIntents bool            // it has records that get their offsets at the commit
	Native     bool            // see LockHolder
}

// OpenTransaction returns the open transaction of a producer.
func (s *State) OpenTransaction(id protocol.ProducerID) (OpenTransaction, bool) {
	switch t := s.transactions.open[id]; {
	case t == nil:
		return OpenTransaction{}, false
	case len(t.offsets) == 0:
		return OpenTransaction{Transaction: t.Transaction, HasIntents: t.intents.batches > 0, Native: t.part == OnlyPart}, true
	default:
		return OpenTransaction{t.Transaction, t.offsets[0].from, true, t.intents.batches > 0, t.part == OnlyPart}, true
	}
}

// OpenTransactions returns all open transactions, by producer.
func (s *State) OpenTransactions() (all []OpenTransaction) {
	for _, id := range slices.Sorted(maps.Keys(s.transactions.open)) {
		t, _ := s.OpenTransaction(id)
		all = append(all, t)
	}
	return all
}

// TransactionBegin opens a transaction, so that its producer may append transactional Kafka batches. It succeeds if the
// transaction is open already, and fails with CodeTransactionAborted if it has ended.
func TransactionBegin(t Transaction) Op { return Op{codeTransactionBegin, t.append(nil)} }

// OnlyPart is the number of a part that is all of its transaction in the partition. Such a transaction is about to end,
// so it can afford to lock every key that it writes.
const OnlyPart = 1

// TransactionPrepare opens a transaction if necessary, and adds all of a part to it or nothing. After it has succeeded,
// the partition can commit the part whatever happens meanwhile. An operation with the same number as the transaction's
// last one is a repeat. The number must not be 0.
func TransactionPrepare(t Transaction, number uint64, part *wire.TransactionPart) Op {
	return Op{codeTransactionPrepare, part.Append(binary.BigEndian.AppendUint64(t.append(nil), number))}
}

// TransactionEnd commits or aborts a transaction, and keeps it from beginning afterwards. It never fails, and never
// affects a transaction with another number.
func TransactionEnd(t Transaction, commit bool) Op {
	if commit {
		return Op{codeTransactionCommit, t.append(nil)}
	}
	return Op{codeTransactionAbort, t.append(nil)}
}

// IsTransaction reports whether the operation is for [State.ApplyTransaction].
func (o Op) IsTransaction() bool {
	return o.code >= codeTransactionBegin && o.code <= codeTransactionAbort
}

// Prepares reports whether the operation is a TransactionPrepare, which needs space on the disk like an append.
func (o Op) Prepares() bool { return o.code == codeTransactionPrepare }

// Commits reports whether the operation commits a transaction, which may append its intents.
func (o Op) Commits() bool { return o.code == codeTransactionCommit }

// Encode returns the operation in the form that [DecodeTransaction] reads.
func (o Op) Encode() []byte { return append([]byte{o.code}, o.payload...) }

// DecodeTransaction returns an encoded operation, which aliases b. It reports false unless IsTransaction is true.
func DecodeTransaction(b []byte) (Op, bool) {
	if len(b) < 1+transactionSize {
		return Op{}, false
	}
	o := Op{b[0], b[1:]}
	return o, o.IsTransaction()
}

// ApplyTransaction applies an operation for which IsTransaction is true. It returns stamped batches, one after the
// other, which the caller must append to the log. It uses the store only if the partition is compacted. An error comes
// from the store, and is final for the replica.
func (s *State) ApplyTransaction(store keyindex.Store, o Op, leaderMs int64) (r Result, batches []byte, err error) {
	d := decoder{b: o.payload}
	t := d.transaction()
	if d.err != nil {
		return Result{Code: protocol.CodeInvalidRequest}, nil, nil //nolint:nilerr // the replica can continue
	}
	s.useTransactions()
	k := s.beginKeyOperation(store, leaderMs)
	defer func() { err = cmp.Or(k.err, err) }()
	switch o.code {
	case codeTransactionBegin:
		open, r := s.findOrCreate(t, leaderMs)
		if open != nil {
			s.transactions.open[t.Producer] = open
		}
		return r, nil, nil
	case codeTransactionPrepare:
		var part wire.TransactionPart
		if number := d.u64(); number != 0 && part.Decode(d.b[d.at:]) == nil {
			return s.prepare(k, t, number, &part)
		}
		return Result{Code: protocol.CodeInvalidRequest}, nil, nil
	}
	marked := s.needsMarker(o, t)
	if marked {
		s.trackMarkers()
	}
	if batches, err = s.endTransaction(k, t, o.Commits()); err != nil {
		return Result{}, nil, err
	}
	if marked {
		batches = s.appendMarker(batches, t, o.Commits(), leaderMs)
	}
	return Result{}, batches, s.followLog(store, batches)
}

// HasDeadline reports whether the operation compares the time of its command with the deadlines of transactions.
func (o Op) HasDeadline() bool {
	return o.code >= codeTransactionBegin && o.code <= codeTransactionAbort
}

// findOrCreate returns an open transaction, or a new one that the caller must add to the table, or else the refusal.
func (s *State) findOrCreate(t Transaction, leaderMs int64) (*openTransaction, Result) {
	table := &s.transactions
	open := table.open[t.Producer]
	last, ended := table.ended[t.Producer]
	switch {
	case open != nil && open.Number == t.Number:
		return open, Result{}
	case ended && last.Number >= t.Number, open != nil && open.Number > t.Number, leaderMs+s.steadyOffset > t.Deadline:
		return nil, refusal(protocol.CodeTransactionAborted, transactionEnded)
	case open != nil:
		return nil, refusal(protocol.CodeInUse, earlierTransaction)
	case s.Importing():
		return nil, s.refusedWhileImporting()
	case len(table.open) >= MaxOpenTransactions:
		return nil, refusal(protocol.CodeLimitExceeded, tooManyTransactions)
	}
	return &openTransaction{Transaction: t}, Result{}
}

func (s *State) endTransaction(k *keyOperation, t Transaction, commit bool) (batches []byte, err error) {
	table := &s.transactions
	table.remember(t, k.leaderMs+k.steadyOffset)
	open := table.open[t.Producer]
	if open == nil || open.Number != t.Number {
		return nil, nil
	}
	delete(table.open, t.Producer)
	s.endAcks(t.Producer, commit)
	if n := len(open.offsets); commit && n > 0 {
		s.noteCommitted(open.offsets[n-1].to)
	}
	if !commit && (t.Number%8 != 0 || len(open.offsets) == 0 || !injected.Bug("bug.forgotten-abort")) {
		table.aborted.merge(open.offsets)
	}
	table.summarise()
	if s.Keys.Compacted {
		return s.endIntents(k, open, commit)
	}
	return nil, nil
}

// KeepAborted makes a copy of a state remember the aborted ranges that leave the log. It cannot be checkpointed then.
func (s *State) KeepAborted() { s.transactions.keepsAborted = true }

// AbortOpen treats the records and acknowledgements of all open transactions as aborted. It is for a copy of a state
// that is only read from then on.
func (s *State) AbortOpen() {
	table := &s.transactions
	for _, id := range slices.Sorted(maps.Keys(table.open)) {
		table.aborted.merge(table.open[id].offsets)
		delete(table.open, id)
		s.endAcks(id, false)
	}
	table.summarise()
}

// remember records that a transaction has ended.
func (table *transactionTable) remember(t Transaction, leaderMs int64) {
	last, known := table.ended[t.Producer]
	if !known {
		maps.DeleteFunc(table.ended, func(_ protocol.ProducerID, e Transaction) bool { return leaderMs > e.Deadline })
	}
	supersedes := known && last.Number < t.Number
	fits := !known && len(table.ended) < maxEndedTransactions
	if supersedes || fits {
		t.Deadline = max(t.Deadline, last.Deadline) // the entry stands for the earlier transactions too
		table.ended[t.Producer] = t
	}
}

// summarise derives firstOpen and openRanges.
func (table *transactionTable) summarise() {
	table.firstOpen, table.openRanges = math.MaxUint64, 0
	for _, t := range table.open {
		table.openRanges += len(t.offsets)
		if len(t.offsets) > 0 {
			table.firstOpen = min(table.firstOpen, t.offsets[0].from)
		}
	}
}

// forgetOpenBelow removes deleted records from the open transactions.
func (table *transactionTable) forgetOpenBelow(o protocol.Offset) {
	if o > table.firstOpen {
		for _, t := range table.open {
			t.offsets.removeBelow(o)
		}
		table.summarise()
	}
}

// full reports whether a transaction may not add another range of offsets.
func (table *transactionTable) full() bool {
	return len(table.aborted)+table.openRanges >= MaxAbortedRanges
}

// add records that a transaction has appended the offsets from from up to, but excluding, to.
func (table *transactionTable) add(t *openTransaction, from, to protocol.Offset) {
	before := len(t.offsets)
	t.offsets.add(from, to)
	table.openRanges, table.firstOpen = table.openRanges+len(t.offsets)-before, min(table.firstOpen, from)
}
