package alarm

import (
	"fmt"
	"slices"
	"time"
)

// Severity is how bad an alarm is, as X.733 grades it.
type Severity int

// The severities.
const (
	Warning  Severity = iota + 1 // worth knowing
	Minor                        // something is to be put right in the next days
	Major                        // the next fault may stop something
	Critical                     // something does not work
)

// Severities has the names of all, the worst first.
var Severities = []string{"critical", "major", "minor", "warning"}

func (s Severity) String() string {
	if s < Warning || s > Critical {
		return fmt.Sprintf("severity(%d)", int(s))
	}
	return Severities[Critical-s]
}

// MarshalText implements encoding.TextMarshaler.
func (s Severity) MarshalText() ([]byte, error) {
	if s < Warning || s > Critical {
		return nil, fmt.Errorf("%d is not a severity", int(s))
	}
	return []byte(s.String()), nil
}

// UnmarshalText implements encoding.TextUnmarshaler.
func (s *Severity) UnmarshalText(text []byte) error {
	i := slices.Index(Severities, string(text))
	if i < 0 {
		return fmt.Errorf("%q is not a severity", text)
	}
	*s = Critical - Severity(i)
	return nil
}

// Condition is something that is wrong with a resource.
type Condition struct {
	Resource string   `json:"resource"` // "cluster", "broker/N" or "subscription/TOPIC/NAME"
	Type     string   `json:"type"`
	Severity Severity `json:"severity"`
	Text     string   `json:"text"`
	ToDo     string   `json:"to_do,omitempty"`
}

// ID names a condition, and the alarm that it raises.
func (c *Condition) ID() string { return c.Resource + "/" + c.Type }

// Alarm is a condition of which people were told.
type Alarm struct {
	ID string `json:"id"`
	Condition
	// Consequences are conditions that end with this one. The alarm is as severe as the worst of them.
	Consequences []Condition  `json:"consequences,omitempty"`
	Affected     Affected     `json:"affected,omitzero"`
	Raised       time.Time    `json:"raised"`
	Cleared      time.Time    `json:"cleared,omitzero"`  // zero while the alarm is active
	Returns      int          `json:"returns,omitempty"` // how often in a row it came back soon after it was cleared
	Acknowledged *Annotation  `json:"acknowledged,omitempty"`
	Shelved      *Suppression `json:"shelved,omitempty"`
}

// Annotation records who acknowledged or shelved an alarm, when, and why.
type Annotation struct {
	By      string    `json:"by,omitempty"`
	Time    time.Time `json:"time"`
	Comment string    `json:"comment,omitempty"`
}

// Suppression silences an alarm until a given time, even if it is cleared and raised again.
type Suppression struct {
	Annotation
	Until time.Time `json:"until"`
}

// Active reports whether the alarm was not cleared.
func (a *Alarm) Active() bool { return a.Cleared.IsZero() }

// Kind says what happened to an alarm.
type Kind string

// The kinds of events.
const (
	Raised       Kind = "raised"
	Changed      Kind = "changed" // it is more or less severe, or affects more
	Cleared      Kind = "cleared"
	Acknowledged Kind = "acknowledged"
	Shelved      Kind = "shelved"
	Unshelved    Kind = "unshelved"
	// Renewed says the same again, in the newest words: no history shows it.
	Renewed Kind = "renewed"
)

// Event is a record of the topic.
type Event struct {
	Kind    Kind      `json:"event"`
	Time    time.Time `json:"time"`
	By      string    `json:"by,omitempty"` // who did it; empty: the cluster
	Comment string    `json:"comment,omitempty"`
	Alarm   Alarm     `json:"alarm"` // after the event
}
