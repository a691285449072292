package protocol

import (
	"fmt"
	"math"
	"time"
)

const (
	// IdempotencyWindow is how long a partition remembers an idempotency key after its last use.
	IdempotencyWindow = 10 * time.Minute
	// MaxIdempotencyKeyBytes bounds the length of an idempotency key.
	MaxIdempotencyKeyBytes = 255
	// IdempotencyEpoch is the epoch of every [IdempotentProducer], and of no other internal producer.
	IdempotencyEpoch ProducerEpoch = math.MaxUint32
)

// FirstIdempotentSequence returns the sequence at which the records of a request begin in each partition, from level 10
// on. It consists of bits 24 to 61 of a digest of those records.
func FirstIdempotentSequence(digest uint64) Sequence { return Sequence(digest & (1<<62 - 1<<24)) }

// DividedSequence is the first sequence of a request whose records are divided among so many partitions.
func DividedSequence(digest uint64, partitions int) Sequence {
	return FirstIdempotentSequence(digest + uint64(partitions)<<24)
}

// DivisionOf returns the partitions of the [DividedSequence] that has led to next. It reports false if that is the
// sequence of other records.
func DivisionOf(digest uint64, next Sequence) (partitions int, ok bool) {
	n := FirstIdempotentSequence(uint64(FirstIdempotentSequence(uint64(next))-FirstIdempotentSequence(digest))) >> 24
	return int(n), n >= 1 && n <= MaxPartitions
}

// IdempotentProducer returns the producer that stands for an account's idempotency key. It is an internal one, so no
// client can use it by its ID.
func IdempotentProducer(account, key string) ProducerID {
	return InternalProducer(fmt.Sprintf("idempotency/%d/%s/%s", len(account), account, key))
}
