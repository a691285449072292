// Package topicstats measures the rate, size and lag of each topic and subscription on this broker.
//
// Current figures (list.go) and metrics (metrics.go) cover the partitions that the broker leads, so those of all brokers
// add up. The history (history.go) covers all its replicas. It is only in memory, but outlives the failure or restart of
// a broker, because the other replicas have recorded the same.
//
// Bounds: a step visits each replica and cursor once, and reads nothing from disk. The history has at most maxSamples
// samples, and the metrics name at most MaxTopics topics.
package topicstats
