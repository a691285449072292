package protocol

import (
	"crypto/sha256"
	"fmt"
)

const (
	// ResendSubscription is the shared subscription of a dead-letter topic that records which dead letters were resent.
	ResendSubscription = "trunkline-resend"
	// DropDeadLetters takes the place of a policy's dead-letter topic if failed jobs are not to be kept. No topic can have
	// this name.
	DropDeadLetters = ":drop"
	// DeadLetterSuffix ends the name of a default dead-letter topic.
	DeadLetterSuffix = ".dead"
)

// DefaultDeadLetterTopic returns the topic for the failed jobs of a topic's work queues, unless their policies name one.
// If the name would be too long, a hash of the topic's name replaces its end.
func DefaultDeadLetterTopic(topic string) string {
	suffix := DeadLetterSuffix
	if len(topic)+len(suffix) > MaxNameBytes {
		suffix = fmt.Sprintf("-%.8x%s", sha256.Sum256([]byte(topic)), suffix)
		topic = topic[:MaxNameBytes-len(suffix)]
	}
	return topic + suffix
}

// NamesDeadLetterTopic reports whether a policy's setting is a topic, rather than the default or [DropDeadLetters].
func NamesDeadLetterTopic(setting string) bool { return setting != "" && setting != DropDeadLetters }
