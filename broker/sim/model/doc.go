// Package model states what Trunkline promises its users, as rules over a [History]. It judges both the simulated
// worlds and the workloads of the fault harness, bench/chaos.
//
// The rules describe what a user expects, and share no code with the broker or the SDK. Where the product falls short,
// the rule stays, and the defect is listed in broker/sim/expected.txt.
//
//	messages.go       Only what was accepted is delivered, in one place and in order, and a transaction whole.
//	transfers.go      Each committed transfer between accounts is applied once.
//	mirrors.go        Transactions that copy a log copy each record once, and in order.
//	retention.go      A message is kept for as long as its topic's settings say, and no longer.
//	subscriptions.go  A subscription gets every message, and nothing again that it has committed.
//	jobs.go           A job runs when it is due, in one worker at a time, and ends once, with a true receipt.
//	schedules.go      A delivery time is honoured or refused, and a cancellation holds for every subscriber.
//	receipts.go       A receipt has the job's first ID and the time of its outcome, and a job that is done stays done.
//	key_order.go      An ordered queue runs the jobs of a key one at a time and in order, unless a growth makes the brokers refuse it.
//	parking.go        A topic may refuse more partitions only while it may have a parked key, or has an ordered queue.
//	traces.go         A trace agrees with a job's receipt, and leads to its dead letter.
//	verdicts.go       A failed attempt is counted, and a job whose end was confirmed does not run again.
//	accounts.go       If workers account for every attempt, leases, attempts and order hold during faults too.
//	idleness.go       No such worker is idle while a job is ready.
//	keys.go           Keys and objects are linearizable and expire on time, and a lock has one holder.
//	watches.go        Watches and listings agree with the keys.
//	streams.go        A processor handles each record once, with the right state, and keeps what it skips.
//	connections.go    Connection events are complete and in order, and maintenance spares the wills of devices that return.
//	devices.go        An MQTT session gets its messages in order, and retained values and wills are true.
//	mqtt_status.go    A connected device shows as online, gets its messages, and is disconnected only for a reason.
//	retained.go       A new subscription gets a retained message that is as recent as the acknowledged ones.
//	calls.go          A call fails only for a reason, and rights and quotas hold.
//	http.go           An idempotency key holds, a lease request gets the ready jobs, and quotas hold and are named.
//	storage.go        A storage quota stops a processor only if its smallest state does not fit.
//	health.go         The health check tells the truth, and resources are released.
//	mistakes.go       A mistyped, repeated or stale command is refused or has no effect, and settings stay as they were chosen.
//	backups.go        The archive keeps up while one broker is down, and two copies share no offset.
//	restores.go       A restored state is one that a power failure could have left, and a drill disturbs nothing.
//	promotions.go     One site wins and serves, and no offset, revision or fencing token is issued twice.
//	surviving.go      A forced promotion makes only the answers since its cut uncertain, and all other rules still hold.
//
// An operation takes effect at some moment of its [Span], or at any later time if its outcome is unknown. A rule
// therefore asks what may have happened, and reports only what no order of the events explains. All other exceptions
// are in the table of allowances.go.
package model
