package alarm

import (
	"cmp"
	"maps"
	"slices"
	"time"
)

// MaxHistory is the number of events that a [State] keeps in memory. Every console user has a State; the topic has all
// events.
const MaxHistory = 300

// State is the result of applying the topic's events in order. The zero value is the state of an empty topic.
type State struct {
	alarms  map[string]*entry
	history []Event // the newest last
	events  uint64  // that were applied
}

// entry is the last that is known of an alarm, also after it was cleared.
type entry struct {
	Alarm
	written time.Time // when its last event with the whole of it was
	number  uint64    // of that event, among all
}

// Apply takes in the next event and reports whether it changed anything but words. One that does not fit comes from a watcher that did not know
// of its successor yet, or from somebody who was slower than the cluster.
func (b *State) Apply(e Event) bool {
	b.events++
	if b.alarms == nil {
		b.alarms = map[string]*entry{}
	}
	old := b.alarms[e.Alarm.ID]
	switch {
	case old != nil:
		if !old.apply(&e) {
			return false
		}
	case e.Kind == Raised || e.Kind == Changed || e.Kind == Renewed: // retention may have removed what was before
		old = &entry{Alarm: e.Alarm}
		b.alarms[e.Alarm.ID] = old
	default:
		return false
	}
	if e.By == "" {
		old.written, old.number = e.Time, b.events
	}
	if e.Kind == Renewed {
		return false
	}
	e.Alarm = old.Alarm
	if b.history = append(b.history, e); len(b.history) > MaxHistory+MaxHistory/4 {
		b.history = slices.Clone(b.history[len(b.history)-MaxHistory:])
	}
	return true
}

// apply changes what the event is about, and reports false if it does not fit. What people did is theirs: the watcher may not have heard of it.
func (a *entry) apply(e *Event) bool {
	switch e.Kind {
	case Raised:
		if a.Active() {
			return false
		}
		shelf := a.Shelved
		a.Alarm = e.Alarm
		a.Acknowledged, a.Shelved = nil, shelf
	case Changed, Renewed:
		worse := e.Alarm.worseThan(&a.Alarm)
		if a.Active() != e.Alarm.Active() || e.Kind == Changed && a.Severity == e.Alarm.Severity && !worse {
			return false
		}
		if worse {
			a.Acknowledged = nil // of something less bad
		}
		a.Condition, a.Consequences, a.Affected = e.Alarm.Condition, e.Alarm.Consequences, e.Alarm.Affected
	case Cleared:
		if !a.Active() {
			return false
		}
		a.Cleared = e.Time
	case Acknowledged:
		if !a.Active() {
			return false
		}
		a.Acknowledged = &Annotation{e.By, e.Time, e.Comment}
	case Shelved:
		if e.Alarm.Shelved == nil {
			return false
		}
		a.Shelved = &Suppression{Annotation{e.By, e.Time, e.Comment}, e.Alarm.Shelved.Until}
	case Unshelved:
		if a.Shelved == nil {
			return false
		}
		a.Shelved = nil
	default: // of a later release
		return false
	}
	return true
}

// Active returns the alarms that were not cleared: the worst first, of these the oldest, and those that are shelved at the end.
func (b *State) Active() []Alarm {
	all := []Alarm{}
	for _, id := range slices.Sorted(maps.Keys(b.alarms)) {
		if a := b.alarms[id]; a.Active() {
			all = append(all, a.Alarm)
		}
	}
	slices.SortStableFunc(all, func(a, b Alarm) int {
		switch {
		case (a.Shelved == nil) != (b.Shelved == nil):
			return cmp.Compare(shelvedLast(&a), shelvedLast(&b))
		case a.Severity != b.Severity:
			return cmp.Compare(b.Severity, a.Severity)
		}
		return a.Raised.Compare(b.Raised)
	})
	return all
}

func shelvedLast(a *Alarm) int {
	if a.Shelved != nil {
		return 1
	}
	return 0
}

// History returns what happened to alarms, the newest first: at most so many events, and MaxHistory.
func (b *State) History(most int) []Event {
	newest := slices.Clone(b.history[max(0, len(b.history)-min(most, MaxHistory)):])
	slices.Reverse(newest)
	return newest
}

// Count returns the number of active alarms that are not shelved for each severity name, including zeros.
func (b *State) Count() map[string]int {
	n := map[string]int{}
	for _, s := range Severities {
		n[s] = 0
	}
	for _, a := range b.alarms {
		if a.Active() && a.Shelved == nil {
			n[a.Severity.String()]++
		}
	}
	return n
}
