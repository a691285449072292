package state

import (
	"fmt"

	"github.com/trunkline/trunkline/protocol"
)

// The values of Result.B for the refusals that concern transactions and imports. Replicas compare results, so never
// renumber.
const (
	transactionEnded = 16 + iota
	earlierTransaction
	tooManyTransactions
	tooManyRanges
	tooManyIntents
	transactionOpen
	keyLocked
	keyChanged
	keysInvalid
	keysFull
	notCompacted
	cursorLost
	cursorPassed
	cursorPending
	jobLost
	jobPending
	sequenceReused
	indexBehind
	compactionChanging
	roomPending
	importRunning
	importMalformed
	importOtherSource
	importRecovered
	importNotEmpty
	restoreHeld
	restoreNotEmpty
	restoreInterrupted
)

var transactionRefusals = map[uint64]string{
	transactionEnded:    "the transaction has ended, or has timed out",
	earlierTransaction:  "an earlier transaction of the producer has not ended in the partition",
	tooManyTransactions: fmt.Sprintf("the partition has %d open transactions", MaxOpenTransactions),
	tooManyRanges: fmt.Sprintf("the partition has %d ranges of aborted or open records; it accepts transactions again when retention has removed some",
		MaxAbortedRanges),
	tooManyIntents: fmt.Sprintf("a transaction may use %d keys and write %d MiB in a compacted partition, and all open ones together %d times as much",
		MaxIntentRecords, MaxIntentBytes>>20, intentsPerPartition),
	transactionOpen: "the producer has an open transaction, so its batches must be transactional",
	keyLocked:       "another transaction is using one of the keys",
	keyChanged:      "a key does not have the revision that the transaction requires",
	keysInvalid: fmt.Sprintf("the topic is compacted, so every record of a transaction needs a key of at most %d bytes and valid key options "+
		"without a lease", protocol.MaxKeyBytes),
	keysFull:           "the partition is full: delete keys, or raise the topic's size limit",
	notCompacted:       "the topic is not compacted, so it cannot check the revision of a key",
	cursorLost:         "the consumer is no longer the active one of its subscription",
	cursorPassed:       "a message has already been acknowledged",
	cursorPending:      "a transaction that acknowledges messages of the subscription has not ended yet",
	jobLost:            "the worker no longer holds the job",
	jobPending:         "another transaction is finishing the job",
	sequenceReused:     "the batch has a sequence number that an earlier transaction has used",
	indexBehind:        "conditions and leases must wait until the partition's open Kafka transactions have ended and its keys are indexed",
	roomPending:        "the partition has no room until open transactions have ended and expired keys are removed",
	compactionChanging: "the partition is changing its kind of compaction",
	importRunning:      "the topic is being imported, and is read-only until `trunkline kafka cutover`",
	importMalformed:    "the step of the import is malformed",
	importOtherSource:  "the partition is the copy of another source: the source topic was re-created, or is in another cluster",
	importRecovered:    "a restore or recovery of this cluster has skipped the partition's low offsets, so it cannot take the source's: import into a new cluster",
	importNotEmpty:     "the partition has been written to, or belongs to a bucket, so it cannot take the source's offsets",
	restoreHeld:        "the topic was restored or imported, and is read-only until `trunkline topic resume`",
	restoreNotEmpty:    "the partition has been written to, or another export has been imported into it: choose another topic",
	restoreInterrupted: "a recovery of the cluster has interrupted the import: delete the topic, and import it again",
}

func refusal(code protocol.Code, why uint64) Result { return Result{Code: code, B: why} }

// transactionErr describes a refusal that concerns transactions, and returns nil for all other results.
func (r Result) transactionErr(o Op) *protocol.Error {
	if r.Code == 0 || o.code == codeCursorAck { // that operation has its activation in B
		return nil
	}
	if r.B == tooManyTransactions && o.preparesNative() { // they end in a moment, so the client runs this one again
		r.Code = protocol.CodeTransactionConflict
	}
	if text, ok := transactionRefusals[r.B]; ok {
		return protocol.Errorf(r.Code, "%s", text)
	}
	if o.IsTransaction() && r.Code != protocol.CodeInternal {
		return protocol.Errorf(r.Code, "the partition cannot use the transaction's request")
	}
	return nil
}
