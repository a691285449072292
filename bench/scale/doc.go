// Package scale measures what many partitions cost.
//
// It starts three real broker processes, creates a topic with hundreds of replicated partitions, waits until each has a
// leader, writes to and reads from each, measures processor time, memory, goroutines and descriptors of every broker
// while nothing happens, kills all brokers at once and measures how long after their start every partition serves again.
// On a new cluster, it then kills the busiest leader a few times under light load (package bench/trial). The result says whether the limits
// were kept: idle processor time, memory, restart and publish pause.
//
// RunSizes compares what a topic costs among few and among many: creating it, leaving it alone, and restarting its broker.
// RunDay squeezes a day of quiet traffic into an hour and looks for what grows.
// RunKeys compares the memory, the cost of a get and the restart of a broker with few and with many keys in a bucket.
// Grow measures what a restart and a new broker move.
package scale
