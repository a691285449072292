package state

import (
	"encoding/binary"

	"github.com/trunkline/trunkline/internal/engine/history"
	"github.com/trunkline/trunkline/internal/engine/keyindex"
	"github.com/trunkline/trunkline/internal/engine/offsetset"
	"github.com/trunkline/trunkline/protocol"
	"github.com/trunkline/trunkline/protocol/batch"
)

// State is the replicated state of a partition, apart from its records. It is not safe for concurrent use, and a copy
// shares the tables of the original.
//
// Invariants:
//   - The state is a function of the applied commands and of the bounds given to [New]. Time enters only through
//     commands, and no decision depends on the order of a map. Replicas check this by comparing Hash.
//   - Start <= Next, and neither moves back.
//   - Epoch only grows, and operations apply only under the epoch that their command names. A deposed leader's
//     proposals may still commit, but they change nothing.
//   - A command replays with the result that it had when it was written. A new rule therefore needs a new [Version].
//
// Deduplication, fencing and limits are decided here rather than by the leader, because a new leader cannot know which
// proposals of its predecessor will still commit.
type State struct {
	Applied uint64 // Raft index of the last applied entry

	Epoch         protocol.Epoch
	Leader        protocol.BrokerID // who began Epoch
	term, attempt uint64            // of the last epoch-begin that was accepted

	Start      protocol.Offset // first offset that is kept
	Next       protocol.Offset // offset of the next record
	LastAppend int64           // append time of the newest batch, Unix ms

	Hash [32]byte // chain over everything applied

	// Keys summarises the key index. It is zero unless the partition is compacted, and Start is then the offset below
	// which only the index has records.
	Keys  keyindex.Summary
	first protocol.Offset // see First

	// History has the events of jobs, and the idempotency keys that have left memory. The state machine gives it
	// a store, and checks its error after each command.
	History *history.Log

	markers      markers
	recoveries   recoveries
	reservation  Reservation
	imported     logImport
	producers    producerTable
	cursors      cursorTable
	transactions transactionTable
	removed      offsetset.Set // whole batches from Start on that queue retention has removed; final in every queue
	handled      offsetset.Set // from Start on; see handled.go
	safeguards   bool          // see isLegacy
	timed        bool          // the current command has confirmed its time
	steadyOffset int64         // of the current command
}

// New returns the state of an empty partition. All replicas must use the same bounds, because the bounds decide what is
// evicted or refused.
func New(maxProducers, maxSubscriptions int) State {
	log := new(history.Log)
	return State{History: log, producers: newProducerTable(maxProducers, log), cursors: newCursorTable(maxSubscriptions), transactions: newTransactionTable()}
}

// The results of a whole command, each with its data.
const (
	// ValueFenced means that nothing was applied, because another epoch is current or the partition is sealed.
	// ParseFenced reads the data.
	ValueFenced uint64 = 0
	// ValueOK means that the command was applied. ParseEpoch reads the data of an epoch-begin, and ParseResult that
	// of each operation.
	ValueOK uint64 = 1
	// ValueMalformed means that nothing was applied, because the bytes are not a command. There is no data.
	ValueMalformed uint64 = 2
)

// BeginEpoch applies the command that EpochBegin made. It accepts a claim only if it is newer than the last one: a
// claim that comes late, or twice, must not depose the broker that claimed after it.
func (s *State) BeginEpoch(c *Command) (value uint64, data []byte) {
	be := binary.BigEndian
	term, broker, attempt := uint64(c.Epoch), protocol.BrokerID(be.Uint64(c.body)), be.Uint64(c.body[8:])
	if term < s.term || term == s.term && attempt <= s.attempt {
		return s.Fenced()
	}
	if term > s.term {
		for _, q := range s.cursors.queues {
			q.DropPregrants(s.Next)
		}
	}
	s.term, s.attempt = term, attempt
	s.Epoch++
	s.Leader = broker
	s.recoveries.noteLeader(c.TimeMs)
	return ValueOK, be.AppendUint64(nil, uint64(s.Epoch))
}

// ParseEpoch returns the epoch that an epoch-begin answered with ValueOK has begun, 0 if data is something else.
func ParseEpoch(data []byte) protocol.Epoch {
	if len(data) != 8 {
		return 0
	}
	return protocol.Epoch(binary.BigEndian.Uint64(data))
}

const fencedSize = 16

// Fenced is the answer to a command of another epoch than the current one.
func (s *State) Fenced() (value uint64, data []byte) {
	data = binary.BigEndian.AppendUint64(make([]byte, 0, fencedSize), uint64(s.Epoch))
	return ValueFenced, binary.BigEndian.AppendUint64(data, uint64(s.Leader))
}

// ParseFenced returns the current epoch and its broker from the data of ValueFenced, zeros if data is something else.
func ParseFenced(data []byte) (protocol.Epoch, protocol.BrokerID) {
	if len(data) != fencedSize {
		return 0, 0
	}
	return protocol.Epoch(binary.BigEndian.Uint64(data)), protocol.BrokerID(binary.BigEndian.Uint64(data[8:]))
}

// BeginOps adopts the time and the version of the command whose operations are applied next.
func (s *State) BeginOps(c *Command) {
	s.timed, s.steadyOffset = c.ConfirmsTime(), c.steadyOffset
	s.producers.now = c.TimeMs + c.steadyOffset
	// A subscription is dated by the later clock, so that a step backwards does not make it look idle.
	s.cursors.now, s.cursors.version = max(c.TimeMs, s.producers.now), c.version
	s.producers.storesKeys = c.version >= VersionRelease05
	s.adoptRulesOf(c.version)
	if !s.replaysLegacyCommand() {
		s.producers.expireKeys()
	}
}

// Append reports whether a batch enters the log. If it does, Append stores its offset, epoch and time in h, and
// advances the state past its records.
func (s *State) Append(h *batch.Header, leaderMs int64) (Result, bool) {
	if s.concernsTransaction(h) {
		return s.appendTransactional(h, leaderMs)
	}
	p, r, ok := s.admit(h)
	if !ok {
		return r, false
	}
	return s.placeCommitted(p, h, leaderMs), true
}

// placeCommitted is place for a producer's batch outside any transaction.
func (s *State) placeCommitted(p *producer, h *batch.Header, leaderMs int64) Result {
	p.record(s.Next, uint64(h.Count))
	s.noteCommitted(s.Next + protocol.Offset(h.Count))
	return s.place(h, leaderMs)
}

// place gives a batch the next offsets of the log.
func (s *State) place(h *batch.Header, leaderMs int64) Result {
	h.BaseOffset, h.Epoch, h.AppendTime = s.Next, s.Epoch, max(leaderMs, s.LastAppend, s.Keys.Clock)
	s.Next, s.LastAppend = h.Next(), h.AppendTime
	return Result{A: uint64(h.BaseOffset)}
}

// SetStart makes offset the first one that is kept, unless an open transaction has an earlier record. A bucket keeps
// the latest records below it in its key index. A partition under log compaction refuses the operation, because it may
// have been a bucket when that was proposed. Result: the start | 0.
func SetStart(offset protocol.Offset) Op {
	return Op{codeSetStart, binary.BigEndian.AppendUint64(nil, uint64(offset))}
}

// DeleteBelow is [SetStart] for a caller that means deletion, so only a bucket refuses it. As in Kafka, it deletes the
// records of open transactions too.
func DeleteBelow(offset protocol.Offset) Op { return Op{codeDeleteBelow, SetStart(offset).payload} }

// moveStart applies a SetStart or a DeleteBelow.
func (s *State) moveStart(o Op) Result {
	if s.Importing() && !s.Keys.IsBucket() { // a bucket keeps its records in its index
		return s.refusedWhileImporting()
	}
	wrongMode := o.code == codeSetStart && s.Keys.Mode != keyindex.Bucket
	deletesFromBucket := o.code == codeDeleteBelow && s.Keys.IsBucket()
	if wrongMode || deletesFromBucket {
		return refusal(protocol.CodeUnavailable, compactionChanging)
	}
	if o.code == codeDeleteBelow && len(o.payload) == 8 {
		if below := protocol.Offset(binary.BigEndian.Uint64(o.payload)); below <= s.Next {
			s.transactions.forgetOpenBelow(below)
		}
	}
	return s.setStart(o.payload)
}

// setStart moves the start forward. Cursors stay where they are, so that a consumer can be told that it has missed
// records.
func (s *State) setStart(payload []byte) Result {
	if len(payload) != 8 {
		return Result{Code: protocol.CodeInvalidRequest}
	}
	o := protocol.Offset(binary.BigEndian.Uint64(payload))
	if o > s.Next {
		return Result{Code: protocol.CodeOffsetOutOfRange, A: uint64(s.Start)}
	}
	o = min(o, s.transactions.firstOpen)
	s.dropBelow(o)
	if s.Keys.Mode != keyindex.Bucket {
		s.first = max(s.first, o)
		return Result{A: uint64(s.first)}
	}
	return Result{A: uint64(s.Start)}
}

// dropBelow moves the start of the log forward to a stable offset.
func (s *State) dropBelow(o protocol.Offset) {
	s.Start = max(s.Start, o)
	if !s.transactions.keepsAborted {
		s.transactions.aborted.removeBelow(s.Start)
	}
	s.removed.RemoveBelow(s.Start)
	s.handled.RemoveBelow(s.Start)
	for _, q := range s.cursors.queues {
		q.cancelled.RemoveBelow(s.Start - min(s.Start, CancelMemory))
	}
}
