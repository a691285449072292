package protocol

import "fmt"

// Kind identifies the contents of a frame. The zero value is invalid.
type Kind uint8

// The frame kinds. Kinds 1 to 31 belong to all streams or to the control stream, 32 to 63 to produce streams, 64 to 95
// to consume streams, 96 to 127 to request streams, and 128 to 159 to key streams. Each comment begins with the sender.
const (
	KindError Kind = 1 // either side: ends the stream (wire.Error)

	KindHello             Kind = 2 // client: first frame of the control stream
	KindHelloOK           Kind = 3
	KindPing              Kind = 4 // either side: answered by a Pong with the same bytes
	KindPong              Kind = 5
	KindMetadataSubscribe Kind = 6
	KindMetadata          Kind = 7  // broker: a full metadata image, after each change
	KindLeaderChange      Kind = 8  // broker: sent immediately, between images
	KindGoAway            Kind = 9  // broker: it is about to shut down
	KindMetadataChange    Kind = 10 // broker: replaces further images (FeatureMetadataChanges)
	KindHeartbeat         Kind = 11 // broker: precedes a Pong (FeatureHeartbeat)
	KindOverload          Kind = 12 // broker: which classes of records to reduce (FeatureOverload)

	KindProduceOpen   Kind = 32 // client: first frame of a produce stream
	KindProduceOpenOK Kind = 33
	KindProduce       Kind = 34 // client: one record batch
	KindProduceAck    Kind = 35

	KindConsumeOpen   Kind = 64 // client: first frame of a consume stream
	KindConsumeOpenOK Kind = 65
	KindActivate      Kind = 66 // broker: this consumer is now the active one
	KindDeliver       Kind = 67 // broker: a fixed header, then whole record batches
	KindCredit        Kind = 68 // client: the broker may send this many more bytes
	KindAck           Kind = 69 // client: everything below this offset is done
	KindAckOK         Kind = 70 // broker: that acknowledgement is committed
	KindRevoke        Kind = 71 // broker: finish and release within the grace period
	KindRelease       Kind = 72 // client: the partition is released
	KindDeactivated   Kind = 73 // broker: another consumer may be active now
	KindGap           Kind = 74 // broker: retention has removed the records below this offset
	KindJoin          Kind = 75 // client: first frame of a membership stream
	KindShare         Kind = 76 // broker: the partitions that the member should open
	KindExtend        Kind = 77 // client: more time is needed for a Release (FeatureHandover)
	KindWorkOpen      Kind = 78 // client: first frame of a work stream (this and the next three need FeatureQueues)
	KindWorkOpenOK    Kind = 79
	KindJobs          Kind = 80 // broker: messages to process
	KindSettle        Kind = 81 // client: verdicts on messages
	KindSettled       Kind = 82 // broker: the verdicts are committed
	KindCaughtUp      Kind = 83 // broker: the latest values have been delivered (FeatureKeys)

	KindRequest  Kind = 96 // client: the only frame of a request stream
	KindResponse Kind = 97
	KindForward  Kind = 98 // client: a request for another broker (FeatureRelay)
	// KindLargeRequest replaces KindRequest for the requests that carry records (FeatureTransactions).
	KindLargeRequest Kind = 99

	KindKeyOpen     Kind = 128 // client: first frame of a key stream (this and the next three need FeatureKeys)
	KindKeyOpenOK   Kind = 129
	KindKeyRequest  Kind = 130 // client: a read, or an operation on a lease
	KindKeyResponse Kind = 131
)

// MaxBody returns the largest body in bytes a frame of this kind may have, or 0 for a kind that does
// not exist. A reader refuses a longer frame before it allocates anything.
func (k Kind) MaxBody() int {
	switch k {
	case KindProduce:
		return MaxBatchBytesLimit
	case KindDeliver:
		return DeliverHeaderSize + MaxDeliverBytes
	case KindJobs:
		return MaxDeliverBytes + MaxJobsHeader
	case KindMetadata, KindMetadataChange, KindResponse:
		return MaxMetadataBytes
	case KindHello, KindHelloOK, KindError, KindGoAway, KindProduceOpen, KindProduceOpenOK,
		KindKeyOpen, KindKeyOpenOK, KindKeyRequest, KindConsumeOpenOK, KindRequest, KindMetadataSubscribe, KindJoin, KindShare,
		KindWorkOpen, KindWorkOpenOK, KindSettle, KindSettled:
		return MaxControlBytes
	case KindConsumeOpen:
		return MaxConsumeOpenBytes
	case KindKeyResponse:
		return MaxBatchBytesLimit + MaxControlBytes
	case KindLargeRequest: // a broker that passes a transaction on may have added headers to its records
		return 2 * MaxTransactionBytes
	case KindForward:
		return MaxControlBytes + MaxSmallBytes
	case KindLeaderChange:
		return MaxControlBytes
	case KindPing, KindPong:
		return MaxPingBytes
	case KindProduceAck, KindActivate, KindCredit, KindAck, KindAckOK, KindRevoke, KindRelease,
		KindDeactivated, KindGap, KindExtend, KindHeartbeat, KindCaughtUp, KindOverload:
		return MaxSmallBytes
	}
	return 0
}

// String returns the kind's name, or its number when it has none.
func (k Kind) String() string {
	if n, ok := kindNames[k]; ok {
		return n
	}
	return fmt.Sprintf("kind(%d)", uint8(k))
}

var kindNames = map[Kind]string{
	KindError: "error", KindHello: "hello", KindHelloOK: "hello-ok", KindPing: "ping", KindPong: "pong",
	KindMetadataSubscribe: "metadata-subscribe", KindMetadata: "metadata", KindLeaderChange: "leader-change",
	KindGoAway: "go-away", KindMetadataChange: "metadata-change", KindProduceOpen: "produce-open", KindProduceOpenOK: "produce-open-ok",
	KindProduce: "produce", KindProduceAck: "produce-ack", KindConsumeOpen: "consume-open",
	KindConsumeOpenOK: "consume-open-ok", KindActivate: "activate", KindDeliver: "deliver",
	KindCredit: "credit", KindAck: "ack", KindAckOK: "ack-ok", KindRevoke: "revoke",
	KindRelease: "release", KindDeactivated: "deactivated", KindGap: "gap", KindRequest: "request",
	KindResponse: "response", KindForward: "forward", KindHeartbeat: "heartbeat", KindJoin: "join", KindShare: "share", KindExtend: "extend",
	KindWorkOpen: "work-open", KindWorkOpenOK: "work-open-ok", KindJobs: "jobs", KindSettle: "settle", KindSettled: "settled",
	KindCaughtUp: "caught-up", KindKeyOpen: "key-open", KindKeyOpenOK: "key-open-ok", KindKeyRequest: "key-request", KindKeyResponse: "key-response",
	KindLargeRequest: "large-request", KindOverload: "overload",
}
