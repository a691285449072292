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
	// maxSteps is how many steps may be under way: the next one is prepared while one is being written.
	maxSteps = 4
	// maxStep bounds the messages that one step hands out.
	maxStep = 4096
	// maxItems bounds the messages that are known in memory, about 200 bytes and the key each. At the bound nothing more is read until some are final.
	maxItems = 2 * state.MaxOpenJobs
	// pause is before a queue begins anew.
	pause = 50 * time.Millisecond
	// numberBits is how many steps a subscription has numbers for, in bits. Above them is its activation, so that leases of one that was deleted are
	// never those of its successor.
	numberBits = 40
	// fullPause is how long a queue hands nothing out after the partition had no room for more.
	fullPause = time.Second
	// longest is how long a queue sleeps although an alarm by the clock on the wall is set, for that may be put forward.
	longest = 10 * time.Second
)

// queue is a shared subscription on one partition under one leadership.
type queue struct {
	m     *Manager
	s     *subscription
	p     Partition
	tp    protocol.TopicPartition
	lost  <-chan struct{}
	wake  chan struct{} // capacity 1
	pages pages
	// untouched is where the messages begin that nobody can have been handed under this leadership, or before. Owned by the queue's goroutine.
	untouched   protocol.Offset
	revoked     map[leased]struct{}            // leases that lapsed under this leadership, at most state.MaxOpenJobs; owned likewise
	claims      map[protocol.Offset]claim      // of the beginning before, that are not in items yet; owned likewise
	lapseStates map[protocol.Offset]lapseState // likewise

	mu     sync.Mutex // guards what others say; after subscription.mu
	inbox  []verdict
	calls  []func()    // run in the queue's turn
	flying int         // steps under way
	anew   bool        // begin anew: a step failed, or the policy is another one
	over   bool        // nobody listens any more
	kept   wire.Policy // as it is in the state
	paused time.Time   // until then nothing is handed out
	riding bool        // a patient step is under way: changes for which nobody waits go with the next one

	outlook outlook
	flown   atomic.Pointer[flown] // the flight that this leadership has sent, until it has arrived

	turn // of the queue's goroutine
}

// verdict is what a worker says of messages.
type verdict struct {
	*ticket
	item  *wire.Settlement
	named *Worker // instead: it has named all that it has
}

// turn is what the queue's goroutine knows, from begin on.
type turn struct {
	st      *state.Queue // ahead of what is committed by the steps under way, and by this turn's changes
	policy  wire.Policy
	shelf   shelf
	items   map[protocol.Offset]*item
	read    protocol.Offset   // items has everything below that is not final
	scouted protocol.Offset   // no message from read up to here has a priority
	ahead   []ahead           // granted from read on
	soon    []early           // of this turn
	atEnd   bool              // the log has nothing more to read
	unread  bool              // the log could not be read
	full    bool              // maxSteps are under way: the end of one is what the queue waits for
	rests   bool              // the partition had no room for more open messages a moment ago
	urgent  bool              // some message has a priority: all are read, to be handed out by it
	clock   alarms            // of messages that are delayed and keys that are parked
	held    int               // messages that workers have
	keys    map[string]*hands // of these
	valid   int               // messages that expire
	sweeps  int64             // when to look for leases and messages that have ended, ms of the queue's own time
	litter  int               // messages that ended and keys that were woken, since tidy
	mail    mail

	step   state.Step
	hurry  bool           // somebody waits for it
	missed uint64         // messages to which its changes did not apply: 0, or items are wrong
	number protocol.Lease // of this turn's step: greater than any that was ever proposed
	result
}

// run takes turns until the leadership or the subscription ends.
func (q *queue) run() {
	defer q.close()
	for q.begin() {
		for q.serve() {
			q.s.passOn()
			q.sleep()
		}
		q.s.passOn()
		q.mail.end()
		q.tell(false)
		q.result = result{}
		q.remember()
		q.calm()
	}
}

// serve takes one turn, and reports whether another one follows on the same state.
func (q *queue) serve() bool {
	verdicts, calls, room, anew := q.next()
	if anew || q.ended() {
		q.refuse(verdicts)
		q.mu.Lock()
		q.calls = append(calls, q.calls...) // for the next beginning
		q.mu.Unlock()
		return false
	}
	if q.full = !room; q.full {
		return true
	}
	for _, v := range verdicts {
		if v.named != nil {
			if v.named.dealtWith(q) {
				q.unclaimed(v.named)
			}
			continue
		}
		q.judge(v)
	}
	for _, call := range calls {
		call()
	}
	q.retain()
	q.ring(q.m.wall())
	q.sweep()
	q.tidy()
	if !q.rests {
		q.scan()
		q.handEarly()
		q.handOut()
		if !q.atEnd && !q.unread && q.shelf.count < window && len(q.items) < maxItems {
			signal(q.wake) // parked or expired messages left the window without a step, so nothing else would resume the scan
		}
		q.grantAhead()
	}
	q.show()
	if !q.propose() {
		return false
	}
	q.post()
	return true
}

// next takes what others have said. While maxSteps are under way nothing new is begun: their end wakes the queue.
func (q *queue) next() (verdicts []verdict, calls []func(), room, anew bool) {
	q.mu.Lock()
	defer q.mu.Unlock()
	room = q.flying < maxSteps
	q.rests = time.Now().Before(q.paused)
	if room || q.anew {
		verdicts, q.inbox = q.inbox, nil
		calls, q.calls = q.calls, nil
	}
	return verdicts, calls, room, q.anew
}

// take queues a verdict. false: the queue is over.
func (q *queue) take(t *ticket, item *wire.Settlement) bool {
	q.mu.Lock()
	defer q.mu.Unlock()
	if q.over {
		return false
	}
	q.inbox = append(q.inbox, verdict{ticket: t, item: item})
	signal(q.wake)
	return true
}

// named notes that a worker has named all messages that it has.
func (q *queue) named(w *Worker) {
	q.mu.Lock()
	defer q.mu.Unlock()
	q.inbox = append(q.inbox, verdict{named: w})
	signal(q.wake)
}

// do has f run in the queue's turn. false: the queue is over.
func (q *queue) do(f func()) bool {
	q.mu.Lock()
	defer q.mu.Unlock()
	if !q.over {
		q.calls = append(q.calls, f)
		signal(q.wake)
	}
	return !q.over
}

// adopt has the queue begin anew if the policy is another one than before.
func (q *queue) adopt(policy *wire.Policy) {
	q.mu.Lock()
	q.anew = q.anew || policy != nil && *policy != q.kept
	q.mu.Unlock()
	signal(q.wake)
}

// renew has the queue begin anew.
func (q *queue) renew() {
	q.mu.Lock()
	q.anew = true
	q.mu.Unlock()
	signal(q.wake)
}

// refuse has verdicts given again: to this queue after its new beginning, or to the next leader.
func (q *queue) refuse(verdicts []verdict) {
	for _, v := range verdicts {
		if v.named == nil {
			v.done(v.item, protocol.CodeUnavailable)
		}
	}
}

// calm waits for the steps under way, and a moment, for what has failed would fail again.
func (q *queue) calm() {
	select {
	case <-time.After(pause):
	case <-q.lost:
	case <-q.m.ctx.Done():
	}
	for !q.quiet() {
		<-q.wake // each is answered, and signals
	}
}

func (q *queue) close() {
	q.m.mu.Lock()
	q.s.mu.Lock()
	if q.s.queues[q.tp.Partition] == q {
		delete(q.s.queues, q.tp.Partition)
	}
	delete(q.s.short, q)
	delete(q.s.lonely, q)
	q.s.rouse()
	q.m.drop(q.s)
	q.s.mu.Unlock()
	q.m.mu.Unlock()
	q.mu.Lock()
	q.over = true
	verdicts, calls := q.inbox, q.calls
	q.inbox, q.calls = nil, nil
	q.mu.Unlock()
	q.turn = turn{} // workers know the queue for as long as their streams last
	q.pages.forget()
	q.refuse(verdicts)
	for _, call := range calls {
		call()
	}
	for _, f := range q.after {
		f(false)
	}
	for _, c := range q.claims {
		q.s.returned(c.by, 1)
	}
	q.turn, q.claims, q.revoked, q.lapseStates = turn{}, nil, nil, nil
	if _, again := q.p.Queue(q.s.key.name); again && !q.ended() { // it was exclusive, or deleted, for a moment
		q.m.serve(q.tp, q.s.key.name, q.p, q.lost, nil)
	}
}

// begin takes the state as it is committed. false: there is nothing to serve.
func (q *queue) begin() bool {
	if q.ended() {
		return false
	}
	q.mu.Lock()
	q.anew = false
	q.mu.Unlock()
	st, ok := q.p.Queue(q.s.key.name)
	if !ok {
		return false
	}
	open, _ := st.Jobs()
	cursor, _ := q.p.Cursor(q.s.key.name)
	number := max(q.number, st.LastStep+1, protocol.Lease(cursor.Activation)<<numberBits)
	if q.items == nil {
		_, q.untouched = q.p.Bounds()
	}
	q.untouched = max(q.untouched, q.read)
	q.turn = turn{st: st, items: make(map[protocol.Offset]*item, open), keys: map[string]*hands{}, read: st.Floor, number: number}
	if len(st.Policy) > 0 {
		if err := q.policy.Decode(st.Policy); err != nil {
			q.m.cfg.Log.Error("the policy of a shared subscription cannot be read; using the defaults", "partition", q.tp,
				"subscription", q.s.key.name, "error", err)
		}
	}
	q.mu.Lock()
	q.kept = q.policy
	q.mu.Unlock()
	q.policy = withDefaults(q.policy)
	life, end := context.WithCancel(q.m.ctx)
	cur, _ := q.p.Cursor(q.s.key.name)
	q.mail = mail{of: cur.Activation, life: life, end: end}
	q.shelf = newShelf(q.policy.Ordered)
	_, parked := st.ParkedKeys()
	for k, until := range parked {
		q.pen(k, until)
	}
	q.recall()
	q.disown()
	q.learnTried()
	return true
}

// sleep waits until there may be something to do.
func (q *queue) sleep() {
	var appended <-chan struct{}
	if q.atEnd && !q.full {
		appended = q.p.Appended()
		if _, next := q.p.Bounds(); next > q.read {
			return
		}
	}
	var timer <-chan time.Time
	if wait, set := q.patience(); set && !q.full {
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

// patience returns how long it is until the next alarm.
func (q *queue) patience() (wait time.Duration, set bool) {
	ms := longest.Milliseconds() // a time that a publisher gave may be too far for a time.Duration
	if q.held+q.valid > 0 {
		ms, set = min(ms, q.sweeps-q.m.now()), true
	}
	if q.unread {
		ms, set = min(ms, pause.Milliseconds()), true
	}
	if len(q.items) >= maxItems { // retention may make room, and does not tell
		set = true
	}
	if len(q.clock) > 0 {
		ms, set = min(ms, q.clock[0].at-q.m.wall()), true
	}
	return time.Duration(max(ms, 1)) * time.Millisecond, set
}

// ended reports whether the leadership or the broker's work is over.
func (q *queue) ended() bool { return isClosed(q.lost) || q.m.ctx.Err() != nil }

func isClosed(ch <-chan struct{}) bool {
	select {
	case <-ch:
		return true
	default:
		return false
	}
}
