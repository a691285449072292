package queue

import (
	"context"
	"math"
	"sync"
	"time"

	"github.com/trunkline/trunkline/internal/engine/offsetset"
	"github.com/trunkline/trunkline/internal/engine/state"
	"github.com/trunkline/trunkline/internal/injected"
	"github.com/trunkline/trunkline/internal/wait"
	"github.com/trunkline/trunkline/protocol"
	"github.com/trunkline/trunkline/protocol/wire"
)

const (
	// maxStepsInFlight bounds the uncommitted steps. The next step is prepared while one is being written.
	maxStepsInFlight = 4
	// maxGrantsPerStep bounds the messages that one step grants.
	maxGrantsPerStep = 4096
	// reloadBackoff is the wait before a reload.
	reloadBackoff = 50 * time.Millisecond
	// stepNumberBits is the width of a subscription's step counter. The bits above it hold the activation, so that a
	// deleted subscription and its successor never share a lease.
	stepNumberBits = 40
	// fullBackoff is how long delivery pauses after the partition has refused more open messages.
	fullBackoff = time.Second
	// heldPollMillis is how often the queue of a held partition checks whether that has been resumed.
	heldPollMillis = 500
	// maxSleep bounds the wait for a timer, because the wall clock may jump forward.
	maxSleep = 10 * time.Second
)

// queue is a shared subscription on one partition under one leadership. One goroutine, the event loop, makes all its
// decisions. Other goroutines only leave verdicts and calls in the inbox, so a whole iteration becomes one step, and
// many messages share one commit.
//
// Invariants:
//   - st is the committed state plus the steps in flight and this iteration's changes. The loop therefore prepares the
//     next step without waiting for the previous one.
//   - A delivery or the answer to a verdict leaves the queue only once the steps on which it depends are committed.
//   - A failed step is never undone change by change. The queue discards loopState and loads the committed state, which
//     is the same path that a new leader takes.
type queue struct {
	m     *Manager
	s     *subscription
	p     Partition
	tp    protocol.TopicPartition
	lost  <-chan struct{}
	wake  chan struct{} // capacity 1
	cache batchCache
	// undeliveredFrom is the offset from which no message can have been delivered, under this leadership or an earlier
	// one. The event loop owns it and the three fields below.
	undeliveredFrom protocol.Offset
	revoked         map[leaseKey]struct{}           // expired leases, at most state.MaxOpenJobs
	owners          map[protocol.Offset]leaseOwner  // saved before the last reload, and not in items yet
	expiryStates    map[protocol.Offset]expiryState // likewise

	mu               sync.Mutex // after subscription.mu; guards the fields of this group
	inbox            []verdict
	calls            []func()    // to be run in the event loop
	stepsInFlight    int         // proposed and not answered
	needsReload      bool        // a step failed, or the policy has changed
	closed           bool        // the event loop has ended
	storedPolicy     wire.Policy // as in the state, without defaults
	pausedUntil      time.Time   // nothing is delivered before then
	lazyStepInFlight bool        // changes that nobody waits for go with the next step

	offered   prioritySet // of its ready messages; guarded by subscription.mu
	firstTurn uint64      // the value of offers.firstTurns when it last served a new worker; guarded likewise
	status    statusSnapshot
	removal   removal
	lastSent  sync.Map // by destination, the *sentBatch in flight that this leadership has sent

	loopState // owned by the event loop
}

// verdict is a worker's decision on a range of messages.
type verdict struct {
	*settleRequest
	item         *wire.Settlement
	renewalsDone *Worker // instead of an item: this worker has renewed all its leases
}

// loopState is the state of the event loop. Each load resets it.
type loopState struct {
	st           *state.Queue // the committed state plus the steps in flight and this iteration's changes
	policy       wire.Policy
	filter       *Filter
	ready        readyQueue
	items        map[protocol.Offset]*item
	index        *sharedIndex    // locked
	broken       bool            // the index has failed, and the queue must reload
	scanPos      protocol.Offset // the index has examined the records below it
	untouched    protocol.Offset // st has nothing about any single message from it on
	hasWorkers   bool            // at the start of this iteration
	backlog      backlog
	unloaded     offsetset.Set // open messages that are yet to be loaded
	expired      offsetset.Set // messages that have expired, and may not have ended yet
	retries      retrySet
	scheduled    countedSet // messages whose delivery time or retry time has not come
	pacing       pacing
	resumed      resumedLists
	postponed    postponed
	removalPos   protocol.Offset       // where endRemoved goes on
	nextRescan   int64                 // monotonic ms before which only an eviction makes it start over
	unreadableTo protocol.Offset       // the end of the last batch that was reported as unreadable
	pregrants    []pregrant            // from scanPos on
	pregranted   []pregrantedDelivery  // of this iteration
	atEnd        bool                  // the log has nothing more to read
	readFailed   bool                  // the log could not be read
	pipelineFull bool                  // maxStepsInFlight is reached, and the queue waits for a step to finish
	paused       bool                  // the partition is held, or has recently refused more open messages
	held         bool                  // the partition was held at the last load
	timers       timerHeap             // of messages that are delayed and keys that are parked
	firedUntil   int64                 // the latest time for which timers have fired, Unix ms
	leased       int                   // messages that workers have
	leasesByKey  map[string]*keyLeases // of the leased messages
	nextSweep    int64                 // monotonic ms
	garbage      int                   // messages that ended and keys that were woken since compact
	outboxes     outboxSet
	memory       memory
	transactions transactionView
	lag          lagTracker

	step       state.Step
	events     eventLog       // of the step
	flush      bool           // somebody waits for the step
	missed     uint64         // messages to which its changes did not apply: 0, or items are wrong
	stepNumber protocol.Lease // of this iteration's step; greater than any proposed before
	// deferredUntil is when a step that only passes over records is due, in monotonic ms. It is 0 for any other step.
	deferredUntil int64
	proposedAt    int64 // when the last step was proposed, monotonic ms
	completions
}

// run is the event loop. It ends with the leadership or the subscription.
func (q *queue) run() {
	defer q.close()
	for q.load() {
		for q.runOnce() {
			q.s.wakeStarved()
			q.sleep()
		}
		q.s.wakeStarved()
		q.outboxes.cancel()
		q.closeReservations()
		q.complete(false)
		q.completions = completions{}
		q.saveOwners()
		q.drainSteps()
	}
	q.closeIndex()
}

// runOnce runs one iteration of the event loop. It returns false if the queue must reload or stop.
func (q *queue) runOnce() bool {
	verdicts, calls, room, reload := q.drainInbox()
	if reload || q.stopped() || q.held != q.p.Held() {
		q.rejectVerdicts(verdicts)
		q.mu.Lock()
		q.calls = append(calls, q.calls...) // for after the reload
		q.mu.Unlock()
		return false
	}
	q.pipelineFull = !room
	if q.pipelineFull {
		return true
	}
	q.hasWorkers = q.s.hasWorkers()
	q.beginEvents()
	q.followTransactions()
	for _, v := range verdicts {
		if v.renewalsDone != nil {
			if v.renewalsDone.servedOnlyBy(q) {
				q.releaseUnreceived(v.renewalsDone)
			}
			continue
		}
		q.settle(v)
	}
	for _, call := range calls {
		call()
	}
	if !q.held { // a restore moves the start before it replaces the queue
		q.applyRetention()
	}
	now := q.m.steadyMillis()
	q.fireTimers(now)
	q.sweep()
	q.compact()
	if !q.paused {
		q.deliver(now)
	}
	if q.broken {
		return false
	}
	q.updateStatus()
	q.resizeReservations()
	if !q.propose() {
		return false
	}
	if !q.held {
		q.startPublish()
	}
	return true
}

// deliver finds the messages that have become ready and grants them, and ends those that have expired.
func (q *queue) deliver(now int64) {
	q.scan(now)
	q.deliverPregranted()
	if q.broken {
		return
	}
	q.expireWaiting(now)
	q.endRemoved()
	q.fill(now)
	q.dispatch()
	q.holdStalled()
	if !q.readFailed && q.canFill() {
		wait.Signal(q.wake)
	}
	q.pregrant()
}

// drainInbox takes the submitted verdicts and calls. While the pipeline is full it takes nothing; the end of a step
// wakes the queue.
func (q *queue) drainInbox() (verdicts []verdict, calls []func(), room, reload bool) {
	q.mu.Lock()
	defer q.mu.Unlock()
	room = q.stepsInFlight < maxStepsInFlight
	q.paused = q.held || time.Now().Before(q.pausedUntil)
	if room || q.needsReload {
		verdicts, q.inbox = q.inbox, nil
		calls, q.calls = q.calls, nil
	}
	return verdicts, calls, room, q.needsReload
}

// submitVerdict passes a verdict to the event loop. It returns false if the queue is closed.
func (q *queue) submitVerdict(t *settleRequest, item *wire.Settlement) bool {
	q.mu.Lock()
	defer q.mu.Unlock()
	if q.closed {
		return false
	}
	q.inbox = append(q.inbox, verdict{settleRequest: t, item: item})
	wait.Signal(q.wake)
	return true
}

// submitRenewalsDone tells the event loop that a worker has renewed all its leases.
func (q *queue) submitRenewalsDone(w *Worker) {
	q.mu.Lock()
	defer q.mu.Unlock()
	q.inbox = append(q.inbox, verdict{renewalsDone: w})
	wait.Signal(q.wake)
}

// submit schedules f to run in the event loop. It returns false if the queue is closed.
func (q *queue) submit(f func()) bool {
	q.mu.Lock()
	defer q.mu.Unlock()
	if !q.closed {
		q.calls = append(q.calls, f)
		wait.Signal(q.wake)
	}
	return !q.closed
}

// updatePolicy requests a reload if policy differs from the stored one.
func (q *queue) updatePolicy(policy *wire.Policy) {
	q.mu.Lock()
	q.needsReload = q.needsReload || policy != nil && *policy != q.storedPolicy
	q.mu.Unlock()
	wait.Signal(q.wake)
}

// requestReload makes the queue reload the committed state.
func (q *queue) requestReload() {
	q.mu.Lock()
	q.needsReload = true
	q.mu.Unlock()
	wait.Signal(q.wake)
}

// rejectVerdicts makes the workers repeat verdicts, to this queue after its reload or to the next leader.
func (q *queue) rejectVerdicts(verdicts []verdict) {
	for _, v := range verdicts {
		if v.renewalsDone == nil {
			v.complete(v.item, protocol.CodeUnavailable)
		}
	}
}

// drainSteps waits for the steps in flight. It backs off first, because an immediate retry would fail again.
func (q *queue) drainSteps() {
	select {
	case <-time.After(reloadBackoff):
	case <-q.lost:
	case <-q.m.ctx.Done():
	}
	for !q.noStepsInFlight() {
		<-q.wake // every step is answered, and the answer signals wake
	}
}

func (q *queue) close() {
	q.m.mu.Lock()
	q.s.mu.Lock()
	if q.s.queues[q.tp.Partition] == q {
		delete(q.s.queues, q.tp.Partition)
	}
	q.s.offer(q, 0)
	delete(q.s.starvedSuspects, q)
	q.s.wakeStarvedLocked()
	q.m.removeIfUnused(q.s)
	q.s.mu.Unlock()
	q.m.mu.Unlock()
	q.mu.Lock()
	q.closed = true
	verdicts, calls := q.inbox, q.calls
	q.inbox, q.calls = nil, nil
	q.mu.Unlock()
	q.loopState = loopState{} // workers refer to the queue for as long as their streams last
	q.cache.clear()
	q.rejectVerdicts(verdicts)
	for _, call := range calls {
		call()
	}
	for _, f := range q.callbacks {
		f(false)
	}
	for _, c := range q.owners {
		q.s.leasesEnded(c.worker, 1)
	}
	q.loopState, q.owners, q.revoked, q.expiryStates = loopState{}, nil, nil, nil
	if _, again := q.p.Queue(q.s.key.name); again && !q.stopped() { // it was exclusive, or deleted, for a moment
		q.m.serve(q.tp, q.s.key.name, q.p, q.lost, nil)
	}
}

// load resets the queue to the committed state. It returns false if there is nothing to serve.
func (q *queue) load() bool {
	if q.stopped() {
		return false
	}
	q.mu.Lock()
	q.needsReload = false
	q.mu.Unlock()
	held := q.p.Held() // first, because a restore changes the state until the hold ends
	st, cursor, index := q.committedState()
	if st == nil {
		return false
	}
	open, _ := st.Jobs()
	number := max(q.stepNumber, st.LastStep+1, protocol.Lease(cursor.Activation)<<stepNumberBits)
	if q.items == nil {
		_, q.undeliveredFrom = q.p.Bounds()
	}
	q.undeliveredFrom = max(q.undeliveredFrom, q.scanPos)
	q.loopState = loopState{st: st, items: make(map[protocol.Offset]*item, open), leasesByKey: map[string]*keyLeases{}, stepNumber: number, index: index}
	q.untouched, q.held = st.UntouchedFrom(), held
	if len(st.Policy) > 0 {
		if err := q.policy.Decode(st.Policy); err != nil {
			q.m.cfg.Log.Error("the policy of a shared subscription cannot be read; using the defaults", "partition", q.tp,
				"subscription", q.s.key.name, "error", err)
		}
	}
	q.mu.Lock()
	q.storedPolicy = q.policy
	q.mu.Unlock()
	q.policy, q.filter = withDefaults(q.policy), NewFilter(q.policy.KeyPattern)
	ctx, end := context.WithCancel(q.m.ctx)
	q.outboxes = outboxSet{activation: cursor.Activation, ctx: ctx, cancel: end, transfers: map[protocol.TopicID]*transfer{}, changed: true}
	q.beginEvents()
	q.ready = newReadyQueue(q.policy.Ordered)
	_, parked := st.ParkedKeys()
	for k, until := range parked {
		if until != 0 && injected.Bug("bug.parked-for-ever") {
			until = 0
		}
		q.parkKey(k, until)
	}
	q.openReservations()
	q.pruneOwners()
	q.openLists()
	q.releasePregrants()
	q.classify()
	q.trackOpen(q.m.steadyMillis())
	q.trackRetries(q.m.steadyMillis())
	return true
}

// committedState locks the subscription's index and returns it with the state that it belongs to. The state is nil if
// there is nothing to serve.
func (q *queue) committedState() (*state.Queue, state.Cursor, *sharedIndex) {
	for {
		q.closeIndex()
		before, _ := q.p.Cursor(q.s.key.name)
		if !before.Shared || !q.openIndex(before) {
			return nil, before, nil
		}
		before, _ = q.p.Cursor(q.s.key.name)
		q.index.prepare(q.p, before)
		st, _ := q.p.Queue(q.s.key.name) // after the index, which must not be ahead of it
		if c, _ := q.p.Cursor(q.s.key.name); st != nil && c.Activation == q.index.activation && string(st.Policy) == before.Policy {
			return st, c, q.index
		}
	}
}

// sleep waits until there may be something to do.
func (q *queue) sleep() {
	var appended <-chan struct{}
	switch summary := &q.index.replica.summary; {
	case !q.atEnd || q.pipelineFull || q.paused:
	case q.isIdle() && summary.addSleeper(q):
		defer summary.removeSleeper(q)
	default:
		appended = q.p.Appended()
		if _, next := q.p.Bounds(); next > q.scanPos {
			return
		}
	}
	var timer <-chan time.Time
	if wait, set := q.nextTimeout(); set && !q.pipelineFull {
		t := time.NewTimer(wait)
		defer t.Stop()
		timer = t.C
	}
	select {
	case <-q.wake:
	case <-appended:
	case <-q.transactionsChanged():
	case <-q.lost:
	case <-q.m.ctx.Done():
	case <-timer:
	}
	injected.MayPause(q.lost)
}

// nextTimeout returns how long the event loop may sleep.
func (q *queue) nextTimeout() (wait time.Duration, set bool) {
	ms := maxSleep.Milliseconds() // a time that a publisher gave may be too far for a time.Duration
	if q.held {
		ms, set = heldPollMillis, true
	}
	if q.leased > 0 {
		ms, set = min(ms, q.nextSweep-q.m.monotonicMillis()), true
	}
	if q.lag.outdated {
		ms, set = min(ms, q.lag.nextLook-q.m.monotonicMillis()), true
	}
	if q.deferredUntil != 0 {
		ms, set = min(ms, q.deferredUntil-q.m.monotonicMillis()), true
	}
	if q.backlog.priorities != 0 && q.keysAreBusy() {
		ms, set = min(ms, pacingMillis), true
	}
	if q.readFailed {
		ms, set = min(ms, reloadBackoff.Milliseconds()), true
	}
	if q.index != nil && !q.paused {
		next := q.index.NextTimer()
		ms = min(ms, next-q.m.steadyMillis())
		if !set {
			set = next != math.MaxInt64 || q.index.Changed() || !q.expired.Empty()
		}
	}
	if !q.postponed.offsets.Empty() {
		ms, set = min(ms, q.postponed.until-q.m.steadyMillis()), true
	}
	if len(q.timers) > 0 {
		ms, set = min(ms, q.timers[0].at-q.m.steadyMillis()), true
	}
	if len(q.retries.timers) > 0 {
		ms, set = min(ms, q.retries.timers[0].at-q.m.steadyMillis()), true
	}
	return time.Duration(max(ms, 1)) * time.Millisecond, set
}

// stopped reports whether the leadership has ended or the Manager is closed.
func (q *queue) stopped() bool { return wait.IsClosed(q.lost) || q.m.ctx.Err() != nil }
