package queue

import (
	"errors"
	"time"

	"github.com/trunkline/trunkline/internal/engine/state"
	"github.com/trunkline/trunkline/internal/wait"
	"github.com/trunkline/trunkline/protocol"
)

// completions is the work that waits for the outcome of an iteration's step.
type completions struct {
	deliveries []pendingDelivery
	verdicts   []verdict
	repeats    []repeat
	callbacks  []func(ok bool)
}

func (r *completions) complete(ok bool) {
	for _, h := range r.deliveries {
		h.complete(ok)
	}
	code := protocol.Code(0)
	if !ok {
		code = protocol.CodeUnavailable
	}
	for _, v := range r.verdicts {
		v.complete(v.item, code)
	}
	if ok && len(r.repeats) > 0 {
		go checkRepeats(r.repeats) // It ends by itself, and the Manager may already be waiting for its goroutines.
	} else {
		for _, v := range r.repeats {
			v.complete(v.item, code)
		}
	}
	for _, f := range r.callbacks {
		f(ok)
	}
}

// addChange applies a change to the queue's copy of the state and adds it to this iteration's step. It merges adjacent
// changes that are alike.
func (q *queue) addChange(c state.Change) {
	q.missed += q.st.ApplyChange(q.stepNumber, &c)
	q.deferredUntil, q.untouched = 0, max(q.untouched, c.From+protocol.Offset(c.Count))
	if c.Kind == state.End {
		q.scheduled.set(c.From, false)
	}
	if n := len(q.step.Changes); n > 0 && c.Count > 0 {
		last := &q.step.Changes[n-1]
		adjacent := last.From+protocol.Offset(last.Count) == c.From
		if adjacent && last.Count+c.Count <= state.MaxOps && alike(last, &c) {
			last.Count += c.Count
			return
		}
	}
	q.step.Changes = append(q.step.Changes, c)
}

// alike reports whether two changes do the same to their messages.
func alike(a, b *state.Change) bool {
	sameHolder := a.Held == b.Held && a.Holder == b.Holder
	sameEnd := a.Outcome == b.Outcome && a.Outputs == b.Outputs
	sameAction := a.Kind == b.Kind && a.At == b.At && sameEnd
	sameKey := a.Class == b.Class && a.Text == b.Text
	return sameAction && sameHolder && sameKey
}

// propose proposes the changes of this iteration. The completions of an iteration without changes may depend on steps
// in flight, as when a worker repeats a verdict, so they run with the next step or once those steps are committed.
func (q *queue) propose() bool {
	if len(q.step.Changes) == 0 {
		if q.allCommitted() {
			q.complete(true)
			q.completions = completions{}
		}
		return true
	}
	if q.missed > 0 {
		q.m.cfg.Log.Error("reloading a shared subscription: the leader's view of its messages was wrong", "partition", q.tp,
			"subscription", q.s.key.name, "messages", q.missed)
		return false
	}
	if q.deferStep() {
		return true
	}
	lazy := !q.flush
	if !q.reserveStep(lazy) {
		return true
	}
	step, done := q.step, q.completions
	q.step, q.completions, q.flush = state.Step{}, completions{}, false
	step.Events = q.events.Take()
	step.Number, step.Previous, q.st.LastStep = q.stepNumber, q.st.LastStep, q.stepNumber
	q.stepNumber++
	q.proposedAt = q.m.monotonicMillis()
	q.m.metrics.steps.Inc()
	q.p.ProposeIn(q.lost, state.QueueStep(q.s.key.name, &step), lazy, func(r state.Result, err error) {
		ok := err == nil && r.B == 0
		done.complete(ok)
		if ok {
			q.injectDoubleLease(done.deliveries)
		}
		if errors.Is(err, errPartitionFull) {
			q.pauseDelivery(err)
		}
		q.mu.Lock()
		q.stepsInFlight--
		q.lazyStepInFlight = q.lazyStepInFlight && !lazy
		q.needsReload = q.needsReload || !ok
		q.mu.Unlock()
		wait.Signal(q.wake)
	})
	return true
}

// reserveStep counts a step that is about to be proposed. It returns false for a lazy step while another lazy step is
// in flight.
func (q *queue) reserveStep(lazy bool) bool {
	q.mu.Lock()
	defer q.mu.Unlock()
	if lazy && q.lazyStepInFlight {
		return false
	}
	q.stepsInFlight++
	q.lazyStepInFlight = q.lazyStepInFlight || lazy
	return true
}

// errPartitionFull is the partition's answer when its shared subscriptions together have too much state.
var errPartitionFull error = &protocol.Error{Code: protocol.CodeLimitExceeded}

// pauseDelivery stops delivery for fullBackoff.
func (q *queue) pauseDelivery(why error) {
	q.m.cfg.Log.Warn("delivery of a shared subscription is paused briefly", "partition", q.tp, "subscription", q.s.key.name, "error", why)
	q.mu.Lock()
	q.pausedUntil = time.Now().Add(fullBackoff)
	q.mu.Unlock()
	time.AfterFunc(fullBackoff, func() { wait.Signal(q.wake) })
}

// noStepsInFlight reports whether every proposed step has been answered.
func (q *queue) noStepsInFlight() bool {
	q.mu.Lock()
	defer q.mu.Unlock()
	return q.stepsInFlight == 0
}

// allCommitted reports whether no step is in flight and none has failed.
func (q *queue) allCommitted() bool {
	q.mu.Lock()
	defer q.mu.Unlock()
	return q.stepsInFlight == 0 && !q.needsReload
}
