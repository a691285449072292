package queue

import (
	"errors"
	"time"

	"github.com/trunkline/trunkline/internal/state"
	"github.com/trunkline/trunkline/protocol"
)

// result is what a turn has to tell once it is known whether its step is committed.
type result struct {
	parcels  []handed
	verdicts []verdict
	after    []func(ok bool)
}

func (r *result) tell(ok bool) {
	for _, h := range r.parcels {
		h.settle(ok)
	}
	code := protocol.Code(0)
	if !ok {
		code = protocol.CodeUnavailable
	}
	for _, v := range r.verdicts {
		v.done(v.item, code)
	}
	for _, f := range r.after {
		f(ok)
	}
}

// change makes a change here at once, and adds it to this turn's step, to the last one if they are alike and in a row.
func (q *queue) change(c state.Change) {
	q.missed += q.st.ApplyChange(q.number, &c)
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
		if q.committed() {
			q.tell(true)
			q.result = result{}
		}
		return true
	}
	if q.missed > 0 {
		q.m.cfg.Log.Error("reloading a shared subscription: the leader's view of its messages was wrong", "partition", q.tp,
			"subscription", q.s.key.name, "messages", q.missed)
		return false
	}
	patient := !q.hurry
	if !q.board(patient) {
		return true
	}
	step, told := q.step, q.result
	q.step, q.result, q.hurry = state.Step{}, result{}, false
	step.Number, step.Previous, q.st.LastStep = q.number, q.st.LastStep, q.number
	q.number++
	q.m.metrics.steps.Inc()
	q.p.ProposeIn(q.lost, state.QueueStep(q.s.key.name, &step), patient, func(r state.Result, err error) {
		ok := err == nil && r.B == 0
		told.tell(ok)
		if ok {
			q.plantedTwice(told.parcels)
		}
		if errors.Is(err, errFull) {
			q.rest(err)
		}
		q.mu.Lock()
		q.flying--
		q.riding = q.riding && !patient
		q.anew = q.anew || !ok
		q.mu.Unlock()
		signal(q.wake)
	})
	return true
}

// board notes that a step is about to be proposed. false: it is patient, and another such one is under way.
func (q *queue) board(patient bool) bool {
	q.mu.Lock()
	defer q.mu.Unlock()
	if patient && q.riding {
		return false
	}
	q.flying++
	q.riding = q.riding || patient
	return true
}

// errFull is the partition's answer when all its shared subscriptions together keep too much.
var errFull error = &protocol.Error{Code: protocol.CodeLimitExceeded}

// rest has nothing handed out for a while.
func (q *queue) rest(why error) {
	q.m.cfg.Log.Warn("delivery of a shared subscription is paused briefly", "partition", q.tp, "subscription", q.s.key.name, "error", why)
	q.mu.Lock()
	q.paused = time.Now().Add(fullPause)
	q.mu.Unlock()
	time.AfterFunc(fullPause, func() { signal(q.wake) })
}

// quiet reports whether no step is under way.
func (q *queue) quiet() bool {
	q.mu.Lock()
	defer q.mu.Unlock()
	return q.flying == 0
}

// committed reports whether all steps are committed: none is under way, and none has failed.
func (q *queue) committed() bool {
	q.mu.Lock()
	defer q.mu.Unlock()
	return q.flying == 0 && !q.anew
}
