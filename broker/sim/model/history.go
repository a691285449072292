package model

import (
	"math"
	"time"
)

// History is all that the applications and the operator have done and seen.
type History struct {
	Skew time.Duration // the most by which a wall clock is wrong without an event
	// SearchLimit bounds the search for the linearization of a key, and makes it a violation if that has no result.
	// Without it, the search is short and may end undecided.
	SearchLimit time.Duration

	Layouts  []Layout
	ShrunkTo int // the fewest brokers that the operator has tried to leave; 0 if none was decommissioned

	Brokers       int // the most that the cluster has had
	MaxRecord     int
	AccessControl bool
	Kafka         bool          // the brokers have that listener
	Lease         time.Duration // how long a site may serve without the store; 0 without limit

	Topics        []*Topic
	Messages      []*Message // in the order of their IDs, which begin at 1
	Consumers     []*Consumer
	Events        []*Event
	Calls         []*Call
	Subscriptions []*DeviceSubscription
	JobCounts     []JobCount
	Traces        []Trace `json:"-"` // The fault harness, which saves its histories, has none.
	Ownerships    []*Ownership
	Holds         []*Hold
	Accounts      *Accounts
	Transfers     []Transfer
	LockWaits     []LockWait
	Health        []*Health
	Copies        []Copy
	Imports       []Import
	Passwords     []*PasswordChange
	Dismissals    []*Dismissal
	Reassignments []*Reassignment
	ACLTrials     []ACLTrial
	Intrusions    []Intrusion
	Selections    []Selection
	Dials         []Dial
	Repetitions   []Repetition
	LeaseRequests []LeaseRequest
	Restores      []*Restore
	Promotions    []*Promotion
	Backups       []Backup
	Unarchived    []Unarchived
	Mistakes      []Mistake

	ServiceConnections []*ServiceConnection

	// The following are read at the end.
	Receipts    []Receipt
	DeadLetters []Receipt
	Results     []Result
	Kept        []Kept
	Inventory   Inventory
	Balances    []int64 // of the accounts of the transfers; nil if they were not read
	End         time.Duration

	ConnectionEvents []ConnectionEvent
	Logins           []string // the client IDs of the MQTT logins that had succeeded before those were read

	Excused []string       // the names of the allowances that the recorder itself has applied
	uses    map[string]int // nil unless Audit counts them
}

// Never is later than all other times.
const Never = time.Duration(math.MaxInt64 / 4)

// Span is a period of time since the beginning of the world. The clock never returns the same time twice.
type Span struct{ From, To time.Duration }

func (s Span) overlaps(o Span) bool { return s.From <= o.To && o.From <= s.To }
func (s Span) contains(o Span) bool { return s.From <= o.From && o.To <= s.To }

// Outcome is what the writer of a message was told.
type Outcome int

// The outcomes.
const (
	Unknown Outcome = iota
	Accepted
	Refused
	Rejected // its condition failed
)

// Protocol is how a client talks to the brokers.
type Protocol string

// The protocols.
const (
	Native Protocol = "native"
	Kafka  Protocol = "Kafka"
	MQTT   Protocol = "MQTT"
	HTTP   Protocol = "HTTP"
)

// Client is an application. It has the rights and the quota of its tenant.
type Client struct {
	App, Tenant string
	Via         Protocol
}

// Topic is a name that may be deleted and created again, always with the same kind of settings.
type Topic struct {
	Name, Tenant string
	Compacted    bool
	Table        bool // it is compacted, and Kafka's rules apply to it
	ByTimestamp  bool // as in Kafka, retention also waits for the timestamps of records
	AppendTime   bool // the brokers have replaced the timestamps of records at some time
	Policy
	Settings []Settings // in the order of the changes
}

// Policy is that of the topic's shared subscription.
type Policy struct {
	Ordered     bool
	DeadLetters bool // it names a topic for them
	Drops       bool // it asks for no dead letters
	MaxAttempts int
}

// Settings are those of a topic after a change.
type Settings struct {
	Span           // of the change
	Partitions     int
	Retention      time.Duration
	Limit, Segment int           // bytes per partition
	SegmentAge     time.Duration // Kafka's segment.ms
	Lag            time.Duration // of compaction
	KafkaBatch     int           // max.message.bytes, or 0
	Queue          bool
}

// Place is the position of a record.
type Place struct {
	Partition int
	Offset    int64
}

// Message is a record, or a write of a key or an object. Its payload contains its ID.
type Message struct {
	ID int
	Client
	Span
	Outcome    Outcome
	Topic, Key string
	Size       int
	Place      *Place // nil unless the answer has one
	// Messages with the same Sequence, which is not 0, were sent by one producer in the order of their IDs.
	Sequence    int
	Transaction int           // 0 outside a transaction
	Appended    time.Duration // when a Kafka transaction's produce request was answered, or an accounted job was stored
	Committing  time.Duration // when a Kafka transaction's producer asked for the commit; 0 if it did not

	Due, Expires time.Duration // 0 if it has none
	Relative     bool          // its publisher has named those times as delays
	Unstamped    bool          // its publisher has given it no timestamp
	BadSchedule  bool          // its delivery time is not in Unix milliseconds, so Due is 0
	WantsReceipt bool
	Reference    string // a header of its publisher, which its receipt must repeat
	Resent       bool   // it is the copy of a dead letter of Work
	FirstID      string // the ID that its publisher was given; only if it is Resent, or a worker has forwarded it
	Compressible bool
	Malformed    bool
	Poison       bool // the output of Count for it is too large
	Repeated     bool // it is sent again after its answer, under the same idempotency key

	Delete      bool
	Conditional bool
	Replaces    int   // the message whose revision a conditional write requires; 0 if there is none
	Expected    int64 // the revision that a conditional write requires, where 0 means no value
	Revision    int64 // 0 unless the answer has one
	Expiry      Span  // when the value's own time to live or session ends; zero if it has none

	InSession bool

	// A Deferred message is acknowledged when the brokers have stored it elsewhere, and reaches its topic a little later.
	Deferred   bool
	Connection int // numbers the connections of an MQTT device from 1
	QoS        int
	ReasonCode bool // its acknowledgement can refuse it, as in MQTT 5
	Retain     bool
	Will       bool // Span.To is when the device had connected again
	Owed       bool // it is a will, and its connection has ended without a DISCONNECT

	Broker    string        // the address to which the device of a will was connected
	Dismissed time.Duration // when that broker told the device that it was drained or stopping
}

// Role is the way in which a consumer reads.
type Role string

// The roles.
const (
	Scan       Role = "scan"   // reads a topic from its start to its end
	Mirror     Role = "mirror" // reads a topic into which transactions copy this one
	Subscriber Role = "subscriber"
	Worker     Role = "worker"
	Leaser     Role = "leaser" // a worker whose leases are not renewed, and outlast its jobs
	Member     Role = "member" // of an MQTT shared subscription
	Processor  Role = "processor"
	Getter     Role = "get"
	Lister     Role = "listing"
	Watcher    Role = "watcher"
	Device     Role = "device"
	// A RetainedReader subscribes to one name with a new session, and gets only its retained message.
	RetainedReader Role = "retained reader"
)

// Consumer is one uninterrupted use of a topic by one reader of any kind.
type Consumer struct {
	Client
	Span
	Role       Role
	Topic      string
	Group      string        // the name of its subscription or consumer group
	Key        string        // its filter; empty for all keys
	Opened     time.Duration // when the brokers had accepted it; 0 if they did not
	Complete   bool          // it has read all that it meant to
	Nearest    bool          // it may read a replica that lags
	CaughtUp   bool          // a watch ended after it had said that it has caught up
	Stale      bool          // it ended while it said that it is stale
	Slow       bool
	Follows    bool // a scan that does not stop at the end
	Gaps       []Gap
	Final      bool          // it ran after all other activity
	Committing time.Duration // for a get in a transaction that has committed: when the commit began
	Deliveries []*Delivery
}

// Delivery is a record or a value that a consumer has received.
type Delivery struct {
	Span         // of its handling
	Message  int // Empty, Garbage or an ID
	Key      string
	Place    *Place
	Revision int64

	Attempt   int
	Verdict   Verdict
	RetryAt   time.Duration // the earliest time for the next attempt, if the worker has asked for one
	Unsettled time.Duration // the length of the lease, if the request with the verdict has failed
	Committed time.Duration // when the brokers confirmed the acknowledgement; 0 if they did not

	Confirmed time.Duration // when a share consumer was told that its verdict has ended the job; 0 if it was not

	Account *Account // only if the history has Accounts

	QoS      int
	Retained bool
	Expired  bool // it is a deletion by the time to live
	Reset    bool // it is not a record: the watch starts again

	inDoubt bool // a forced promotion may have lost the record afterwards

	LeaderMoved bool // a share consumer was told that its lock had ended with the broker's leadership
}

// Deliveries that carry no message.
const (
	Empty   = 0  // a tombstone, a key without a value, or a key of a listing
	Garbage = -1 // a payload that is no message's
)

// Verdict is a worker's answer to a job.
type Verdict string

// The verdicts. A job that was interrupted has none.
const (
	Done   Verdict = "done"
	Failed Verdict = "failed"
	Reject Verdict = "rejected"
	Parked Verdict = "parked"
	// Stale is the verdict of a job whose lease had ended when it was settled.
	Stale Verdict = "stale"
	// Uncertain is the verdict of a job whose transaction has an unknown outcome.
	Uncertain Verdict = "uncertain"
)

// Receipt is the report of how a job has ended, or its dead letter.
type Receipt struct {
	Topic, Group string
	Place        Place
	Outcome      string
	Attempts     int // only if the history has Accounts

	ID        string        // of the message, as the report names it
	Reference string        // the publisher's header
	Time      time.Duration // of the outcome, as the report states it; 0 if it was not recorded
	Forwarded int           // the message, if the report is that of the queue to which a worker has forwarded it
}

// Result is the output of a stream processor, or of a job's transaction, for one input.
type Result struct {
	Topic, Group string
	Message      int
	Key          string
	Count        int  // the number of inputs with this key so far, if the processor counts them
	Skipped      bool // the library did not pass the input to the processor
}

// DeviceSubscription lasts from its acknowledgement until the device unsubscribes or starts a clean session.
type DeviceSubscription struct {
	Client
	Span
	Topic, Key string
	QoS        int // 0 if it is not known, or the device has other subscriptions that match the same names
}

// Hold is a period in which an application was certain that it held a lock.
type Hold struct {
	Span
	Topic string
	Token uint64
}

// Health is one result of the health check.
type Health struct {
	Span
	Problems map[string]string // the texts of the warnings and critical findings, by code
	Zones    Zones
	Final    bool
	Unsynced []string // why brokers fail their readiness probes; only if Final
	Unplaced int      // replicas that are missing although a broker could take them
}
