package session

import "time"

const (
	// MaxWindow bounds the messages that a client has been sent and has not acknowledged.
	MaxWindow = 256
	// MaxIDBytes bounds the ID of a session.
	MaxIDBytes = 1024
	// MaxRecordBytes bounds a message, whatever the broker allows, so that it fits a change to its session.
	MaxRecordBytes = 8 << 20

	// A session has at most so many subscriptions, whose stored form has about so many bytes at most. A target counts
	// targetBytes beyond its texts, and partitionBytes for the offsets in each partition of its topic.
	maxSubscriptions     = 20_000
	maxSubscriptionBytes = 4 << 20
	targetBytes          = 48
	partitionBytes       = 8
	// A target takes about targetMemoryBytes more in memory. The first freeSubscriptionBytes of a session need no
	// budget.
	targetMemoryBytes     = 512
	freeSubscriptionBytes = 16 << 10
	// A session with fewer than minPartialSubscriptions writes all of them whenever it is saved.
	minPartialSubscriptions = 16
	// maxRetainedKeys bounds the keys in one request for retained messages.
	maxRetainedKeys = 256

	// maxScheduled bounds the references to scheduled records that a session holds.
	maxScheduled = 1000
	// maxScheduleSleepMillis is how soon a session with scheduled records notices that the clock was set.
	maxScheduleSleepMillis = 60_000
	// metadataLagMillis is how long a publisher or a broker may act on old partitions or rules.
	metadataLagMillis = 10_000
	// clockErrorMillis is how far the clocks of two brokers may differ.
	clockErrorMillis = 1000
	// maxPollPause bounds the pause between two looks at a reader that the session waits for.
	maxPollPause = 100 * time.Millisecond

	// A session holds up to queueBytes of messages that it has not sent, and the rest waits in the log. The first
	// minQueueBytes need no budget. See memory.go.
	queueBytes    = 4 << 20
	minQueueBytes = 8 << 10
	// loadBytes is what a read for the backlog is charged, because its size is not known in advance.
	loadBytes = 512 << 10
	// A session that has sent nothing for stalledChecks checkpoints is disconnected if others wait for its memory.
	stalledChecks = 6

	// Publish waits while a session has pendingBytes without a result.
	pendingBytes = 1 << 20
	// maxUnpaidBytes bounds the records that a later one pays for; see run.
	maxUnpaidBytes = 8 << 10

	// A session is saved at every checkpointTicks-th tick if it has made progress, and after checkpointAcks
	// acknowledgements.
	tick            = time.Second
	checkpointTicks = 5
	checkpointAcks  = 1000
	// Records that do not match count as progress only in large numbers, so that the checkpoints of idle sessions cost
	// at most one write for every idleRecordsPerSession records.
	minIdleRecords        = 20_000
	idleRecordsPerSession = 20

	// evictTimeout is how long a broker gets to save a session that another connection takes over.
	evictTimeout = time.Second
	// flushTimeout is how long a connection that ends then waits for its last batch. That avoids a fence, which delays
	// all publishers, and on a busy cluster would make more of them reconnect. An attempt that is refused takes up to
	// three commits, and the wait must cover those even if they are slow.
	flushTimeout = 2 * time.Second
	// evictRoundTrip is how much longer than both timeouts the other broker waits for its answer.
	evictRoundTrip = 500 * time.Millisecond
	// drainTimeout is how long the end of a connection waits for its publishes.
	drainTimeout = 5 * time.Second
	// loadTimeout bounds a read of retained or unacknowledged messages.
	loadTimeout = 30 * time.Second
)

// The limits of shared subscriptions.
const (
	// JobLease is how long the messages of a member stay with it after its broker has died.
	JobLease = 10 * time.Second

	maxSharedNameBytes = 1024

	// A member follows the leaders at each memberTick, and renews its leases every renewTicks. It gives back the jobs
	// that it has not sent if none of them has left for stallTicks.
	memberTick = 250 * time.Millisecond
	renewTicks = 12
	stallTicks = 4
	// firstCredit bounds the jobs that a member asks each broker for until it knows the size of a message.
	firstCredit = 16
	// leaveTimeout is how long a member that ends waits for its last verdicts to be committed.
	leaveTimeout = time.Second
)
