package kafka

import (
	"context"
	"errors"
	"time"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/trunkline/trunkline/broker/internal/backend"
	"github.com/trunkline/trunkline/protocol"
)

// The versions from which requests follow the second version of the transaction protocol (KIP-890). A write then adds its
// partition to the transaction, and every transaction has its own epoch.
const (
	produceAddsVersion      = 12
	offsetCommitAddsVersion = 5
	endBumpsVersion         = 5
)

// transactionErrors translates the refusals of a coordinator. As in Kafka, a producer whose transaction has timed out
// finds its epoch invalid. Streams recovers from that, whereas it treats most abortable errors as fatal.
var transactionErrors = map[protocol.Code]*kerr.Error{
	protocol.CodeForbidden:               kerr.TransactionalIDAuthorizationFailed,
	protocol.CodeUnsupported:             kerr.UnsupportedVersion,
	protocol.CodeInvalidName:             kerr.InvalidRequest,
	protocol.CodeInvalidRequest:          kerr.InvalidRequest,
	protocol.CodeTopicExists:             kerr.InvalidRequest, // an ordinary topic has the name of an internal one
	protocol.CodeInvalidConfig:           kerr.InvalidTransactionTimeout,
	protocol.CodeLimitExceeded:           kerr.PolicyViolation,
	protocol.CodeNotFound:                kerr.InvalidProducerIDMapping,
	protocol.CodeProducerUnknown:         kerr.InvalidProducerIDMapping,
	protocol.CodeProducerFenced:          kerr.InvalidProducerEpoch,
	protocol.CodeTransactionAborted:      kerr.InvalidProducerEpoch,
	protocol.CodeInvalidTransactionState: kerr.InvalidTxnState,
}

// coordinatorErrorCode is errorCode for a request to the coordinator. Only later versions know PRODUCER_FENCED.
func (c *conn) coordinatorErrorCode(err error, knowsFenced bool) int16 {
	if err == nil {
		return 0
	}
	if errors.Is(err, backend.ErrStaleConnection) {
		c.stop(err) // no response is sent
		return kerr.NotCoordinator.Code
	}
	code := backend.AsError(err).Code
	switch e, final := transactionErrors[code]; {
	case code == protocol.CodeProducerFenced && knowsFenced:
		return kerr.ProducerFenced.Code
	case code == protocol.CodeOverloaded:
		return kerr.ConcurrentTransactions.Code
	case final:
		return e.Code
	}
	return kerr.NotCoordinator.Code
}

// joinErrorCode is errorCode for a write that the coordinator has not admitted. A temporary failure becomes retry.
func joinErrorCode(err error, knowsAbortable bool, retry *kerr.Error) int16 {
	code := backend.AsError(err).Code
	if code == protocol.CodeInvalidTransactionState && knowsAbortable {
		return kerr.TransactionAbortable.Code
	}
	if e, final := transactionErrors[code]; final {
		return e.Code
	}
	return retry.Code
}

func fromCoordinator(err error) bool {
	_, ok := errors.AsType[*backend.CoordinatorError](err)
	return ok
}

// transactionalProducer converts the fields of a request. Negative ones stand for no producer.
func transactionalProducer(id string, producer int64, epoch int16) backend.TransactionalProducer {
	p := backend.TransactionalProducer{TransactionalID: id}
	if producer > 0 && epoch >= 0 {
		p.ID, p.Epoch = protocol.ProducerID(producer), protocol.ProducerEpoch(epoch)
	}
	return p
}

// initTransactions is initProducerID for a transactional ID.
func (c *conn) initTransactions(ctx context.Context, req *kmsg.InitProducerIDRequest, resp *kmsg.InitProducerIDResponse) {
	if (req.ProducerID < 0) != (req.ProducerEpoch < 0) {
		resp.ErrorCode = kerr.InvalidRequest.Code
		return
	}
	has := transactionalProducer(*req.TransactionalID, req.ProducerID, req.ProducerEpoch)
	next, err := c.principal.InitTransactions(ctx, has, time.Duration(req.TransactionTimeoutMillis)*time.Millisecond)
	if resp.ErrorCode = c.coordinatorErrorCode(err, req.Version >= 4); err == nil {
		resp.ProducerID, resp.ProducerEpoch = int64(next.ID), int16(next.Epoch)
	}
}

func (c *conn) addPartitionsToTxn(ctx context.Context, req *kmsg.AddPartitionsToTxnRequest) *kmsg.AddPartitionsToTxnResponse {
	resp := req.ResponseKind().(*kmsg.AddPartitionsToTxnResponse)
	topics := make([]backend.TopicPartitions, len(req.Topics))
	for i, t := range req.Topics {
		topics[i].Topic = t.Topic
		for _, p := range t.Partitions {
			topics[i].Partitions = append(topics[i].Partitions, protocol.Partition(p))
		}
	}
	refused, err := c.principal.AddPartitions(ctx, transactionalProducer(req.TransactionalID, req.ProducerID, req.ProducerEpoch), topics)
	code, i := c.coordinatorErrorCode(err, req.Version >= 2), 0
	if refused != nil {
		code = kerr.OperationNotAttempted.Code
	}
	for _, t := range req.Topics {
		out := kmsg.AddPartitionsToTxnResponseTopic{Topic: t.Topic}
		for _, p := range t.Partitions {
			one := kmsg.AddPartitionsToTxnResponseTopicPartition{Partition: p, ErrorCode: code}
			if refused != nil && refused[i] != nil {
				one.ErrorCode = errorCode(refused[i])
			}
			out.Partitions, i = append(out.Partitions, one), i+1
		}
		resp.Topics = append(resp.Topics, out)
	}
	return resp
}

func (c *conn) addOffsetsToTxn(ctx context.Context, req *kmsg.AddOffsetsToTxnRequest) *kmsg.AddOffsetsToTxnResponse {
	resp := req.ResponseKind().(*kmsg.AddOffsetsToTxnResponse)
	err := c.principal.AddOffsets(ctx, transactionalProducer(req.TransactionalID, req.ProducerID, req.ProducerEpoch), req.Group)
	if resp.ErrorCode = groupErrorCode(err); fromCoordinator(err) {
		resp.ErrorCode = c.coordinatorErrorCode(err, req.Version >= 2)
	}
	return resp
}

func (c *conn) txnOffsetCommit(ctx context.Context, req *kmsg.TxnOffsetCommitRequest) *kmsg.TxnOffsetCommitResponse {
	resp := req.ResponseKind().(*kmsg.TxnOffsetCommitResponse)
	r := backend.GroupCommit{Group: req.Group, Identity: groupIdentity(req.MemberID, req.InstanceID), Generation: req.Generation}
	for _, t := range req.Topics {
		for _, p := range t.Partitions {
			o := c.groupOffset(false, t.Topic, [16]byte{}, p.Partition)
			o.Offset.Offset, o.LeaderEpoch, o.Metadata = p.Offset, p.LeaderEpoch, nullToEmpty(p.Metadata)
			r.Offsets = append(r.Offsets, o)
		}
	}
	producer := transactionalProducer(req.TransactionalID, req.ProducerID, req.ProducerEpoch)
	each, err := c.principal.CommitOffsetsInTransaction(ctx, producer, req.Version >= offsetCommitAddsVersion, r)
	if errors.Is(err, backend.ErrStaleConnection) {
		c.stop(err) // no response is sent
	}
	code, i := txnOffsetErrorCode(err, req.Version), 0
	for _, t := range req.Topics {
		out := kmsg.TxnOffsetCommitResponseTopic{Topic: t.Topic}
		for _, p := range t.Partitions {
			one := kmsg.TxnOffsetCommitResponseTopicPartition{Partition: p.Partition, ErrorCode: code}
			if each != nil && each[i] != nil {
				one.ErrorCode = offsetErrorCode(false, each[i])
			}
			out.Partitions, i = append(out.Partitions, one), i+1
		}
		resp.Topics = append(resp.Topics, out)
	}
	return resp
}

// txnOffsetErrorCode is groupErrorCode for TxnOffsetCommit. If the transaction ends between the coordinator's answer and
// the write, the client tries again, and then learns the reason from the coordinator.
func txnOffsetErrorCode(err error, version int16) int16 {
	switch {
	case fromCoordinator(err):
		return joinErrorCode(err, version >= 4, kerr.CoordinatorLoadInProgress)
	case errors.Is(err, backend.ErrGroupNotFound), errors.Is(err, backend.ErrStaleMemberEpoch):
		return kerr.IllegalGeneration.Code
	case err != nil && backend.AsError(err).Code == protocol.CodeLimitExceeded:
		return kerr.InvalidCommitOffsetSize.Code
	}
	return groupErrorCode(err)
}

// endTxn answers once the decision is committed. The partitions apply it afterwards.
func (c *conn) endTxn(ctx context.Context, req *kmsg.EndTxnRequest) *kmsg.EndTxnResponse {
	resp := req.ResponseKind().(*kmsg.EndTxnResponse)
	resp.ProducerID, resp.ProducerEpoch = -1, -1
	producer := transactionalProducer(req.TransactionalID, req.ProducerID, req.ProducerEpoch)
	next, err := c.principal.EndTransaction(ctx, producer, req.Commit, req.Version >= endBumpsVersion)
	if resp.ErrorCode = c.coordinatorErrorCode(err, req.Version >= 2); err == nil {
		resp.ProducerID, resp.ProducerEpoch = int64(next.ID), int16(next.Epoch)
	}
	return resp
}
