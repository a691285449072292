package console

import (
	"context"
	"net/http"
	"strconv"
	"time"

	"github.com/trunkline/trunkline/internal/ops/alarm"
	"github.com/trunkline/trunkline/protocol"
)

// alarmsRetryDelay is after how long somebody who could not see the alarms may try again: open pages ask all the time.
const alarmsRetryDelay = 5 * time.Second

// alarms is a pooled client's view of the alarms.
type alarms struct {
	lock   chan struct{} // held while the following is used; capacity 1
	view   *alarm.View   // nil: nobody asked yet, or it ended
	err    error         // why it could not be opened last
	failed time.Time
}

// alarms returns the pooled client's view of the alarms, and opens it with that client's rights if necessary.
func (c *Console) alarms(ctx context.Context, s *pooledClient) (*alarm.View, error) {
	if c.cfg.AlarmsTopic == "" {
		return nil, protocol.Errorf(protocol.CodeNotFound, "alarms are off: set alarms.topic on all brokers")
	}
	a := &s.alarms
	select {
	case a.lock <- struct{}{}:
		defer func() { <-a.lock }()
	case <-ctx.Done():
		return nil, ctx.Err()
	}
	if a.view != nil && a.view.WithState(func(*alarm.State) {}) != nil {
		_ = a.view.Close(ctx) // its reader has ended, as that of a topic that was deleted
		a.view = nil
	}
	if a.view == nil && time.Since(a.failed) >= alarmsRetryDelay {
		ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), callTimeout) // it is for others too, should this one leave
		defer cancel()
		if a.view, a.err = alarm.Open(ctx, s.client, c.cfg.AlarmsTopic); a.err != nil {
			a.failed = time.Now()
		}
	}
	if a.view == nil {
		return nil, a.err
	}
	return a.view, nil
}

type alarmList struct {
	Alarms []alarm.Alarm `json:"alarms"` // active alarms, most severe first and shelved ones last
}

func (c *Console) listAlarms(ctx context.Context, s *pooledClient, _ *http.Request) (any, error) {
	v, err := c.alarms(ctx, s)
	if err != nil {
		return nil, err
	}
	var out alarmList
	err = v.WithState(func(b *alarm.State) { out.Alarms = b.Active() })
	return out, err
}

type alarmHistory struct {
	Events []alarm.Event `json:"events"` // the newest first
}

func (c *Console) alarmHistory(ctx context.Context, s *pooledClient, r *http.Request) (any, error) {
	limit := 50
	if text := r.FormValue("limit"); text != "" {
		n, err := strconv.Atoi(text)
		if err != nil || n < 1 || n > alarm.MaxHistory {
			return nil, badRequestf("limit: %q is not a number from 1 to %d", text, alarm.MaxHistory)
		}
		limit = n
	}
	v, err := c.alarms(ctx, s)
	if err != nil {
		return nil, err
	}
	out := alarmHistory{Events: []alarm.Event{}}
	err = v.WithState(func(b *alarm.State) { out.Events = append(out.Events, b.History(limit)...) })
	return out, err
}

// alarmActions are what somebody can do with an alarm.
var alarmActions = map[string]alarm.Kind{"acknowledge": alarm.Acknowledged, "shelve": alarm.Shelved, "unshelve": alarm.Unshelved}

func (c *Console) changeAlarm(ctx context.Context, s *pooledClient, r *http.Request) (any, error) {
	var form struct {
		Alarm   string `json:"alarm"`
		Action  string `json:"action"`
		Comment string `json:"comment"`
		For     millis `json:"for_ms"`
	}
	if err := decodeBody(r, &form); err != nil {
		return nil, err
	}
	kind, known := alarmActions[form.Action]
	if !known {
		return nil, badRequestf("action: %q is not acknowledge, shelve or unshelve", form.Action)
	}
	v, err := c.alarms(ctx, s)
	if err != nil {
		return nil, err
	}
	who, err := s.identity(ctx)
	if err != nil {
		return nil, err
	}
	do := alarm.Action{Kind: kind, Alarm: form.Alarm, Comment: form.Comment, For: time.Duration(form.For)}
	if isAuthenticated(who) {
		do.By = who.Identity
	}
	return struct{}{}, v.Act(ctx, s.client, c.cfg.AlarmsTopic, do)
}
