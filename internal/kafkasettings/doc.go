// Package kafkasettings holds Kafka's topic configuration: which keys and values are valid, how they are stored with a
// topic, and which of the topic's fields follow from them.
//
// The fields of a [wire.TopicConfig] are what partitions obey. Its KafkaSettings holds the keys that clients have set,
// as name=value, sorted and separated by spaces. A stored key never contradicts a field: [Edit] derives the fields from
// the keys, and [Reconcile] drops the keys that a change of a field has outdated. A field that no stored key explains,
// as in a topic that a native client has created, implies a key; see [Of].
//
// The metadata's state machine calls these functions, so their results cannot change without a new cluster level.
package kafkasettings
