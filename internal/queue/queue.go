package queue

import (
	"context"
	"sync"
	"sync/atomic"
	"time"

	"github.com/trunkline/trunkline/internal/state"
	"github.com/trunkline/trunkline/protocol"
	"github.com/trunkline/trunkline/protocol/wire"
)

const (
	// maxStepsInFlight is how many steps may be under way: the next one is prepared while one is being written.
	maxStepsInFlight = 4
	// maxGrantsPerStep bounds the messages that one step hands out.
	maxGrantsPerStep = 4096
	// maxItems bounds the messages that are known in memory, about 200 bytes and the key each. At the bound nothing more is read until some are final.
	maxItems = 2 * state.MaxOpenJobs
	// reloadBackoff is before a queue begins anew.
	reloadBackoff = 50 * time.Millisecond
	// stepNumberBits is how many steps a subscription has numbers for, in bits. Above them is its activation, so that leases of one that was deleted are
	// never those of its successor.
	stepNumberBits = 40
	// fullBackoff is how long a queue hands nothing out after the partition had no room for more.
	fullBackoff = time.Second
	// maxSleep is how long a queue sleeps although an alarm by the clock on the wall is set, for that may be put forward.
	maxSleep = 10 * time.Second
)

// queue is a shared subscription on one partition under one leadership.
type queue struct {
	m     *Manager
	s     *subscription
	p     Partition
	tp    protocol.TopicPartition
	lost  <-chan struct{}
	wake  chan struct{} // capacity 1
	cache batchCache
	// undeliveredFrom is where the messages begin that nobody can have been handed under this leadership, or before. Owned by the queue's goroutine.
	undeliveredFrom protocol.Offset
	revoked         map[leaseKey]struct{}           // leases that lapsed under this leadership, at most state.MaxOpenJobs; owned likewise
	owners          map[protocol.Offset]leaseOwner  // of the beginning before, that are not in items yet; owned likewise
	expiryStates    map[protocol.Offset]expiryState // likewise

	mu               sync.Mutex // guards what others say; after subscription.mu
	inbox            []verdict
	calls            []func()    // run in the queue's turn
	stepsInFlight    int         // steps under way
	needsReload      bool        // begin anew: a step failed, or the policy is another one
	closed           bool        // nobody listens any more
	storedPolicy     wire.Policy // as it is in the state
	pausedUntil      time.Time   // until then nothing is handed out
	lazyStepInFlight bool        // a patient step is under way: changes for which nobody waits go with the next one

	status   statusSnapshot
	lastSent atomic.Pointer[sentBatch] // the flight that this leadership has sent, until it has arrived

	loopState // of the queue's goroutine
}

// verdict is what a worker says of messages.
type verdict struct {
	*settleRequest
	item         *wire.Settlement
	renewalsDone *Worker // instead: it has named all that it has
}

// loopState is what the queue's goroutine knows, from begin on.
type loopState struct {
	st              *state.Queue // ahead of what is committed by the steps under way, and by this turn's changes
	policy          wire.Policy
	ready           readyQueue
	items           map[protocol.Offset]*item
	scanPos         protocol.Offset       // items has everything below that is not final
	priorityScanPos protocol.Offset       // no message from read up to here has a priority
	pregrants       []pregrant            // granted from read on
	pregranted      []pregrantedDelivery  // of this turn
	atEnd           bool                  // the log has nothing more to read
	readFailed      bool                  // the log could not be read
	pipelineFull    bool                  // maxSteps are under way: the end of one is what the queue waits for
	paused          bool                  // the partition had no room for more open messages a moment ago
	hasPriorities   bool                  // some message has a priority: all are read, to be handed out by it
	timers          timerHeap             // of messages that are delayed and keys that are parked
	leased          int                   // messages that workers have
	leasesByKey     map[string]*keyLeases // of these
	expiring        int                   // messages that expire
	nextSweep       int64                 // when to look for leases and messages that have ended, ms of the queue's own time
	garbage         int                   // messages that ended and keys that were woken, since tidy
	outboxes        outboxSet

	step       state.Step
	flush      bool           // somebody waits for it
	missed     uint64         // messages to which its changes did not apply: 0, or items are wrong
	stepNumber protocol.Lease // of this turn's step: greater than any that was ever proposed
	completions
}

// run takes turns until the leadership or the subscription ends.
func (q *queue) run() {
	defer q.close()
	for q.load() {
		for q.runOnce() {
			q.s.wakeStarved()
			q.sleep()
		}
		q.s.wakeStarved()
		q.outboxes.cancel()
		q.complete(false)
		q.completions = completions{}
		q.saveOwners()
		q.drainSteps()
	}
}

// runOnce takes one turn, and reports whether another one follows on the same state.
func (q *queue) runOnce() bool {
	verdicts, calls, room, anew := q.drainInbox()
	if anew || q.stopped() {
		q.rejectVerdicts(verdicts)
		q.mu.Lock()
		q.calls = append(calls, q.calls...) // for the next beginning
		q.mu.Unlock()
		return false
	}
	if q.pipelineFull = !room; q.pipelineFull {
		return true
	}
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
	q.applyRetention()
	q.fireTimers(q.m.wallMillis())
	q.sweep()
	q.compact()
	if !q.paused {
		q.scan()
		q.deliverPregranted()
		q.dispatch()
		if !q.atEnd && !q.readFailed && q.ready.count < readAhead && len(q.items) < maxItems {
			signal(q.wake) // parked or expired messages left the window without a step, so nothing else would resume the scan
		}
		q.pregrant()
	}
	q.updateStatus()
	if !q.propose() {
		return false
	}
	q.startPublish()
	return true
}

// drainInbox takes what others have said. While maxSteps are under way nothing new is begun: their end wakes the queue.
func (q *queue) drainInbox() (verdicts []verdict, calls []func(), room, anew bool) {
	q.mu.Lock()
	defer q.mu.Unlock()
	room = q.stepsInFlight < maxStepsInFlight
	q.paused = time.Now().Before(q.pausedUntil)
	if room || q.needsReload {
		verdicts, q.inbox = q.inbox, nil
		calls, q.calls = q.calls, nil
	}
	return verdicts, calls, room, q.needsReload
}

// submitVerdict queues a verdict. false: the queue is over.
func (q *queue) submitVerdict(t *settleRequest, item *wire.Settlement) bool {
	q.mu.Lock()
	defer q.mu.Unlock()
	if q.closed {
		return false
	}
	q.inbox = append(q.inbox, verdict{settleRequest: t, item: item})
	signal(q.wake)
	return true
}

// submitRenewalsDone notes that a worker has named all messages that it has.
func (q *queue) submitRenewalsDone(w *Worker) {
	q.mu.Lock()
	defer q.mu.Unlock()
	q.inbox = append(q.inbox, verdict{renewalsDone: w})
	signal(q.wake)
}

// submit has f run in the queue's turn. false: the queue is over.
func (q *queue) submit(f func()) bool {
	q.mu.Lock()
	defer q.mu.Unlock()
	if !q.closed {
		q.calls = append(q.calls, f)
		signal(q.wake)
	}
	return !q.closed
}

// updatePolicy has the queue begin anew if the policy is another one than before.
func (q *queue) updatePolicy(policy *wire.Policy) {
	q.mu.Lock()
	q.needsReload = q.needsReload || policy != nil && *policy != q.storedPolicy
	q.mu.Unlock()
	signal(q.wake)
}

// requestReload has the queue begin anew.
func (q *queue) requestReload() {
	q.mu.Lock()
	q.needsReload = true
	q.mu.Unlock()
	signal(q.wake)
}

// rejectVerdicts has verdicts given again: to this queue after its new beginning, or to the next leader.
func (q *queue) rejectVerdicts(verdicts []verdict) {
	for _, v := range verdicts {
		if v.renewalsDone == nil {
			v.complete(v.item, protocol.CodeUnavailable)
		}
	}
}

// drainSteps waits for the steps under way, and a moment, for what has failed would fail again.
func (q *queue) drainSteps() {
	select {
	case <-time.After(reloadBackoff):
	case <-q.lost:
	case <-q.m.ctx.Done():
	}
	for !q.noStepsInFlight() {
		<-q.wake // each is answered, and signals
	}
}

func (q *queue) close() {
	q.m.mu.Lock()
	q.s.mu.Lock()
	if q.s.queues[q.tp.Partition] == q {
		delete(q.s.queues, q.tp.Partition)
	}
	delete(q.s.starved, q)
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
	q.loopState = loopState{} // workers know the queue for as long as their streams last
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

// load takes the state as it is committed. false: there is nothing to serve.
func (q *queue) load() bool {
	if q.stopped() {
		return false
	}
	q.mu.Lock()
	q.needsReload = false
	q.mu.Unlock()
	st, ok := q.p.Queue(q.s.key.name)
	if !ok {
		return false
	}
	open, _ := st.Jobs()
	cursor, _ := q.p.Cursor(q.s.key.name)
	number := max(q.stepNumber, st.LastStep+1, protocol.Lease(cursor.Activation)<<stepNumberBits)
	if q.items == nil {
		_, q.undeliveredFrom = q.p.Bounds()
	}
	q.undeliveredFrom = max(q.undeliveredFrom, q.scanPos)
	q.loopState = loopState{st: st, items: make(map[protocol.Offset]*item, open), leasesByKey: map[string]*keyLeases{}, scanPos: st.Floor, stepNumber: number}
	if len(st.Policy) > 0 {
		if err := q.policy.Decode(st.Policy); err != nil {
			q.m.cfg.Log.Error("the policy of a shared subscription cannot be read; using the defaults", "partition", q.tp,
				"subscription", q.s.key.name, "error", err)
		}
	}
	q.mu.Lock()
	q.storedPolicy = q.policy
	q.mu.Unlock()
	q.policy = withDefaults(q.policy)
	life, end := context.WithCancel(q.m.ctx)
	cur, _ := q.p.Cursor(q.s.key.name)
	q.outboxes = outboxSet{activation: cur.Activation, ctx: life, cancel: end}
	q.ready = newReadyQueue(q.policy.Ordered)
	_, parked := st.ParkedKeys()
	for k, until := range parked {
		q.parkKey(k, until)
	}
	q.pruneOwners()
	q.releasePregrants()
	q.loadAttempted()
	return true
}

// sleep waits until there may be something to do.
func (q *queue) sleep() {
	var appended <-chan struct{}
	if q.atEnd && !q.pipelineFull {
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
	case <-q.lost:
	case <-q.m.ctx.Done():
	case <-timer:
	}
}

// nextTimeout returns how long it is until the next alarm.
func (q *queue) nextTimeout() (wait time.Duration, set bool) {
	ms := maxSleep.Milliseconds() // a time that a publisher gave may be too far for a time.Duration
	if q.leased+q.expiring > 0 {
		ms, set = min(ms, q.nextSweep-q.m.monotonicMillis()), true
	}
	if q.readFailed {
		ms, set = min(ms, reloadBackoff.Milliseconds()), true
	}
	if len(q.items) >= maxItems { // retention may make room, and does not tell
		set = true
	}
	if len(q.timers) > 0 {
		ms, set = min(ms, q.timers[0].at-q.m.wallMillis()), true
	}
	return time.Duration(max(ms, 1)) * time.Millisecond, set
}

// stopped reports whether the leadership or the broker's work is over.
func (q *queue) stopped() bool { return isClosed(q.lost) || q.m.ctx.Err() != nil }

func isClosed(ch <-chan struct{}) bool {
	select {
	case <-ch:
		return true
	default:
		return false
	}
}
