// Package fairshare divides a broker between publishers and the readers and replicas that are behind them.
//
// A reader or replica is behind if it lacks what the partition had a second ago. A [Scheduler] samples the progress of
// those twice a second, and can set two kinds of rate limit. While it sets none, a publish costs it one atomic load, and
// a delivery one lookup.
//
// # Pacing publishers
//
// If a reader or replica is behind and is not clearly faster than the partition's publishers, they are paced to
// catchUpRatio of its speed. The limit rises as it gets close to the end. It is never below publishShare of the rate
// that the publishers had without it, and urgent classes ignore it.
//
// Pacing begins only on a broker without spare capacity, and only for a reader that waits for the broker rather than the
// reverse, and that does not keep rewinding (reader.go). A slow link or a follower's slow disk looks the same as a busy
// broker, so pacing begins as a trial. It continues only for those that become faster during the trial, which shows that
// publishing was what limited them. Each failed trial doubles the time until the next one. A new or returning replica
// needs no trial if it can gain on publishers that keep their share, because that ends when it has caught up.
//
// All pacing stops for the last ticks of each cycle, so that the broker's spare capacity and the unpaced rates are
// measured again. A reader that has passed a trial needs no other until it has caught up. Trials and cycles begin at
// multiples of the time that the brokers agree on. Otherwise the publishers of other partitions would take the capacity
// that a trial frees, and the trial would fail.
//
// # Limiting readers
//
// While the broker is overloaded, the readers that are behind are together limited to readShare of their unlimited
// rate, or to readsPerPublish times what the broker appends if that is more. Live consumers are never limited, and
// neither are the readers for which publishers are paced.
//
// # Bounds
//
// The scheduler keeps a few hundred bytes for each local replica, and for each reader or replica that is behind. It
// forgets a reader after a window without a delivery, and its name after rewindTicks. Each publishing or reading
// goroutine waits for itself.
package fairshare
