package protocol

import "time"

// Limits that are part of the protocol. A broker may be configured with lower limits but never higher ones, and
// announces them in HelloOK.
const (
	// MaxControlBytes bounds the body of every opening, request and error frame.
	MaxControlBytes = 64 << 10
	// MaxSmallBytes bounds the body of the fixed-purpose small frames.
	MaxSmallBytes = 1 << 10
	// MaxPingBytes limits the size of a ping. MinPingBytes makes its packet long enough (more than 42 bytes) to trigger
	// a stateless reset from a broker that has restarted and no longer knows the connection.
	MaxPingBytes = 256
	MinPingBytes = 32
	// RestMillis is the ping interval of a client that is neither consuming nor waiting for a response (FeatureRest).
	// Routers drop the mapping of an address that is silent for half a minute.
	RestMillis = 25_000
	// MaxMetadataBytes bounds a metadata image and the response to a request.
	MaxMetadataBytes = 16 << 20
	// MaxBatchBytesLimit is the hard bound of one record batch, header included.
	MaxBatchBytesLimit = 16 << 20
	// DefaultMaxBatchBytes and DefaultMaxRecordBytes are a broker's default limits.
	DefaultMaxBatchBytes  = 4 << 20
	DefaultMaxRecordBytes = 1 << 20
	// MaxBatchRecords bounds the records of one batch.
	MaxBatchRecords = 1 << 16
	// MaxRecordHeaders bounds the headers of one record.
	MaxRecordHeaders = 256
	// DeliverHeaderSize is the fixed part of a deliver frame: activation and next offset.
	DeliverHeaderSize = 16
	// MaxDeliverBytes bounds the batches in one deliver frame. A single batch of the maximum size always fits.
	MaxDeliverBytes = MaxBatchBytesLimit
	// MaxJobsHeader bounds the part of a jobs frame that is not its batch.
	MaxJobsHeader = 1 << 20
	// MaxInFlightBatches is how many unacknowledged batches a producer may have on one partition. The partition
	// remembers at least that many, so it recognises every duplicate.
	MaxInFlightBatches = 64
	// MaxNameBytes bounds names of topics, subscriptions, producers and consumers.
	MaxNameBytes = 249
	// MaxPartitions bounds the partitions of one topic, MaxReplicas the replicas of one partition.
	MaxPartitions = 4096
	MaxReplicas   = 7
	// MaxKeyBytes bounds a key of a compacted topic, and the text of a key filter.
	MaxKeyBytes = 8 << 10
	// MaxPolicyPatternBytes bounds the key pattern of a shared subscription.
	MaxPolicyPatternBytes = 400
	// MaxKeys bounds the keys that have a value, and MaxLeases the leases, in one partition of a compacted topic.
	MaxKeys   = 1_000_000_000
	MaxLeases = 100_000
	// MinLeaseMillis and MaxLeaseMillis bound a lease's time to live.
	MinLeaseMillis = 1000
	MaxLeaseMillis = 3_600_000
	// MaxKeyFilters bounds the filters of one consume stream, and MaxConsumeOpenBytes the frame that carries them.
	MaxKeyFilters       = 10_000
	MaxConsumeOpenBytes = 1 << 20
	// MaxTransactionBytes bounds the encoded request that commits a transaction.
	MaxTransactionBytes = 8 << 20
	// MinTransactionBytesPerSecond is the slowest upload of such a request that brokers and clients wait for.
	MinTransactionBytesPerSecond = 16 << 10
	// MaxTransactionPartitions bounds the partitions of one transaction.
	MaxTransactionPartitions = 4096
	// MaxTransactionRetryMillis is how long after its first attempt a client may repeat a commit. A coordinator remembers
	// the outcome for longer.
	MaxTransactionRetryMillis = 600_000
)

// MaxExtension bounds how long one Extend lets a consumer keep a partition. The consumer may send another.
const MaxExtension = time.Minute

// ValidName reports whether s may name a topic, subscription, producer or consumer: 1 to MaxNameBytes bytes of
// ASCII letters, digits, '.', '_' and '-', and neither "." nor "..".
func ValidName(s string) bool {
	if s == "" || len(s) > MaxNameBytes || s == "." || s == ".." {
		return false
	}
	for i := range len(s) {
		c := s[i]
		switch {
		case 'a' <= c && c <= 'z', 'A' <= c && c <= 'Z', '0' <= c && c <= '9', c == '.', c == '_', c == '-':
		default:
			return false
		}
	}
	return true
}
