// Package queue implements shared subscriptions (work queues), which lease individual messages to workers.
//
// On the leader of a partition, the package decides which worker holds which message and which message goes next.
// Whatever must survive the leader is committed to the partition's state ([state.Queue]) before anyone learns of it: a
// grant before the worker receives the message, and a verdict before the worker is told that it counts. Output goes to
// a [Sink], which the listener implements.
//
//	Manager --> subscription: the workers that are connected to this broker
//	                 |
//	                 +--> queue: one for each partition led here, each with an event loop:
//	                          verdicts, timers, new messages --> changes --> one step --> commit --> workers
//
// A queue works on a copy of the state that already includes the steps in flight. If a step fails or has an unexpected
// result, the queue reloads the committed state, as a new leader would (queue.load).
//
// A queue examines every record once, for the subscription's index (package queueindex), and loads only the messages
// that workers will need next. Followers maintain the same index (indexes.go). The queues of a replica share decoded
// batches, and an idle one neither examines nor wakes for the records that do not concern it (log_summary.go).
//
//	log --> index --> due: backlog --> loaded: ready queue --> leased
//	          |                           |   ^
//	          v                           v   |
//	       expired                     held by key
//
// A message costs one fsync between its publisher and its worker. Offsets are granted before their messages are
// published (pregrant.go), and a step that nobody waits for, such as verdicts and pregrants, is written together with
// the next append.
//
// # Terms
//
//   - A step is a list of changes that are committed atomically. Its number is the lease of the messages it grants.
//   - A verdict is a worker's decision on a message, such as ack, nack or reject.
//   - An output is a dead letter, a receipt or a forwarded message. A message that has ended becomes final once its
//     outputs are published (outbox.go).
//   - A flow is the pending outputs of one identity for one destination. While it is congested, the messages that would
//     add to it are deferred (outbox_flows.go).
//   - A suspect is a message that may crash workers. A worker holds at most one at a time (lease_expiry.go).
//   - The messages of a parked key wait until the key is woken (park.go).
//   - The backlog is the messages that are ready and not in memory (log_scan.go).
//   - An offer is the priorities of a queue's ready messages. The offers decide which queue gets credit (priority.go).
//   - A held message has left memory because it waits for its key (held.go).
//   - A message is open while it is leased or has unpublished outputs. One that waits for a retry is not, and leaves
//     memory too (retries.go).
//
// # Invariants
//
//  1. A worker receives a message only after its grant is committed, which may precede the message itself. No other
//     worker receives the message until the lease expires or the worker gives it back.
//  2. Leases expire by this broker's monotonic clock alone. After a leader change, every lease gets its full duration
//     again (restoreLease). A message is sent to its worker in the first half of its lease or not at all.
//  3. A verdict counts only under the lease by which the worker holds the message, or if it ends the message before
//     another worker has taken it (late_verdicts.go).
//  4. In an ordered subscription, only the first message of a key that is not final is ever delivered.
//  5. The offsets of aborted transactions, and the records that do not match the policy's key pattern or were resent to
//     another subscription (filter.go), become final without being delivered, and have no outputs.
//  6. A job that an open transaction acknowledges keeps its lease. After a commit it ends as done (transactions.go).
//  7. A seek ends an unfinished message only by discarding it, with its receipt (seek.go, discard.go).
//  8. While the partition is held after a restore, no message is delivered or expires, and no output is published.
//
// # Bounds
//
// A queue keeps in memory at most state.MaxOpenJobs open messages, about twice readAhead ready ones of each priority,
// maxBlocked that wait for their key, and about maxPendingReceipts with receipts. Each takes itemBytes and its key, and
// maxLoaded bounds their sum. At most maxStepsInFlight steps are in flight. Each worker is limited by maxCredit and
// maxPendingSettles. Each of at most state.MaxRetries retries has a timer and, in an ordered subscription, the hash of
// its key. Messages and caches are charged to the broker's pools (memory.go).
package queue
