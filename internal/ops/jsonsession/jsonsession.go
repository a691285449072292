// Package jsonsession has the JSON form of MQTT sessions, which the tool and the console share.
package jsonsession

import (
	"time"

	"github.com/trunkline/trunkline/client"
	"github.com/trunkline/trunkline/internal/ops/phrase"
	"github.com/trunkline/trunkline/protocol"
)

// List is a list of sessions. Its IDs are encoded with [phrase.EscapeID].
type List struct {
	Sessions    []Session            `json:"sessions"`
	Next        string               `json:"next"`        // the ID at which the list continues; empty at its end
	Unavailable []protocol.Partition `json:"unavailable"` // of the sessions topic; their sessions are missing
}

// Session is the summary of a session.
type Session struct {
	ID        string            `json:"id"`
	Owner     string            `json:"owner"`
	Connected bool              `json:"connected"`
	Broker    protocol.BrokerID `json:"broker"` // 0 while it is offline
	Since     time.Time         `json:"since"`
	AgeMS     int64             `json:"age_ms"`    // of Since
	ExpiryMS  int64             `json:"expiry_ms"` // how long it outlives its connection
	Expires   *time.Time        `json:"expires"`   // nil while it is connected
}

// Details is a [client.SessionDetails].
type Details struct {
	Session
	Will           *Will          `json:"will"`
	Live           bool           `json:"live"`
	Subscriptions  []Subscription `json:"subscriptions"`
	Unacknowledged int            `json:"unacknowledged"`
	Topics         []Lag          `json:"topics"`
}

// Will is a [client.SessionWill].
type Will struct {
	Topic   string     `json:"topic"`
	Key     string     `json:"key"` // any text
	DelayMS int64      `json:"delay_ms"`
	Due     *time.Time `json:"due"` // nil while the client is connected
}

// Subscription is a [client.SessionSubscription].
type Subscription struct {
	Filter string `json:"filter"` // any text
	QoS    int    `json:"qos"`
}

// Lag is a [client.SessionLag].
type Lag struct {
	Topic    string `json:"topic"`
	Measured bool   `json:"measured"`
	Behind   uint64 `json:"behind"`
	Removed  uint64 `json:"removed"`
}

// NewList converts a page of sessions.
func NewList(page client.SessionPage) List {
	out := List{Sessions: []Session{}, Next: phrase.EscapeID(page.Next), Unavailable: append([]protocol.Partition{}, page.Unavailable...)}
	for _, s := range page.Sessions {
		out.Sessions = append(out.Sessions, newSession(s))
	}
	return out
}

func newSession(s client.SessionInfo) Session {
	out := Session{
		ID: phrase.EscapeID(s.ID), Owner: s.Owner, Connected: s.Broker != 0, Broker: s.Broker, Since: s.Since.UTC(),
		AgeMS: max(1, time.Since(s.Since).Milliseconds()), ExpiryMS: s.Expiry.Milliseconds(),
	}
	if !out.Connected {
		out.Expires = new(out.Since.Add(s.Expiry))
	}
	return out
}

// NewDetails converts the details of a session.
func NewDetails(d *client.SessionDetails) Details {
	out := Details{Session: newSession(d.SessionInfo), Live: d.Live, Subscriptions: []Subscription{}, Unacknowledged: d.Unacknowledged, Topics: []Lag{}}
	if w := d.Will; w != nil {
		if out.Will = (&Will{Topic: w.Topic, Key: w.Key, DelayMS: w.Delay.Milliseconds()}); !w.Due.IsZero() {
			out.Will.Due = new(w.Due.UTC())
		}
	}
	for _, s := range d.Subscriptions {
		out.Subscriptions = append(out.Subscriptions, Subscription(s))
	}
	for _, l := range d.Topics {
		out.Topics = append(out.Topics, Lag(l))
	}
	return out
}
