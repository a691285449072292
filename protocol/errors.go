package protocol

import "fmt"

// Code identifies an error on the wire. Its values must never change.
type Code uint16

// Outcome indicates whether the record of a failed publish may be in the log.
type Outcome uint8

// The outcomes of a failed publish.
const (
	NotAppended Outcome = iota // definitely not in the log
	Unknown                    // may or may not be in the log
)

// The error codes. Codes 1 to 99 mean that this broker cannot serve the request now, so it should be retried later or
// elsewhere. Codes 100 to 199 are for invalid requests, 200 to 299 for fencing, 300 to 399 for the connection, and 900
// and above for bugs.
const (
	CodeNotLeader        Code = 1 // another broker leads the partition
	CodeNoQuorum         Code = 2 // the leader cannot reach a majority of the replicas
	CodeOverloaded       Code = 3 // a limit was reached
	CodeDiskReserve      Code = 4 // free disk space is below the reserve; reads continue
	CodeShuttingDown     Code = 5 // the broker is draining
	CodeUnavailable      Code = 6 // the broker is starting, or has no metadata leader or replica yet
	CodeOutcomeUnknown   Code = 7 // leadership was lost, or the majority was slow, while the request was in flight
	CodeTimeout          Code = 8 // the broker stopped waiting; the request may have taken effect
	CodeInvalidRequest   Code = 100
	CodeUnsupported      Code = 101 // the version or feature is not supported
	CodeUnauthorized     Code = 102
	CodeTopicNotFound    Code = 103
	CodeTopicExists      Code = 104
	CodePartitionUnknown Code = 105
	CodeInvalidName      Code = 106
	CodeInvalidConfig    Code = 107
	CodeBatchTooLarge    Code = 108
	CodeRecordTooLarge   Code = 109
	CodeCorruptBatch     Code = 110
	CodeOffsetOutOfRange Code = 111
	CodeNotFound         Code = 112 // no such subscription, broker or other named object
	CodeFrameTooLarge    Code = 113
	CodeUnexpectedFrame  Code = 114
	CodeTooManyReplicas  Code = 115 // more replicas were requested than there are brokers
	CodeLimitExceeded    Code = 116 // too many topics, producers, subscriptions or streams
	CodeInUse            Code = 117 // a subscription that has consumers cannot be moved or deleted
	CodeForbidden        Code = 118 // the client's identity lacks permission
	CodeConditionFailed  Code = 119 // a key does not have the revision that a record requires
	CodeTooLate          Code = 120 // a message cannot be changed: a worker holds it, or it has reached a final state
	CodeMessageNotFound  Code = 121 // the partition has no message at an offset
	CodeProducerFenced   Code = 200 // a newer process opened the same named producer
	CodeOutOfSequence    Code = 201 // a sequence gap: an earlier batch was not appended
	CodeProducerUnknown  Code = 202 // the partition no longer has this producer's state
	CodeStaleActivation  Code = 203 // another consumer is active now
	CodeConsumerFenced   Code = 204 // another process has joined under the consumer's name (FeatureHandover)
	CodeLeaseNotFound    Code = 205 // the lease has expired or was revoked

	CodeTransactionConflict     Code = 206 // another transaction is using a key or a message
	CodeTransactionAborted      Code = 207 // the transaction has timed out, or the coordinator or an operator has aborted it
	CodeInvalidTransactionState Code = 208 // the request does not fit the state of the transaction

	CodeHeartbeatLost Code = 300 // the client was silent for too long
	CodeTooManyConns  Code = 301
	CodeClosing       Code = 302 // the connection is being closed cleanly
	CodeInternal      Code = 900
	CodeCorruptLog    Code = 901
)

type codeInfo struct {
	name      string
	retryable bool
	outcome   Outcome
}

var codeInfos = map[Code]codeInfo{
	CodeNotLeader:        {"not_leader", true, NotAppended},
	CodeNoQuorum:         {"no_quorum", true, NotAppended},
	CodeOverloaded:       {"overloaded", true, NotAppended},
	CodeDiskReserve:      {"disk_reserve", true, NotAppended},
	CodeShuttingDown:     {"shutting_down", true, NotAppended},
	CodeUnavailable:      {"unavailable", true, NotAppended},
	CodeOutcomeUnknown:   {"outcome_unknown", true, Unknown},
	CodeTimeout:          {"timeout", true, Unknown},
	CodeInvalidRequest:   {"invalid_request", false, NotAppended},
	CodeUnsupported:      {"unsupported", false, NotAppended},
	CodeUnauthorized:     {"unauthorized", false, NotAppended}, //nolint:misspell // the name is on the wire
	CodeTopicNotFound:    {"topic_not_found", false, NotAppended},
	CodeTopicExists:      {"topic_exists", false, NotAppended},
	CodePartitionUnknown: {"partition_unknown", false, NotAppended},
	CodeInvalidName:      {"invalid_name", false, NotAppended},
	CodeInvalidConfig:    {"invalid_config", false, NotAppended},
	CodeBatchTooLarge:    {"batch_too_large", false, NotAppended},
	CodeRecordTooLarge:   {"record_too_large", false, NotAppended},
	CodeCorruptBatch:     {"corrupt_batch", false, NotAppended},
	CodeOffsetOutOfRange: {"offset_out_of_range", false, NotAppended},
	CodeNotFound:         {"not_found", false, NotAppended},
	CodeFrameTooLarge:    {"frame_too_large", false, NotAppended},
	CodeUnexpectedFrame:  {"unexpected_frame", false, NotAppended},
	CodeTooManyReplicas:  {"too_many_replicas", false, NotAppended},
	CodeLimitExceeded:    {"limit_exceeded", false, NotAppended},
	CodeInUse:            {"in_use", false, NotAppended},
	CodeForbidden:        {"forbidden", false, NotAppended},
	CodeConditionFailed:  {"condition_failed", false, NotAppended},
	CodeTooLate:          {"too_late", false, NotAppended},
	CodeMessageNotFound:  {"message_not_found", false, NotAppended},
	CodeProducerFenced:   {"producer_fenced", false, NotAppended},
	CodeOutOfSequence:    {"out_of_sequence", true, NotAppended},
	CodeProducerUnknown:  {"producer_unknown", false, Unknown},
	CodeStaleActivation:  {"stale_activation", false, NotAppended},
	CodeConsumerFenced:   {"consumer_fenced", false, NotAppended},
	CodeLeaseNotFound:    {"lease_not_found", false, NotAppended},
	CodeHeartbeatLost:    {"heartbeat_lost", true, Unknown},
	CodeTooManyConns:     {"too_many_connections", true, NotAppended},
	CodeClosing:          {"closing", true, Unknown},
	CodeInternal:         {"internal", false, Unknown},
	CodeCorruptLog:       {"corrupt_log", false, Unknown},

	CodeTransactionConflict:     {"transaction_conflict", false, NotAppended},
	CodeTransactionAborted:      {"transaction_aborted", false, NotAppended},
	CodeInvalidTransactionState: {"invalid_transaction_state", false, NotAppended},
}

// String returns the code's stable name.
func (c Code) String() string {
	if i, ok := codeInfos[c]; ok {
		return i.name
	}
	return fmt.Sprintf("code(%d)", uint16(c))
}

// Retryable reports whether the same request may succeed later or on another broker. Codes this
// version does not know are not retryable.
func (c Code) Retryable() bool { return codeInfos[c].retryable }

// Outcome reports what the code means for a publish. A code this version does not know is Unknown.
func (c Code) Outcome() Outcome {
	if i, ok := codeInfos[c]; ok {
		return i.outcome
	}
	return Unknown
}

// Error is an error that is sent over the wire.
type Error struct {
	Code    Code
	Message string   // a human-readable description of what went wrong and what to do
	Leader  BrokerID // with CodeNotLeader, the current leader; 0 if unknown
	Epoch   Epoch    // with CodeNotLeader, that leader's epoch
}

// Errorf returns an Error with a formatted message.
func Errorf(c Code, format string, args ...any) *Error {
	return &Error{Code: c, Message: fmt.Sprintf(format, args...)}
}

// Error implements error.
func (e *Error) Error() string {
	if e.Message == "" {
		return e.Code.String()
	}
	return e.Code.String() + ": " + e.Message
}

// Is reports whether target is an *Error with the same code, so that [errors.Is] works with this package's sentinel
// errors.
func (e *Error) Is(target error) bool {
	t, ok := target.(*Error)
	return ok && t.Code == e.Code
}

// Sentinels for errors.Is.
var (
	ErrNotLeader        = &Error{Code: CodeNotLeader}
	ErrNoQuorum         = &Error{Code: CodeNoQuorum}
	ErrOverloaded       = &Error{Code: CodeOverloaded}
	ErrDiskReserve      = &Error{Code: CodeDiskReserve}
	ErrShuttingDown     = &Error{Code: CodeShuttingDown}
	ErrUnavailable      = &Error{Code: CodeUnavailable}
	ErrOutcomeUnknown   = &Error{Code: CodeOutcomeUnknown}
	ErrTimeout          = &Error{Code: CodeTimeout}
	ErrInvalidRequest   = &Error{Code: CodeInvalidRequest}
	ErrUnauthorized     = &Error{Code: CodeUnauthorized}
	ErrTopicNotFound    = &Error{Code: CodeTopicNotFound}
	ErrTopicExists      = &Error{Code: CodeTopicExists}
	ErrPartitionUnknown = &Error{Code: CodePartitionUnknown}
	ErrBatchTooLarge    = &Error{Code: CodeBatchTooLarge}
	ErrRecordTooLarge   = &Error{Code: CodeRecordTooLarge}
	ErrCorruptBatch     = &Error{Code: CodeCorruptBatch}
	ErrOffsetOutOfRange = &Error{Code: CodeOffsetOutOfRange}
	ErrNotFound         = &Error{Code: CodeNotFound}
	ErrForbidden        = &Error{Code: CodeForbidden}
	ErrConditionFailed  = &Error{Code: CodeConditionFailed}
	ErrLeaseNotFound    = &Error{Code: CodeLeaseNotFound}
	ErrProducerFenced   = &Error{Code: CodeProducerFenced}
	ErrOutOfSequence    = &Error{Code: CodeOutOfSequence}
	ErrProducerUnknown  = &Error{Code: CodeProducerUnknown}
	ErrStaleActivation  = &Error{Code: CodeStaleActivation}
	ErrConsumerFenced   = &Error{Code: CodeConsumerFenced}
	ErrHeartbeatLost    = &Error{Code: CodeHeartbeatLost}

	ErrTransactionConflict = &Error{Code: CodeTransactionConflict}
	ErrTransactionAborted  = &Error{Code: CodeTransactionAborted}
)
