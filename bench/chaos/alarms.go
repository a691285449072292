package chaos

import (
	"cmp"
	"context"
	"encoding/json"
	"fmt"
	"io"
	"slices"
	"time"

	"github.com/trunkline/trunkline/bench/chaos/fault"
	"github.com/trunkline/trunkline/bench/chaos/payload"
	"github.com/trunkline/trunkline/bench/testbed"
	"github.com/trunkline/trunkline/client"
)

const (
	alarmTopic = fault.AlarmTopic
	// clearLimit is how long alarms may stand after the faults: restarts count for ten minutes, and an alarm that came back often stays for five more.
	clearLimit = 16 * time.Minute
	clearPoll  = 2 * time.Second
)

// ownAlarms are true of the harness's own cluster: topics with one replica, an even number of brokers, no tokens.
var ownAlarms = []string{"cluster/fragile_topics", "cluster/metadata_even_voters", "cluster/open_to_all"}

// AlarmResult counts what became of alarms, see Options.Alarms.
type AlarmResult struct {
	Expected int `json:"expected"` // brokers that were away for long enough
	Raised   int `json:"raised"`   // of those: an alarm was raised
	Held     int `json:"held"`     // of those: it still stood from an earlier fault, as alarms that keep coming back do
	Missed   int `json:"missed"`   // of those: none stood when the fault ended
	Doubled  int `json:"doubled"`  // raised while it stood, or twice for one fault
	Stray    int `json:"stray"`    // raised beside its cause, or without one
	Standing int `json:"standing"` // in the end
	All      int `json:"all"`      // that were raised, for whatever reason

	broken []string
}

func (a *AlarmResult) print(w io.Writer) {
	fmt.Fprintf(w, "alarms: %d expected, %d raised, %d still stood, %d missed; of all %d: %d doubled, %d stray, %d standing\n",
		a.Expected, a.Raised, a.Held, a.Missed, a.All, a.Doubled, a.Stray, a.Standing)
}

func (a *AlarmResult) note(format string, args ...any) {
	a.broken = append(a.broken, fmt.Sprintf(format, args...))
}

// alarmEvent is a record of the topic, as any program reads it.
type alarmEvent struct {
	Event string
	Time  time.Time
	Alarm struct {
		ID, Text     string
		Consequences []struct{ Type string }
	}
}

// raising is one alarm from when it was raised until it was cleared.
type raising struct {
	id, text        string
	raised, cleared time.Time // cleared is zero while it stands
	explains        bool      // it had consequences under it
	again           bool      // it was raised again while it stood
}

func (a *raising) standsAt(t time.Time) bool {
	return !a.raised.After(t) && (a.cleared.IsZero() || a.cleared.After(t))
}

func (a *raising) stands() bool { return a.cleared.IsZero() }

// raisings returns the alarms of the events, without ownAlarms.
func raisings(events []alarmEvent) (all []*raising) {
	standing := map[string]*raising{}
	for _, e := range events {
		id := e.Alarm.ID
		switch a := standing[id]; {
		case slices.Contains(ownAlarms, id):
		case a == nil && e.Event == "raised":
			standing[id] = &raising{id: id, text: e.Alarm.Text, raised: e.Time, explains: len(e.Alarm.Consequences) > 0}
			all = append(all, standing[id])
		case a == nil:
		case e.Event == "cleared":
			a.cleared = e.Time
			delete(standing, id)
		default:
			a.again = a.again || e.Event == "raised"
			a.explains = a.explains || len(e.Alarm.Consequences) > 0
		}
	}
	return all
}

func unreachableAlarm(broker int) string { return fmt.Sprintf("broker/%d/broker_unreachable", broker) }

func (f *Injected) ended() time.Time { return f.at.Add(duration(f.Lasted)) }

// alarming reports whether the fault must raise an alarm. Without a majority nobody is left to raise one.
func (f *Injected) alarming() bool {
	return (f.Fault == "kill" || f.Fault == "stop") && len(f.Victims) == 1 && f.Beside == "" && f.Hold >= fault.AlarmWithin
}

// judgeAlarms compares alarms with faults. What other faults than alarming ones raise is not known, so stray alarms count only in runs without those.
func judgeAlarms(faults []Injected, alarms []*raising) *AlarmResult {
	res := &AlarmResult{All: len(alarms)}
	known := true
	for i := range faults {
		if f := &faults[i]; f.alarming() {
			res.cover(i+1, f, alarms)
		} else {
			known = false
		}
	}
	for _, a := range alarms {
		name := fmt.Sprintf("%s of %s (%s)", a.id, a.raised.Format(time.TimeOnly), a.text)
		if a.again {
			res.Doubled++
			res.note("%s was raised again while it stood", name)
		}
		if known && !slices.ContainsFunc(faults, func(f Injected) bool { return f.causes(a) }) {
			res.Stray++
			res.note("%s is not the alarm of a broker that was away", name)
		}
		if a.stands() {
			res.Standing++
			res.note("%s stands in the end", name)
		}
	}
	return res
}

// cover judges one alarming fault: when it ends, one alarm stands for it.
func (a *AlarmResult) cover(number int, f *Injected, alarms []*raising) {
	a.Expected++
	var covering *raising
	raised := 0
	for _, r := range alarms {
		if r.id != unreachableAlarm(f.Victims[0]) {
			continue
		}
		if r.raised.After(f.at) && !r.raised.After(f.ended()) {
			raised++
		}
		if r.standsAt(f.ended()) {
			covering = r
		}
	}
	name := fmt.Sprintf("fault %d, %v, from %s on", number, f.Event, f.at.UTC().Format(time.TimeOnly))
	switch {
	case covering == nil:
		a.Missed++
		a.note("%s: no alarm stood when it ended", name)
	case raised == 0:
		a.Held++
	default:
		a.Raised++
	}
	if raised > 1 {
		a.Doubled++
		a.note("%s: its alarm was raised %d times", name, raised)
	}
	if covering != nil && !covering.explains {
		a.note("%s: its alarm has no consequences under it", name)
	}
}

// causes reports whether an alarm is one that an alarming fault may raise.
func (f *Injected) causes(a *raising) bool {
	switch a.id {
	case unreachableAlarm(f.Victims[0]):
		return a.raised.After(f.at) && a.raised.Before(f.ended().Add(fault.AlarmWithin))
	case fmt.Sprintf("broker/%d/broker_restarts", f.Victims[0]):
		return f.Fault == "kill" && a.raised.After(f.at)
	}
	return false
}

// awaitAlarmTopic waits until the brokers watch, so that no fault comes before that.
func (r *run) awaitAlarmTopic(ctx context.Context) error {
	if !r.opts.Alarms {
		return nil
	}
	return fault.Await(ctx, func() error {
		_, err := r.readAlarms(ctx)
		return err
	})
}

// checkAlarms waits until no alarm stands, and judges all that there were.
func (r *run) checkAlarms(ctx context.Context) error {
	if !r.opts.Alarms {
		return nil
	}
	end, said := time.Now().Add(clearLimit), ""
	for {
		events, err := r.readAlarms(ctx)
		if err != nil {
			return err
		}
		alarms := raisings(events)
		at := slices.IndexFunc(alarms, (*raising).stands)
		if at < 0 || time.Now().After(end) {
			r.res.Alarms = judgeAlarms(r.res.Faults, alarms)
			for _, b := range r.res.Alarms.broken {
				r.res.violation("alarms: %s", b)
			}
			return writeJSON(r.dir, "alarms.json", events)
		}
		if id := alarms[at].id; id != said {
			r.say("waiting until alarm %s is cleared, %v at most", id, time.Until(end).Round(time.Second))
			said = id
		}
		if err := testbed.Sleep(ctx, clearPoll); err != nil {
			return err
		}
	}
}

// readAlarms returns all events of the topic.
func (r *run) readAlarms(ctx context.Context) (events []alarmEvent, err error) {
	ctx, cancel := context.WithTimeout(ctx, readLimit)
	defer cancel()
	var malformed error
	err = payload.ReadAll(ctx, r.admin, alarmTopic, func(m *client.Message) {
		var e alarmEvent
		malformed = cmp.Or(malformed, json.Unmarshal(m.Value, &e))
		events = append(events, e)
	})
	if err = cmp.Or(malformed, err); err != nil {
		return nil, fmt.Errorf("alarms: %w", err)
	}
	return events, nil
}
