package main

import (
	"context"
	"sync"

	"github.com/trunkline/trunkline/client"
)

// State is the delivery status of a text.
type State struct {
	State    string `json:"state"`              // waiting, done, rejected, expired
	Attempts int    `json:"attempts,omitempty"` // set once the text has ended
	Reason   string `json:"reason,omitempty"`   // why it was rejected
}

// receipt parses a record from the receipts topic. A text that is resent gets another receipt with the same ID.
func receipt(m *client.Message) (id string, s State) {
	e, _ := client.ParseJobOutcome(m)
	return e.ID().String(), State{e.Outcome, e.Attempts, e.Reason}
}

// states tracks every text that the topics still hold. Each process reads them from the beginning and then follows new
// records.
type states struct {
	known sync.Map // ID to State
}

// accepted records a new text, unless its receipt has already arrived.
func (s *states) accepted(id string) { s.known.LoadOrStore(id, State{State: "waiting"}) }

func (s *states) followTexts(ctx context.Context, c *client.Client) error {
	return follow(ctx, c, textsTopic, func(m *client.Message) { s.accepted(m.FirstID().String()) })
}

func (s *states) followReceipts(ctx context.Context, c *client.Client) error {
	return follow(ctx, c, receiptTopic, func(m *client.Message) {
		id, state := receipt(m)
		s.known.Store(id, state)
	})
}

func follow(ctx context.Context, c *client.Client, topic string, each func(*client.Message)) error {
	r, err := c.Reader(ctx, topic, client.OnGap(func(client.Gap) {})) // a restart would not find expired records either
	if err != nil {
		return err
	}
	for m, err := range r.Messages(ctx) {
		if err != nil {
			return err
		}
		each(m)
	}
	return nil
}
