package wire

import (
	"math"

	"github.com/trunkline/trunkline/protocol"
	"github.com/trunkline/trunkline/protocol/internal/mpack"
)

// The tags of requests. A response carries the tag of its request, or tagError. Never renumber.
const (
	tagError              = 0
	tagInitProducer       = 1
	tagCreateTopic        = 2
	tagDeleteTopic        = 3
	tagAlterTopic         = 4
	tagMetadata           = 5
	tagPartitionState     = 6
	tagClusterStatus      = 7
	tagSubscriptions      = 8
	tagSetBrokerState     = 9
	tagListMoves          = 10
	tagClusterPlan        = 11
	tagRaiseLevel         = 12
	tagAlterSubscription  = 13
	tagListProducers      = 14
	tagDeleteProducer     = 15
	tagWakeKeys           = 16
	tagListParked         = 17
	tagAccess             = 18
	tagChangeAccess       = 19
	tagExplainAccess      = 20
	tagListClients        = 21
	tagListQuarters       = 22
	tagVerifyReplicas     = 23
	tagKeepReplica        = 24
	tagSubscriptionPolicy = 25
	tagResponders         = 26
	tagListGroupOffsets   = 27
	tagImportGroupOffsets = 28
	tagMeasureLag         = 29
	tagCommitTransaction  = 30
	tagListTransactions   = 31
	tagAbortTransaction   = 32
	tagJoinTransaction    = 33
	tagCheckTransaction   = 34
	tagApplyTransaction   = 35
	tagUpdateSessions     = 36
	tagEvictSession       = 37
	tagReadPartition      = 38
	tagListSessions       = 39
	tagDescribeSession    = 40
	tagDeleteSession      = 41
	tagReadSession        = 42
	tagUpdateSessionGroup = 43
	tagManageMessages     = 44
	tagListTopicStats     = 45
	tagReadHistory        = 46
	tagCloseClient        = 47
	tagReadUsage          = 48
	tagReadPermissions    = 49
	tagExportQueue        = 50
	tagImportQueue        = 51
	tagRecoverCluster     = 52
	tagImportLog          = 53
	tagResumeRetention    = 54
)

// Append appends the encoded message to dst. It encodes the first field that is set. If none is set, peers reject the
// result.
func (m *Request) Append(dst []byte) []byte {
	var u union
	m.variants(&u)
	return u.append(dst)
}

// Decode decodes b into m. An unknown tag results in CodeUnsupported.
func (m *Request) Decode(b []byte) error {
	*m = Request{}
	return decodeUnion("Request", b, m.variants)
}

// Append appends the encoded message to dst. It encodes the first field that is set. If none is set, peers reject the
// result.
func (m *Response) Append(dst []byte) []byte {
	var u union
	m.variants(&u)
	return u.append(dst)
}

// Decode decodes b into m. An unknown tag results in CodeUnsupported.
func (m *Response) Decode(b []byte) error {
	*m = Response{}
	return decodeUnion("Response", b, m.variants)
}

func (m *Request) variants(u *union) {
	variant(u, tagInitProducer, &m.InitProducer)
	variant(u, tagCreateTopic, &m.CreateTopic)
	variant(u, tagDeleteTopic, &m.DeleteTopic)
	variant(u, tagAlterTopic, &m.AlterTopic)
	variant(u, tagMetadata, &m.Metadata)
	variant(u, tagPartitionState, &m.PartitionState)
	variant(u, tagClusterStatus, &m.ClusterStatus)
	variant(u, tagSubscriptions, &m.Subscriptions)
	variant(u, tagSetBrokerState, &m.SetBrokerState)
	variant(u, tagListMoves, &m.ListMoves)
	variant(u, tagClusterPlan, &m.ClusterPlan)
	variant(u, tagRaiseLevel, &m.RaiseLevel)
	variant(u, tagAlterSubscription, &m.AlterSubscription)
	variant(u, tagListProducers, &m.ListProducers)
	variant(u, tagDeleteProducer, &m.DeleteProducer)
	variant(u, tagWakeKeys, &m.WakeKeys)
	variant(u, tagListParked, &m.ListParked)
	variant(u, tagAccess, &m.Access)
	variant(u, tagChangeAccess, &m.ChangeAccess)
	variant(u, tagExplainAccess, &m.ExplainAccess)
	variant(u, tagListClients, &m.ListClients)
	variant(u, tagListQuarters, &m.ListQuarters)
	variant(u, tagVerifyReplicas, &m.VerifyReplicas)
	variant(u, tagKeepReplica, &m.KeepReplica)
	variant(u, tagSubscriptionPolicy, &m.SubscriptionPolicy)
	variant(u, tagResponders, &m.Responders)
	variant(u, tagListGroupOffsets, &m.ListGroupOffsets)
	variant(u, tagImportGroupOffsets, &m.ImportGroupOffsets)
	variant(u, tagMeasureLag, &m.MeasureLag)
	variant(u, tagCommitTransaction, &m.CommitTransaction)
	variant(u, tagListTransactions, &m.ListTransactions)
	variant(u, tagAbortTransaction, &m.AbortTransaction)
	variant(u, tagJoinTransaction, &m.JoinTransaction)
	variant(u, tagCheckTransaction, &m.CheckTransaction)
	variant(u, tagApplyTransaction, &m.ApplyTransaction)
	variant(u, tagUpdateSessions, &m.UpdateSessions)
	variant(u, tagEvictSession, &m.EvictSession)
	variant(u, tagReadPartition, &m.ReadPartition)
	variant(u, tagListSessions, &m.ListSessions)
	variant(u, tagDescribeSession, &m.DescribeSession)
	variant(u, tagDeleteSession, &m.DeleteSession)
	variant(u, tagReadSession, &m.ReadSession)
	variant(u, tagUpdateSessionGroup, &m.UpdateSessionGroup)
	variant(u, tagManageMessages, &m.ManageMessages)
	variant(u, tagListTopicStats, &m.ListTopicStats)
	variant(u, tagReadHistory, &m.ReadHistory)
	variant(u, tagCloseClient, &m.CloseClient)
	variant(u, tagReadUsage, &m.ReadUsage)
	variant(u, tagReadPermissions, &m.ReadPermissions)
	variant(u, tagExportQueue, &m.ExportQueue)
	variant(u, tagImportQueue, &m.ImportQueue)
	variant(u, tagRecoverCluster, &m.RecoverCluster)
	variant(u, tagImportLog, &m.ImportLog)
	variant(u, tagResumeRetention, &m.ResumeRetention)
}

func (m *Response) variants(u *union) {
	variant(u, tagError, &m.Error)
	variant(u, tagInitProducer, &m.InitProducer)
	variant(u, tagCreateTopic, &m.CreateTopic)
	variant(u, tagDeleteTopic, &m.DeleteTopic)
	variant(u, tagAlterTopic, &m.AlterTopic)
	variant(u, tagMetadata, &m.Metadata)
	variant(u, tagPartitionState, &m.PartitionState)
	variant(u, tagClusterStatus, &m.ClusterStatus)
	variant(u, tagSubscriptions, &m.Subscriptions)
	variant(u, tagSetBrokerState, &m.SetBrokerState)
	variant(u, tagListMoves, &m.ListMoves)
	variant(u, tagClusterPlan, &m.ClusterPlan)
	variant(u, tagRaiseLevel, &m.RaiseLevel)
	variant(u, tagAlterSubscription, &m.AlterSubscription)
	variant(u, tagListProducers, &m.ListProducers)
	variant(u, tagDeleteProducer, &m.DeleteProducer)
	variant(u, tagWakeKeys, &m.WakeKeys)
	variant(u, tagListParked, &m.ListParked)
	variant(u, tagAccess, &m.Access)
	variant(u, tagChangeAccess, &m.ChangeAccess)
	variant(u, tagExplainAccess, &m.ExplainAccess)
	variant(u, tagListClients, &m.ListClients)
	variant(u, tagListQuarters, &m.ListQuarters)
	variant(u, tagVerifyReplicas, &m.VerifyReplicas)
	variant(u, tagKeepReplica, &m.KeepReplica)
	variant(u, tagSubscriptionPolicy, &m.SubscriptionPolicy)
	variant(u, tagResponders, &m.Responders)
	variant(u, tagListGroupOffsets, &m.ListGroupOffsets)
	variant(u, tagImportGroupOffsets, &m.ImportGroupOffsets)
	variant(u, tagMeasureLag, &m.MeasureLag)
	variant(u, tagCommitTransaction, &m.CommitTransaction)
	variant(u, tagListTransactions, &m.ListTransactions)
	variant(u, tagAbortTransaction, &m.AbortTransaction)
	variant(u, tagJoinTransaction, &m.JoinTransaction)
	variant(u, tagCheckTransaction, &m.CheckTransaction)
	variant(u, tagApplyTransaction, &m.ApplyTransaction)
	variant(u, tagUpdateSessions, &m.UpdateSessions)
	variant(u, tagEvictSession, &m.EvictSession)
	variant(u, tagReadPartition, &m.ReadPartition)
	variant(u, tagListSessions, &m.ListSessions)
	variant(u, tagDescribeSession, &m.DescribeSession)
	variant(u, tagDeleteSession, &m.DeleteSession)
	variant(u, tagReadSession, &m.ReadSession)
	variant(u, tagUpdateSessionGroup, &m.UpdateSessionGroup)
	variant(u, tagManageMessages, &m.ManageMessages)
	variant(u, tagListTopicStats, &m.ListTopicStats)
	variant(u, tagReadHistory, &m.ReadHistory)
	variant(u, tagCloseClient, &m.CloseClient)
	variant(u, tagReadUsage, &m.ReadUsage)
	variant(u, tagReadPermissions, &m.ReadPermissions)
	variant(u, tagExportQueue, &m.ExportQueue)
	variant(u, tagImportQueue, &m.ImportQueue)
	variant(u, tagRecoverCluster, &m.RecoverCluster)
	variant(u, tagImportLog, &m.ImportLog)
	variant(u, tagResumeRetention, &m.ResumeRetention)
}

// union looks for one field of a request or response: to write, the first that is set; to read, the one with its tag.
type union struct {
	reading bool
	tag     uint64
	body    body // nil: none was found
}

// variant shows one field to a union. The one that is to be read is pointed to a new message.
func variant[T any, P interface {
	*T
	body
}](u *union, tag uint64, field *P) {
	if u.reading && u.tag == tag {
		*field = new(T)
	}
	if u.body == nil && *field != nil {
		u.tag, u.body = tag, *field
	}
}

// append writes [tag, body].
func (u *union) append(dst []byte) []byte {
	e := mpack.Acquire(dst)
	e.Array(2)
	if u.body == nil {
		e.Uint(math.MaxUint64)
		e.Nil()
	} else {
		e.Uint(u.tag)
		e.Message(u.body.fields)
	}
	return e.Release()
}

// decodeUnion reads [tag, body] into the variant that has the tag. None is set before.
func decodeUnion(name string, b []byte, variants func(*union)) error {
	u := union{reading: true}
	err := mpack.Decode(b, func(d *mpack.Decoder) {
		f := d.Fields()
		u.tag = f.Uint64()
		variants(&u)
		switch present := f.Next(); {
		case d.Err() != nil:
		case u.body == nil:
			d.Skip()
		case !present || d.Nil():
			d.Fail(mpack.ErrShort)
		default:
			d.Message(u.body.fields)
		}
		f.End()
	})
	if err == nil && u.body == nil {
		return protocol.Errorf(protocol.CodeUnsupported, "decode %s: tag %d is not known", name, u.tag)
	}
	return invalid(name, err)
}

// FrameKind returns the kind of frame that carries the request.
func (m *Request) FrameKind() protocol.Kind {
	if m.CommitTransaction != nil || m.ApplyTransaction != nil || m.JoinTransaction != nil || m.UpdateSessions != nil ||
		m.ImportQueue != nil && len(m.ImportQueue.Snapshot) > maxSmallSnapshotBytes || m.ImportLog != nil && len(m.ImportLog.Batches) > 0 {
		return protocol.KindLargeRequest
	}
	return protocol.KindRequest
}
