package jsonrecord

import (
	"time"

	"github.com/trunkline/trunkline/client"
	"github.com/trunkline/trunkline/internal/xslices"
)

// Trace is the JSON form of a [client.MessageTrace].
type Trace struct {
	ID         client.MessageID `json:"id"`
	AppendedAt time.Time        `json:"appended_at,omitzero"`
	Steps      []TraceStep      `json:"steps"`
}

// TraceStep is the JSON form of a [client.TraceStep].
type TraceStep struct {
	Topic string `json:"topic"`
	Status
	Next client.MessageID `json:"next,omitzero"`
}

// NewTrace converts a trace.
func NewTrace(t client.MessageTrace) Trace {
	return Trace{t.ID, t.AppendedAt.UTC(), xslices.Map(t.Steps, func(s client.TraceStep) TraceStep {
		return TraceStep{s.Topic, NewStatus(s.MessageStatus), s.Next}
	})}
}
