package main

import (
	"context"
	"fmt"
	"sync"

	"github.com/trunkline/trunkline/client"
	"github.com/trunkline/trunkline/protocol"
)

// State is what became of a text.
type State struct {
	State    string `json:"state"`              // waiting, done, rejected, expired
	Attempts int    `json:"attempts,omitempty"` // once it has ended
	Reason   string `json:"reason,omitempty"`   // why it was rejected
}

// textID names a text by its place in the topic, which receipts tell.
func textID(p protocol.Partition, o protocol.Offset) string { return fmt.Sprintf("%d-%d", p, o) }

// receipt reads a record of the topic receipts.
//
// The receipts that say "done" are the charging records. A text ends once, by an acknowledgement that a majority of its partition's replicas has
// agreed on, and that partition sends one receipt: under the same sequence number until it has arrived, so never twice. Whatever a process wrote by itself
// after a delivery would be missing or there twice if it died at the wrong moment.
func receipt(m *client.Message) (id string, s State) {
	e, _ := client.ParseJobOutcome(m)
	return textID(e.Partition, e.Offset), State{e.Outcome, e.Attempts, e.Reason}
}

// states knows all texts that the topics still have. Each process reads them from the beginning, and then follows.
type states struct {
	known sync.Map // ID to State
}

// accepted notes a text, unless its receipt was faster.
func (s *states) accepted(id string) { s.known.LoadOrStore(id, State{State: "waiting"}) }

func (s *states) followTexts(ctx context.Context, c *client.Client) error {
	return follow(ctx, c, textsTopic, func(m *client.Message) { s.accepted(textID(m.Partition, m.Offset)) })
}

func (s *states) followReceipts(ctx context.Context, c *client.Client) error {
	return follow(ctx, c, receiptTopic, func(m *client.Message) {
		id, state := receipt(m)
		s.known.Store(id, state)
	})
}

func follow(ctx context.Context, c *client.Client, topic string, each func(*client.Message)) error {
	r, err := c.Reader(ctx, topic)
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
