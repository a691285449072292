// Package queue hands the messages of shared subscriptions to workers, one by one.
//
// It owns, on the leader of a partition, which worker has which message and which one is next. What must outlive the leader is in the
// partition's state (state.Queue) before anybody is told: that a message was handed out before the worker has it, that it is done before the worker
// hears so. Package native moves the frames.
//
//	Manager --> subscription: the workers that are connected here
//	                 |
//	                 +--> queue, one for each partition that is led here; its goroutine takes turns:
//	                          verdicts, alarms, new messages --> changes --> one step --> committed --> workers are told
//
// A queue works on a copy of the state that is ahead by the steps under way. If one of these fails, or did something else than foreseen, the
// queue begins anew from what is committed, as the next leader would (queue.begin).
//
// A message costs one fsync from its publisher to its worker. The grant is there before the message (ahead.go), and a step for which nobody waits goes
// into the log together with the next append: verdicts, and grants of what comes next.
//
// Invariants:
//
//  1. A worker gets a message only after a Grant for it was committed, perhaps before the message was there, which nobody else has until the lease ends or the worker gives it back.
//  2. A lease ends by this broker's monotonic clock alone. After a change of the leader, or a new beginning, all leases are given their whole
//     length again. A message is sent to its worker in the first half of its lease, or not at all.
//  3. What a worker says counts only under the lease by which it has the message.
//  4. Of messages with one key, if ordered, only the first that is not final is ever handed out.
//
// Bounds: maxItems messages of a queue known in memory, state.MaxOpenJobs of them tried or held; maxSteps steps under way; window messages
// kept ahead of the workers unless one has a priority (scout.go); maxWant and maxFrames of each worker.
package queue
