package alarm

import (
	"maps"
	"slices"
	"time"

	"github.com/trunkline/trunkline/internal/ops/health"
)

const (
	// raiseDelay is how long a condition must hold before it raises an alarm. raiseDelayInfo applies to informational
	// findings, which are usually transient.
	raiseDelay, raiseDelayInfo = 3 * time.Second, 10 * time.Minute
	// clearDelay is how long a condition must be gone before its alarm is cleared. Each return within flapWindow
	// doubles the delay, up to maxClearDelay.
	clearDelay, maxClearDelay, flapWindow = 10 * time.Second, 5 * time.Minute, 10 * time.Minute
	// renewFirst is the minimum age at which an alarm is written again with an updated text. Each further update waits
	// until the alarm is twice as old.
	renewFirst = 10 * time.Second
	// An active alarm is always written again after renewAfter, or after renewEvents other events.
	renewAfter, renewEvents = 24 * time.Hour, 2000
)

// evaluator derives alarm events from the findings of successive polls. It remembers only how long each condition has
// held; everything else is in the [State].
type evaluator struct {
	pending      map[string]time.Time // conditions without an alarm: since when they are true
	resolving    map[string]time.Time // alarms: since when their conditions are not
	escalating   map[string]time.Time // alarms: since when they are worse than was reported
	deescalating map[string]time.Time // alarms: since when they are less severe
	renew        time.Duration        // in place of renewAfter, for topics that keep less
}

func newEvaluator() *evaluator {
	return &evaluator{pending: map[string]time.Time{}, resolving: map[string]time.Time{}, escalating: map[string]time.Time{}, deescalating: map[string]time.Time{}, renew: renewAfter}
}

// evaluate returns the events that follow from the current findings. The caller must apply them to the state before the
// next call.
func (j *evaluator) evaluate(now time.Time, b *State, found []health.Finding) []Event {
	var events []Event
	there := map[string]bool{}
	for _, c := range rootCauses(found, j.lingering(now, b)) {
		id := c.ID()
		there[id] = true
		delete(j.resolving, id)
		if a := b.alarms[id]; a != nil && a.Active() {
			events = append(events, j.compare(now, b, a, c)...)
		} else if e, due := j.raise(now, a, c); due {
			events = append(events, e)
		}
	}
	maps.DeleteFunc(j.pending, func(id string, _ time.Time) bool { return !there[id] })
	for _, id := range slices.Sorted(maps.Keys(b.alarms)) {
		a := b.alarms[id]
		if a.Shelved != nil && !now.Before(a.Shelved.Until) {
			e := Event{Kind: Unshelved, Time: now, Alarm: a.Alarm}
			e.Alarm.Shelved = nil
			events = append(events, e)
		}
		switch {
		case there[id]:
		case a.Active() && !j.unverifiable(a, there) && j.resolved(now, a):
			e := Event{Kind: Cleared, Time: now, Alarm: a.Alarm}
			e.Alarm.Cleared = now
			events = append(events, e)
		case (a.Active() || a.Shelved != nil) && j.needsRenewal(now, b, a):
			events = append(events, Event{Kind: Renewed, Time: now, Alarm: a.Alarm})
		}
	}
	return events
}

// raise returns the event that makes a condition an alarm, if it is time. old is its last alarm, nil if there was none.
func (j *evaluator) raise(now time.Time, old *entry, c *cause) (Event, bool) {
	patience := raiseDelay
	if c.severity() == Warning {
		patience = raiseDelayInfo
	} else if c.Type == overloaded { // its broker has measured that it lasts, and may report none for a moment while it probes for capacity
		patience = 0
	}
	id := c.ID()
	if !heldFor(j.pending, id, now, patience) {
		return Event{}, false
	}
	a := Alarm{ID: id, Condition: c.Condition, Consequences: c.consequences, Affected: newAffected(c.affected), Raised: now}
	a.Severity = c.severity()
	if old != nil {
		a.Shelved = old.Shelved
		if now.Sub(old.Cleared) < flapWindow {
			a.Returns = old.Returns + 1
		}
	}
	return Event{Kind: Raised, Time: now, Alarm: a}, true
}

// compare returns the events for an active alarm whose condition still holds.
func (j *evaluator) compare(now time.Time, b *State, a *entry, c *cause) []Event {
	next := a.Alarm
	next.Condition, next.Consequences, next.Affected = c.Condition, c.consequences, newAffected(c.affected)
	next.Severity = c.severity()
	worse := next.worseThan(&a.Alarm)
	if !worse {
		delete(j.escalating, a.ID)
	}
	if next.Severity >= a.Severity {
		delete(j.deescalating, a.ID)
	}
	switch {
	case worse:
		if !heldFor(j.escalating, a.ID, now, raiseDelay) {
			return nil
		}
		next.Acknowledged = nil
	case next.Severity < a.Severity:
		if !heldFor(j.deescalating, a.ID, now, clearDelay) {
			return nil
		}
	case now.Sub(a.written) >= max(renewFirst, a.written.Sub(a.Raised)) && !sameContent(&next, &a.Alarm) || j.needsRenewal(now, b, a):
		return []Event{{Kind: Renewed, Time: now, Alarm: next}}
	default:
		return nil
	}
	return []Event{{Kind: Changed, Time: now, Alarm: next}}
}

// heldFor records that a condition holds and reports whether it has held for long enough. If so, it forgets the
// condition.
func heldFor(since map[string]time.Time, id string, now time.Time, enough time.Duration) bool {
	if since[id].IsZero() || since[id].After(now) { // or the clock was set back
		since[id] = now
	}
	if now.Sub(since[id]) < enough {
		return false
	}
	delete(since, id)
	return true
}

func sameContent(a, b *Alarm) bool {
	return a.Condition == b.Condition && slices.Equal(a.Consequences, b.Consequences) && a.Affected.Total == b.Affected.Total
}

// needsRenewal reports whether retention may soon remove the last event of an alarm.
func (j *evaluator) needsRenewal(now time.Time, b *State, a *entry) bool {
	return now.Sub(a.written) >= j.renew || b.events-a.number >= renewEvents
}

// unverifiable reports whether only a broker that is not responding could tell that the alarm's condition is gone.
func (j *evaluator) unverifiable(a *entry, there map[string]bool) bool {
	away := Condition{Resource: a.Resource, Type: unreachable}
	if !there[away.ID()] || !slices.Contains(selfReported, a.Type) {
		return false
	}
	delete(j.resolving, a.ID)
	return true
}

// resolved reports whether the condition of an alarm has been gone for long enough.
func (j *evaluator) resolved(now time.Time, a *entry) bool {
	delete(j.escalating, a.ID)
	delete(j.deescalating, a.ID)
	return heldFor(j.resolving, a.ID, now, min(clearDelay<<min(max(a.Returns, 0), 10), maxClearDelay))
}

// lingering returns the conditions that have ended a moment ago and have alarms: brokers that are back need a while to catch up.
func (j *evaluator) lingering(now time.Time, b *State) []Condition {
	var all []Condition
	for id, since := range j.resolving {
		if a := b.alarms[id]; a != nil && a.Active() && now.Sub(since) < clearDelay {
			all = append(all, a.Condition)
		}
	}
	return all
}

// busy reports whether something may be decided soon.
func (j *evaluator) busy(now time.Time) bool {
	for _, since := range j.pending {
		if now.Sub(since) < 2*raiseDelay {
			return true
		}
	}
	return len(j.resolving)+len(j.escalating)+len(j.deescalating) > 0
}
