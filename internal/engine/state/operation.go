package state

import (
	"cmp"
	"encoding/binary"

	"github.com/trunkline/trunkline/protocol"
	"github.com/trunkline/trunkline/protocol/batch"
)

// The codes of operations. Never renumber; a new one needs a new Version.
const (
	codeAppend         = 1
	codeProducerOpen   = 2
	codeCursorOpen     = 3
	codeCursorActivate = 4
	codeCursorAck      = 5
	codeCursorDelete   = 6
	codeSetStart       = 7
	codeCursorForget   = 8
	codeQueueOpen      = 9
	codeQueueStep      = 10
	codeQueueClose     = 11
	codeKeysConfigure  = 12
	codeKeysExpire     = 13
	codeLeaseGrant     = 14
	codeLeaseRevoke    = 15

	codeTransactionBegin   = 16
	codeTransactionPrepare = 17
	codeTransactionCommit  = 18
	codeTransactionAbort   = 19

	codeRemoveFinished = 24
	codeRefuseAppend   = 25

	codeMarkHandled       = 26
	codeForgetHandled     = 27
	codeCursorAckFiltered = 28
	codeQueueReplay       = 29

	codeQueueImport    = 30
	codeKeysBackfill   = 31
	codeDeleteBelow    = 33
	codeProducerResume = 32
	codeImportLog      = 34
	codeRestoreLog     = 40
	codeKeyClaim       = 41
	codeTrimHistory    = 42
	codeReserve        = 44
)

// OpHeaderSize is what one operation takes in a command beside its payload.
const OpHeaderSize = 5

// Op is one operation on a partition. The same value travels from the caller through the leader to every replica. The
// function that builds an Op documents its Result.
type Op struct {
	code    byte
	payload []byte
}

// Append appends one whole batch, which must have passed batch.Check. The operation takes ownership of the batch.
// Result: the first offset, and 1 if the batch was a duplicate; see also [Result.Rejected]. State.Append applies it,
// because it also needs the log.
func Append(batch []byte) Op { return Op{codeAppend, batch} }

// IsAppend reports whether the operation is an Append.
func (o Op) IsAppend() bool { return o.code == codeAppend }

// Payload returns the bytes that follow the operation's header in a command. For an Append they are the batch.
func (o Op) Payload() []byte { return o.payload }

// Size returns what the operation takes in a command.
func (o Op) Size() int { return OpHeaderSize + len(o.payload) }

// String names the kind of the operation.
func (o Op) String() string {
	names := [...]string{
		codeAppend: "append", codeProducerOpen: "producer-open", codeCursorOpen: "cursor-open",
		codeCursorActivate: "cursor-activate", codeCursorAck: "cursor-ack", codeCursorDelete: "cursor-delete", codeSetStart: "set-start",
		codeCursorForget: "cursor-forget", codeQueueOpen: "queue-open", codeQueueStep: "queue-step", codeQueueClose: "queue-close",
		codeKeysConfigure: "keys-configure", codeKeysExpire: "keys-expire", codeLeaseGrant: "lease-grant", codeLeaseRevoke: "lease-revoke",
		codeTransactionBegin: "transaction-begin", codeTransactionPrepare: "transaction-prepare",
		codeTransactionCommit: "transaction-commit", codeTransactionAbort: "transaction-abort",
		codeRemoveFinished: "remove-finished", codeRefuseAppend: "refuse-append", codeQueueImport: "queue-import",
		codeMarkHandled: "mark-handled", codeForgetHandled: "forget-handled", codeProducerResume: "producer-resume",
		codeCursorAckFiltered: "cursor-ack-filtered", codeQueueReplay: "queue-replay", codeReserve: "reserve",
		codeKeysBackfill: "keys-backfill", codeDeleteBelow: "delete-below", codeImportLog: "import-log",
		codeRestoreLog: "restore-log", codeKeyClaim: "key-claim", codeTrimHistory: "trim-history",
	}
	if int(o.code) < len(names) && names[o.code] != "" {
		return names[o.code]
	}
	return "unknown"
}

// Apply applies every operation but Append and those for [State.ApplyKeys], [State.ApplyTransaction] and
// [State.ApplyImport].
func (s *State) Apply(o Op) Result {
	if s.predates(o) {
		return Result{Code: protocol.CodeInvalidRequest}
	}
	switch o.code {
	case codeProducerOpen:
		return s.producerOpen(o.payload)
	case codeProducerResume:
		return s.producerResume(o.payload)
	case codeKeyClaim:
		return s.keyClaim(o.payload)
	case codeTrimHistory:
		return s.trimHistory(o.payload)
	case codeCursorOpen:
		return s.cursorOpen(o.payload)
	case codeCursorActivate:
		return s.cursorActivate(o.payload)
	case codeCursorAck:
		return s.cursorAck(o.payload, false)
	case codeCursorDelete:
		return s.cursorDelete(o.payload)
	case codeSetStart, codeDeleteBelow:
		return s.moveStart(o)
	case codeCursorForget:
		return s.cursorForget(o.payload)
	case codeQueueOpen:
		return s.queueOpen(o.payload)
	case codeQueueStep:
		return s.queueStep(o.payload)
	case codeQueueImport:
		return s.queueImport(o.payload)
	case codeQueueClose:
		return s.queueClose(o.payload)
	case codeRemoveFinished:
		return s.removeFinished(o.payload)
	case codeRefuseAppend:
		return s.refuseAppend(o.payload)
	case codeMarkHandled:
		return s.markHandled(o.payload)
	case codeForgetHandled:
		return s.forgetHandled()
	case codeCursorAckFiltered:
		return s.cursorAckFiltered(o.payload)
	case codeQueueReplay:
		return s.queueReplay(o.payload)
	case codeReserve:
		return s.reserve(o.payload)
	}
	return Result{Code: protocol.CodeInvalidRequest}
}

// Settled returns the result of an operation that would change nothing, so that it needs no command.
func (s *State) Settled(o Op) (Result, bool) {
	switch o.code {
	case codeProducerOpen:
		return s.producerOpened(o.payload)
	case codeCursorOpen:
		return s.cursorOpened(o.payload)
	case codeQueueOpen:
		return s.queueOpened(o.payload)
	}
	return Result{}, false
}

// Result is the answer to one operation. With CodeOutOfSequence, A is the expected sequence. With CodeProducerFenced,
// it is the producer's current epoch.
type Result struct {
	Code protocol.Code // 0: done
	A, B uint64

	chainDelta uint64 // see Chained
}

// ResultSize is the size of an encoded Result.
const ResultSize = 18

// AppendTo appends the encoding of r.
func (r Result) AppendTo(dst []byte) []byte {
	dst = binary.BigEndian.AppendUint16(dst, uint16(r.Code))
	dst = binary.BigEndian.AppendUint64(dst, r.A)
	return binary.BigEndian.AppendUint64(dst, r.B)
}

// ParseResult returns the result of operation i of a command answered with ValueOK, CodeInternal if there is none.
func ParseResult(data []byte, i int) Result {
	if i < 0 || i >= len(data)/ResultSize {
		return Result{Code: protocol.CodeInternal}
	}
	d := data[i*ResultSize:]
	return Result{
		Code: protocol.Code(binary.BigEndian.Uint16(d)),
		A:    binary.BigEndian.Uint64(d[2:]),
		B:    binary.BigEndian.Uint64(d[10:]),
	}
}

// Err returns the reason why an operation was refused, or nil if it was not.
func (r Result) Err(o Op) *protocol.Error {
	if err := cmp.Or(r.fullErr(o), r.transactionErr(o), r.keysErr(o)); err != nil {
		return err
	}
	switch r.Code {
	case 0:
		return nil
	case protocol.CodeStaleActivation, protocol.CodeNotFound:
		return r.cursorErr(o)
	case protocol.CodeInternal:
		return protocol.Errorf(r.Code, "the state machine gave no result for the operation")
	case protocol.CodeLimitExceeded:
		switch o.code {
		case codeQueueImport:
			return protocol.Errorf(r.Code, "the partition has as many subscriptions or open messages as it can have")
		case codeCursorOpen, codeQueueOpen:
			return protocol.Errorf(r.Code, "the partition has as many subscriptions as it can have: use a name that is there")
		case codeQueueStep:
			return protocol.Errorf(r.Code, "the partition's shared subscriptions have as many open messages and parked keys as it can keep: some must end")
		}
		if h := producerOf(o); isIdempotencyKey(h.Producer, h.ProducerEpoch) {
			return protocol.Errorf(r.Code, "the partition has had as many idempotency keys within %v as it can remember: "+
				"put more records into each request, or add partitions", protocol.IdempotencyWindow)
		}
		return protocol.Errorf(r.Code, "the partition knows as many named producers as it can: use fewer names. A name that was not used for a "+
			"day makes room")
	}
	h := producerOf(o)
	id, seq := h.Producer, h.BaseSequence
	switch r.Code {
	case protocol.CodeOutOfSequence:
		// The producer was forgotten and then opened again, so its earlier batches may be in the log.
		if r.A == 0 && !h.HasKafkaSequence() {
			return protocol.Errorf(protocol.CodeProducerUnknown, "the partition has forgotten producer %v, which sent sequence %d", id, seq)
		}
		return protocol.Errorf(r.Code, "producer %v sent sequence %d, the partition expects %d", id, seq, r.A)
	case protocol.CodeProducerFenced:
		return protocol.Errorf(r.Code, "producer %v has been opened with epoch %d since", id, r.A)
	case protocol.CodeProducerUnknown:
		return protocol.Errorf(r.Code, "the partition has forgotten producer %v or its sequence %d", id, seq)
	}
	return protocol.Errorf(r.Code, "refused by the partition")
}

// producerOf returns the header of an operation's batch, or one that has only the producer that it opens.
func producerOf(o Op) batch.Header {
	switch o.code {
	case codeProducerOpen:
		id, _, _ := parseProducerOpen(o.payload)
		return batch.Header{Producer: id}
	case codeKeyClaim:
		return batch.Header{Producer: protocol.ProducerID((&decoder{b: o.payload}).u64()), ProducerEpoch: protocol.IdempotencyEpoch}
	}
	h, _ := batch.ParseHeader(o.payload) // a payload that is not a batch has no producer
	return h
}
