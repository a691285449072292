package jsonrecord

import (
	"errors"
	"time"

	"github.com/trunkline/trunkline/client"
	"github.com/trunkline/trunkline/internal/ops/phrase"
	"github.com/trunkline/trunkline/protocol"
)

// Status is the JSON form of a [client.MessageStatus].
type Status struct {
	ID           client.MessageID `json:"id"`
	Subscription string           `json:"subscription"`
	State        string           `json:"state"`
	DeliverAt    time.Time        `json:"deliver_at,omitzero"`
	ExpiresAt    time.Time        `json:"expires_at,omitzero"`
	Priority     *uint8           `json:"priority,omitempty"` // nil unless the message is known and has not ended
	Attempts     int              `json:"attempts"`
	Outcome      string           `json:"outcome,omitempty"`
	EndedAt      time.Time        `json:"ended_at,omitzero"`
	Reason       string           `json:"reason,omitempty"`
	Code         string           `json:"code,omitempty"` // why the request was refused for this message
	Error        string           `json:"error,omitempty"`
}

// NewStatus converts the status of a message.
func NewStatus(s client.MessageStatus) Status {
	out := Status{
		ID: s.ID, Subscription: s.Subscription, State: s.State.String(), DeliverAt: s.DeliverAt.UTC(), ExpiresAt: s.ExpiresAt.UTC(),
		Attempts: s.Attempts, Outcome: s.Outcome, EndedAt: s.EndedAt.UTC(), Reason: s.Reason,
	}
	if s.State.Pending() {
		out.Priority = new(s.Priority.Level())
	}
	if pe, ok := errors.AsType[*protocol.Error](s.Err); ok {
		out.Code, out.Error = pe.Code.String(), pe.Message
	} else if s.Err != nil {
		out.Code, out.Error = protocol.CodeUnavailable.String(), phrase.Error(s.Err)
	}
	return out
}
