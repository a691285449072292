package wire

import (
	"github.com/trunkline/trunkline/protocol"
	"github.com/trunkline/trunkline/protocol/internal/mpack"
)

// CommitTransaction makes all of its parts take effect, or none. Any broker accepts it. A client that gets no answer
// sends the same request again, and receives the outcome of the first one.
type CommitTransaction struct {
	// Session is a random number other than 0. A session has one transaction at a time, and numbers them in ascending
	// order from 1.
	Session  uint64
	Sequence uint64
	Parts    []TransactionPart // each partition at most once
	// Owner and Client describe the client of a request that a broker passes on. Clients leave them empty.
	Owner, Client string
	// Guarded says that the first part checks the key of a lock; see Participant.Guard. It needs
	// protocol.FeatureLockGuards.
	Guarded bool
}

// TransactionPart is what a transaction does in one partition.
type TransactionPart struct {
	Topic     protocol.TopicID
	Partition protocol.Partition
	Batches   [][]byte // of version 1, with zeros for the producer and sequence; a decoded one aliases the input
	Checks    []KeyCheck
	Cursors   []CursorAck
	Jobs      []JobAck
	// Reservation is the ID under which the client has reserved keys of the partition, or 0; see [KeyReserve].
	Reservation uint64
}

// KeyCheck requires that a key keeps its revision until the transaction commits.
type KeyCheck struct {
	Key      []byte
	Revision protocol.Revision // 0 requires that the key has no value
}

// CursorAck moves the cursor of an exclusive subscription to To. It fails if another consumer has become active, or if
// the message at From has already been acknowledged.
type CursorAck struct {
	Subscription string
	Activation   protocol.Activation
	From, To     protocol.Offset
}

// JobAck finishes a message of a shared subscription. It fails unless the message is still held under the lease.
type JobAck struct {
	Subscription string
	Offset       protocol.Offset
	Lease        protocol.Lease
}

// TransactionOutcome is the response to [CommitTransaction].
type TransactionOutcome struct {
	Aborted *Error // why nothing takes effect; nil if the transaction is committed
	// Pending reports that a partition is slow to apply an outcome. The session's next transaction may wait for it.
	Pending bool
	// Coordinator is the broker to which the session's requests take the shortest way.
	Coordinator protocol.BrokerID
}

// TransactionState is the phase of a transactional ID. The values are stored, and must never change.
type TransactionState uint8

// The states have the names that Kafka gives them.
const (
	TransactionEmpty          TransactionState = 0 // the producer has not begun a transaction
	TransactionOngoing        TransactionState = 1
	TransactionPrepareCommit  TransactionState = 2 // it is decided, and the partitions are being told
	TransactionPrepareAbort   TransactionState = 3
	TransactionCompleteCommit TransactionState = 4
	TransactionCompleteAbort  TransactionState = 5
)

// String returns the name of the state.
func (s TransactionState) String() string {
	if s > TransactionCompleteAbort {
		return "Unknown"
	}
	return [...]string{"Empty", "Ongoing", "PrepareCommit", "PrepareAbort", "CompleteCommit", "CompleteAbort"}[s]
}

// Open reports whether partitions may still be waiting for the outcome.
func (s TransactionState) Open() bool { return s >= TransactionOngoing && s <= TransactionPrepareAbort }

// TransactionInfo describes a transactional ID and its latest transaction.
type TransactionInfo struct {
	ID            string
	Native        bool   // it is a session of [CommitTransaction], and not a Kafka producer
	Owner         string // an account; "" if the client was anonymous
	Client        string // the name that the client gave itself
	State         TransactionState
	Producer      protocol.ProducerID
	Epoch         protocol.ProducerEpoch
	TimeoutMillis uint32
	StartMillis   uint64        // when the transaction began, Unix ms
	Partitions    []Participant // empty unless the state is open
}

// Participant is a partition that takes part in a transaction.
type Participant struct {
	Topic     protocol.TopicID
	Partition protocol.Partition
	Last      bool // it learns of a commit after the others
	// Guard makes it learn of a commit after all others, including those with Last. The key of the lock that it has
	// checked cannot be written until then, so the next holder finds the whole transaction applied.
	Guard bool
}

// TransactionRecord is a value in [protocol.TransactionsTopic], whose key is the transactional ID.
type TransactionRecord struct {
	TransactionInfo
	// Writer and Number identify the latest transaction to its partitions. Writer differs from Producer once the
	// epochs of that ID are used up.
	Writer protocol.ProducerID
	Number uint64
	// The previous identity may repeat the request that replaced it, or recover from a timeout. It is zero if a new
	// producer has fenced it.
	PreviousProducer protocol.ProducerID
	PreviousEpoch    protocol.ProducerEpoch
	UpdateMillis     uint64 // Unix ms
	Reason           *Error // why the latest transaction was aborted, unless its client asked for that
	// Generation is the number of recoveries with data loss that the cluster had when the producer got its ID, or when a
	// native transaction began.
	Generation uint32
	// Predecessor is the transaction before the latest, while a partition may not have applied it. It needs level 9.
	Predecessor *DecidedTransaction
}

// DecidedTransaction has what a coordinator needs to deliver a decision. See [TransactionRecord] for the fields.
type DecidedTransaction struct {
	State       TransactionState // TransactionPrepareCommit or TransactionPrepareAbort
	Writer      protocol.ProducerID
	Epoch       protocol.ProducerEpoch
	Number      uint64
	StartMillis uint64
	Partitions  []Participant
}

// ListTransactions requests the open transactions of the whole cluster, of which it returns those that the client owns
// or may observe. Any broker answers it.
type ListTransactions struct {
	// Partition limits the request to one partition of [protocol.TransactionsTopic]. Only brokers set it.
	Partition *protocol.Partition
}

// Transactions is the response to [ListTransactions].
type Transactions struct {
	Transactions []TransactionInfo    // the oldest first
	Unavailable  []protocol.Partition // of [protocol.TransactionsTopic], whose transactions are missing
	Omitted      uint32               // the number of younger transactions for which the response had no room
}

// AbortTransaction aborts the ongoing transaction of a transactional ID. Any broker accepts it.
type AbortTransaction struct {
	ID string
}

// JoinTransaction asks a coordinator whether a Kafka producer may write to partitions. Only brokers send it.
type JoinTransaction struct {
	ID         string
	Producer   protocol.ProducerID
	Epoch      protocol.ProducerEpoch
	Partitions []Participant
	Add        bool // add the partitions, and begin a transaction if necessary
	Account    string
}

// JoinTransactionOK is the response to [JoinTransaction].
type JoinTransactionOK struct {
	Number         uint64
	DeadlineMillis uint64 // Unix ms after which no partition may begin the transaction
}

// CheckTransaction asks a coordinator whether it will still end a transaction. Only brokers send it.
type CheckTransaction struct {
	Producer protocol.ProducerID
	Number   uint64
}

// CheckTransactionOK is the response to [CheckTransaction].
type CheckTransactionOK struct {
	Open      bool
	Committed bool // it is open, and its commit is decided
}

// ApplyTransaction has the leader of a partition commit an operation of a transaction. Only brokers send it.
type ApplyTransaction struct {
	Topic     protocol.TopicID
	Partition protocol.Partition
	Operation []byte // a decoded one aliases the input
	// Speculative marks the prepare of a transaction that may yet fail on its keys. A partition that has many aborted
	// records declines it with protocol.CodeInvalidTransactionState. A commit with this flag is answered once it is queued.
	Speculative bool
}

// TransactionOK is the response to [AbortTransaction] and [ApplyTransaction].
type TransactionOK struct{}

// Append appends the encoded message to dst.
func (m *TransactionPart) Append(dst []byte) []byte { return encode(dst, m.fields) }

// Decode decodes b into m, replacing its contents.
func (m *TransactionPart) Decode(b []byte) error {
	*m = TransactionPart{}
	return decode("TransactionPart", b, m.fields)
}

// Append appends the encoded message to dst.
func (m *TransactionRecord) Append(dst []byte) []byte { return encode(dst, m.fields) }

// Decode decodes b into m, replacing its contents.
func (m *TransactionRecord) Decode(b []byte) error {
	*m = TransactionRecord{}
	return decode("TransactionRecord", b, m.fields)
}

func (m *CommitTransaction) fields(c *mpack.Codec) {
	mpack.Uint(c, &m.Session)
	mpack.Uint(c, &m.Sequence)
	mpack.Slice(c, &m.Parts, protocol.MaxTransactionPartitions, nested)
	c.String(&m.Owner)
	c.String(&m.Client)
	c.Bool(&m.Guarded)
}

func (m *TransactionPart) fields(c *mpack.Codec) {
	mpack.Uint(c, &m.Topic)
	mpack.Uint(c, &m.Partition)
	mpack.Slice(c, &m.Batches, unlimited, (*mpack.Codec).View)
	mpack.Slice(c, &m.Checks, unlimited, nested)
	mpack.Slice(c, &m.Cursors, unlimited, nested)
	mpack.Slice(c, &m.Jobs, unlimited, nested)
	mpack.Uint(c, &m.Reservation)
}

func (m *KeyCheck) fields(c *mpack.Codec) {
	c.Bytes(&m.Key)
	mpack.Uint(c, &m.Revision)
}

func (m *CursorAck) fields(c *mpack.Codec) {
	c.String(&m.Subscription)
	mpack.Uint(c, &m.Activation)
	mpack.Uint(c, &m.From)
	mpack.Uint(c, &m.To)
}

func (m *JobAck) fields(c *mpack.Codec) {
	c.String(&m.Subscription)
	mpack.Uint(c, &m.Offset)
	mpack.Uint(c, &m.Lease)
}

func (m *TransactionOutcome) fields(c *mpack.Codec) {
	mpack.Optional(c, &m.Aborted, nested)
	c.Bool(&m.Pending)
	mpack.Uint(c, &m.Coordinator)
}

func (m *TransactionInfo) fields(c *mpack.Codec) {
	c.String(&m.ID)
	c.Bool(&m.Native)
	c.String(&m.Owner)
	c.String(&m.Client)
	mpack.Uint(c, &m.State)
	mpack.Uint(c, &m.Producer)
	mpack.Uint(c, &m.Epoch)
	mpack.Uint(c, &m.TimeoutMillis)
	mpack.Uint(c, &m.StartMillis)
	mpack.Slice(c, &m.Partitions, protocol.MaxTransactionPartitions, nested)
}

func (m *Participant) fields(c *mpack.Codec) {
	mpack.Uint(c, &m.Topic)
	mpack.Uint(c, &m.Partition)
	c.Bool(&m.Last)
	c.Bool(&m.Guard)
}

func (m *TransactionRecord) fields(c *mpack.Codec) {
	c.Message(m.TransactionInfo.fields)
	mpack.Uint(c, &m.Writer)
	mpack.Uint(c, &m.Number)
	mpack.Uint(c, &m.PreviousProducer)
	mpack.Uint(c, &m.PreviousEpoch)
	mpack.Uint(c, &m.UpdateMillis)
	mpack.Optional(c, &m.Reason, nested)
	mpack.Uint(c, &m.Generation)
	mpack.Optional(c, &m.Predecessor, nested)
}

func (m *DecidedTransaction) fields(c *mpack.Codec) {
	mpack.Uint(c, &m.State)
	mpack.Uint(c, &m.Writer)
	mpack.Uint(c, &m.Epoch)
	mpack.Uint(c, &m.Number)
	mpack.Uint(c, &m.StartMillis)
	mpack.Slice(c, &m.Partitions, protocol.MaxTransactionPartitions, nested)
}

func (m *ListTransactions) fields(c *mpack.Codec) { mpack.Optional(c, &m.Partition, mpack.Uint) }

func (m *Transactions) fields(c *mpack.Codec) {
	mpack.Slice(c, &m.Transactions, unlimited, nested)
	mpack.Slice(c, &m.Unavailable, protocol.MaxPartitions, mpack.Uint)
	mpack.Uint(c, &m.Omitted)
}

func (m *AbortTransaction) fields(c *mpack.Codec) { c.String(&m.ID) }

func (m *JoinTransaction) fields(c *mpack.Codec) {
	c.String(&m.ID)
	mpack.Uint(c, &m.Producer)
	mpack.Uint(c, &m.Epoch)
	mpack.Slice(c, &m.Partitions, protocol.MaxTransactionPartitions, nested)
	c.Bool(&m.Add)
	c.String(&m.Account)
}

func (m *JoinTransactionOK) fields(c *mpack.Codec) {
	mpack.Uint(c, &m.Number)
	mpack.Uint(c, &m.DeadlineMillis)
}

func (m *CheckTransaction) fields(c *mpack.Codec) {
	mpack.Uint(c, &m.Producer)
	mpack.Uint(c, &m.Number)
}

func (m *CheckTransactionOK) fields(c *mpack.Codec) {
	c.Bool(&m.Open)
	c.Bool(&m.Committed)
}

func (m *ApplyTransaction) fields(c *mpack.Codec) {
	mpack.Uint(c, &m.Topic)
	mpack.Uint(c, &m.Partition)
	c.View(&m.Operation)
	c.Bool(&m.Speculative)
}

func (*TransactionOK) fields(*mpack.Codec) {}
