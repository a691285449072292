package queue

import (
	"errors"
	"time"

	"github.com/trunkline/trunkline/internal/state"
	"github.com/trunkline/trunkline/protocol"
)

// completions is what a turn has to tell once it is known whether its step is committed.
type completions struct {
	deliveries []pendingDelivery
	verdicts   []verdict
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
	for _, f := range r.callbacks {
		f(ok)
	}
}

// addChange makes a change here at once, and adds it to this turn's step, to the last one if they are alike and in a row.
func (q *queue) addChange(c state.Change) {
	q.missed += q.st.ApplyChange(q.stepNumber, &c)
	if n := len(q.step.Changes); n > 0 && c.Count > 0 {
		last := &q.step.Changes[n-1]
		same := last.Kind == c.Kind && last.Held == c.Held && last.Holder == c.Holder && last.At == c.At && last.Outcome == c.Outcome && last.Outputs == c.Outputs &&
			last.Text == c.Text
		if same && last.From+protocol.Offset(last.Count) == c.From && last.Count < state.MaxOps {
			last.Count += c.Count
			return
		}
	}
	q.step.Changes = append(q.step.Changes, c)
}

// propose has the changes of this turn committed. What a turn without any has to tell may rest on steps under way, as when a worker says again what it has
// said: it is told with the next step, or when those are committed.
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
	patient := !q.flush
	if !q.reserveStep(patient) {
		return true
	}
	step, told := q.step, q.completions
	q.step, q.completions, q.flush = state.Step{}, completions{}, false
	step.Number, step.Previous, q.st.LastStep = q.stepNumber, q.st.LastStep, q.stepNumber
	q.stepNumber++
	q.m.metrics.steps.Inc()
	q.p.ProposeIn(q.lost, state.QueueStep(q.s.key.name, &step), patient, func(r state.Result, err error) {
		ok := err == nil && r.B == 0
		told.complete(ok)
		if ok {
			q.injectDoubleLease(told.deliveries)
		}
		if errors.Is(err, errPartitionFull) {
			q.pauseDelivery(err)
		}
		q.mu.Lock()
		q.stepsInFlight--
		q.lazyStepInFlight = q.lazyStepInFlight && !patient
		q.needsReload = q.needsReload || !ok
		q.mu.Unlock()
		signal(q.wake)
	})
	return true
}

// reserveStep notes that a step is about to be proposed. false: it is patient, and another such one is under way.
func (q *queue) reserveStep(patient bool) bool {
	q.mu.Lock()
	defer q.mu.Unlock()
	if patient && q.lazyStepInFlight {
		return false
	}
	q.stepsInFlight++
	q.lazyStepInFlight = q.lazyStepInFlight || patient
	return true
}

// errPartitionFull is the partition's answer when all its shared subscriptions together keep too much.
var errPartitionFull error = &protocol.Error{Code: protocol.CodeLimitExceeded}

// pauseDelivery has nothing handed out for a while.
func (q *queue) pauseDelivery(why error) {
	q.m.cfg.Log.Warn("delivery of a shared subscription is paused briefly", "partition", q.tp, "subscription", q.s.key.name, "error", why)
	q.mu.Lock()
	q.pausedUntil = time.Now().Add(fullBackoff)
	q.mu.Unlock()
	time.AfterFunc(fullBackoff, func() { signal(q.wake) })
}

// noStepsInFlight reports whether no step is under way.
func (q *queue) noStepsInFlight() bool {
	q.mu.Lock()
	defer q.mu.Unlock()
	return q.stepsInFlight == 0
}

// allCommitted reports whether all steps are committed: none is under way, and none has failed.
func (q *queue) allCommitted() bool {
	q.mu.Lock()
	defer q.mu.Unlock()
	return q.stepsInFlight == 0 && !q.needsReload
}
