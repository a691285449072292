package alarm

import (
	"cmp"
	"context"
	"time"

	"github.com/trunkline/trunkline/client"
	"github.com/trunkline/trunkline/protocol"
)

const (
	// maxShelveDuration bounds for how long an alarm can be shelved: what was forgotten comes back.
	maxShelveDuration = 366 * 24 * time.Hour
	// maxComment bounds what somebody says, in bytes.
	maxComment = 1000
)

// Action is what somebody does with an alarm: Kind is Acknowledged, Shelved or Unshelved.
type Action struct {
	Kind    Kind
	Alarm   string // its ID
	By      string // identity; empty: it is not known
	Comment string
	For     time.Duration // that the alarm is shelved
}

// Act returns the event that does it.
func (b *State) Act(now time.Time, do Action) (Event, error) {
	a := b.alarms[do.Alarm]
	if a == nil || !a.Active() && a.Shelved == nil {
		return Event{}, protocol.Errorf(protocol.CodeNotFound, "no alarm %q", do.Alarm)
	}
	do.By = cmp.Or(do.By, "somebody") // events of the cluster have no name
	e := Event{Kind: do.Kind, Time: now, By: do.By, Comment: do.Comment, Alarm: a.Alarm}
	mark := Annotation{do.By, now, do.Comment}
	switch {
	case len(do.Comment) > maxComment:
		return Event{}, protocol.Errorf(protocol.CodeInvalidRequest, "the comment is longer than %d bytes", maxComment)
	case do.Kind == Acknowledged && !a.Active():
		return Event{}, protocol.Errorf(protocol.CodeInvalidRequest, "the alarm %s was cleared", do.Alarm)
	case do.Kind == Acknowledged:
		e.Alarm.Acknowledged = &mark
	case do.Kind == Unshelved && a.Shelved == nil:
		return Event{}, protocol.Errorf(protocol.CodeInvalidRequest, "the alarm %s is not shelved", do.Alarm)
	case do.Kind == Unshelved:
		e.Alarm.Shelved = nil
	case do.Kind != Shelved:
		return Event{}, protocol.Errorf(protocol.CodeInvalidRequest, "%q: alarms can be acknowledged, shelved and unshelved", do.Kind)
	case do.For <= 0 || do.For > maxShelveDuration:
		return Event{}, protocol.Errorf(protocol.CodeInvalidRequest, "an alarm must be shelved for more than 0 s and at most a year, not %v", do.For)
	default:
		e.Alarm.Shelved = &Suppression{mark, now.Add(do.For)}
	}
	return e, nil
}

// IdentityOf returns the identity of a client, or "" while access control is off.
func IdentityOf(ctx context.Context, c *client.Client) string {
	who, err := c.Admin().ExplainAccess(ctx, "", client.Rule{Role: protocol.RoleObserve})
	if err != nil || !who.On {
		return ""
	}
	return who.Identity
}
