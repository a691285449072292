package protocol

const (
	// ResendSubscription is the shared subscription of a dead-letter topic that records which dead letters were resent.
	ResendSubscription = "trunkline-resend"
	// DropDeadLetters takes the place of a policy's dead-letter topic if failed jobs are not to be kept. No topic can have
	// this name.
	DropDeadLetters = ":drop"
)

// DefaultDeadLetterTopic returns the topic for the failed jobs of a topic's work queues, unless their policies name one.
func DefaultDeadLetterTopic(topic string) string { return topic + ".dead" }

// NamesDeadLetterTopic reports whether a policy's setting is a topic, rather than the default or [DropDeadLetters].
func NamesDeadLetterTopic(setting string) bool { return setting != "" && setting != DropDeadLetters }
