package alarm

import (
	"maps"
	"slices"
	"time"

	"github.com/trunkline/trunkline/cmd/internal/health"
)

const (
	// settle is how long something must be wrong before it is an alarm; settleInfo, if it is only worth knowing and mostly passes.
	settle, settleInfo = 3 * time.Second, 10 * time.Minute
	// hold is how long it must be gone before the alarm is cleared. Each return within soon of that doubles it, up to maxHold.
	hold, maxHold, soon = 10 * time.Second, 5 * time.Minute, 10 * time.Minute
	// renewFirst is how old an alarm is at least before it is written again in newer words; from then on it is each time twice as old.
	renewFirst = 10 * time.Second
	// renewAfter and renewEvents are after how much time, and how many other events, an alarm that stands is written again in any case.
	renewAfter, renewEvents = 24 * time.Hour, 2000
)

// judge decides which events follow from looks at the cluster. It remembers for how long something has been so; everything else is in the book.
type judge struct {
	true   map[string]time.Time // conditions without an alarm: since when they are true
	gone   map[string]time.Time // alarms: since when their conditions are not
	worse  map[string]time.Time // alarms: since when they are worse than was reported
	milder map[string]time.Time // alarms: since when they are less severe
	renew  time.Duration        // in place of renewAfter, for topics that keep less
}

func newJudge() *judge {
	return &judge{true: map[string]time.Time{}, gone: map[string]time.Time{}, worse: map[string]time.Time{}, milder: map[string]time.Time{}, renew: renewAfter}
}

// look returns the events that follow from what is found now. The caller sees to it that they are in the book before the next look.
func (j *judge) look(now time.Time, b *Book, found []health.Finding) []Event {
	var events []Event
	there := map[string]bool{}
	for _, c := range causes(found, j.lingering(now, b)) {
		id := c.ID()
		there[id] = true
		delete(j.gone, id)
		if a := b.alarms[id]; a != nil && a.Stands() {
			events = append(events, j.compare(now, b, a, c)...)
		} else if e, due := j.raise(now, a, c); due {
			events = append(events, e)
		}
	}
	maps.DeleteFunc(j.true, func(id string, _ time.Time) bool { return !there[id] })
	for _, id := range slices.Sorted(maps.Keys(b.alarms)) {
		a := b.alarms[id]
		if a.Shelved != nil && !now.Before(a.Shelved.Until) {
			e := Event{Kind: Unshelved, Time: now, Alarm: a.Alarm}
			e.Alarm.Shelved = nil
			events = append(events, e)
		}
		switch {
		case there[id]:
		case a.Stands() && !j.unknown(a, there) && j.over(now, a):
			e := Event{Kind: Cleared, Time: now, Alarm: a.Alarm}
			e.Alarm.Cleared = now
			events = append(events, e)
		case (a.Stands() || a.Shelved != nil) && j.fades(now, b, a):
			events = append(events, Event{Kind: Renewed, Time: now, Alarm: a.Alarm})
		}
	}
	return events
}

// raise returns the event that makes a condition an alarm, if it is time. old is its last alarm, nil if there was none.
func (j *judge) raise(now time.Time, old *entry, c *cause) (Event, bool) {
	patience := settle
	if c.severity() == Warning {
		patience = settleInfo
	}
	id := c.ID()
	if !lasts(j.true, id, now, patience) {
		return Event{}, false
	}
	a := Alarm{ID: id, Condition: c.Condition, Consequences: c.consequences, Affected: newAffected(c.affected), Raised: now}
	a.Severity = c.severity()
	if old != nil {
		a.Shelved = old.Shelved
		if now.Sub(old.Cleared) < soon {
			a.Returns = old.Returns + 1
		}
	}
	return Event{Kind: Raised, Time: now, Alarm: a}, true
}

// compare returns what is to be said of an alarm that stands and whose condition is there.
func (j *judge) compare(now time.Time, b *Book, a *entry, c *cause) []Event {
	next := a.Alarm
	next.Condition, next.Consequences, next.Affected = c.Condition, c.consequences, newAffected(c.affected)
	next.Severity = c.severity()
	worse := next.worseThan(&a.Alarm)
	if !worse {
		delete(j.worse, a.ID)
	}
	if next.Severity >= a.Severity {
		delete(j.milder, a.ID)
	}
	switch {
	case worse:
		if !lasts(j.worse, a.ID, now, settle) {
			return nil
		}
		next.Acknowledged = nil
	case next.Severity < a.Severity:
		if !lasts(j.milder, a.ID, now, hold) {
			return nil
		}
	case now.Sub(a.written) >= max(renewFirst, a.written.Sub(a.Raised)) && !same(&next, &a.Alarm) || j.fades(now, b, a):
		return []Event{{Kind: Renewed, Time: now, Alarm: next}}
	default:
		return nil
	}
	return []Event{{Kind: Changed, Time: now, Alarm: next}}
}

// lasts notes that something is so, and reports whether it has been for long enough; then it is forgotten.
func lasts(since map[string]time.Time, id string, now time.Time, enough time.Duration) bool {
	if since[id].IsZero() || since[id].After(now) { // or the clock was set back
		since[id] = now
	}
	if now.Sub(since[id]) < enough {
		return false
	}
	delete(since, id)
	return true
}

func same(a, b *Alarm) bool {
	return a.Condition == b.Condition && slices.Equal(a.Consequences, b.Consequences) && a.Affected.Total == b.Affected.Total
}

// fades reports whether retention may soon remove the last event that tells of an alarm.
func (j *judge) fades(now time.Time, b *Book, a *entry) bool {
	return now.Sub(a.written) >= j.renew || b.events-a.number >= renewEvents
}

// unknown reports whether nobody can tell if the condition of an alarm is gone: only its broker could, which does not answer.
func (j *judge) unknown(a *entry, there map[string]bool) bool {
	away := Condition{Resource: a.Resource, Type: unreachable}
	if !there[away.ID()] || !slices.Contains(selfReported, a.Type) {
		return false
	}
	delete(j.gone, a.ID)
	return true
}

// over reports whether the condition of an alarm has been gone for long enough.
func (j *judge) over(now time.Time, a *entry) bool {
	delete(j.worse, a.ID)
	delete(j.milder, a.ID)
	return lasts(j.gone, a.ID, now, min(hold<<min(max(a.Returns, 0), 10), maxHold))
}

// lingering returns the conditions that have ended a moment ago and have alarms: brokers that are back need a while to catch up.
func (j *judge) lingering(now time.Time, b *Book) []Condition {
	var all []Condition
	for id, since := range j.gone {
		if a := b.alarms[id]; a != nil && a.Stands() && now.Sub(since) < hold {
			all = append(all, a.Condition)
		}
	}
	return all
}

// busy reports whether something may be decided soon.
func (j *judge) busy(now time.Time) bool {
	for _, since := range j.true {
		if now.Sub(since) < 2*settle {
			return true
		}
	}
	return len(j.gone)+len(j.worse)+len(j.milder) > 0
}
