package main

import (
	"context"
	"encoding/json"
	"time"

	"github.com/trunkline/trunkline/client"
)

// accountHeader names who pays for a text. The text's receipt has it too.
const accountHeader = "account"

// Charge is the billing record of a delivered text.
type Charge struct {
	Text      client.MessageID `json:"text"` // the ID that the sender was given
	Account   string           `json:"account"`
	Recipient string           `json:"recipient"`
	Abroad    bool             `json:"abroad"`
	Delivered time.Time        `json:"delivered"`
}

// bill publishes exactly one charge for each delivered text, and needs nothing but the receipts.
//
// The brokers send one receipt with the outcome "done" for such a text, even if it was forwarded, or rejected and
// resent. A worker that wrote the charge itself could die between the delivery and the write. The charge and the
// acknowledgement of its receipt are one transaction, so a process that takes over neither skips nor repeats one.
func bill(ctx context.Context, c *client.Client) error {
	receipts, err := c.Subscribe(ctx, receiptTopic, billing)
	if err != nil {
		return err
	}
	return receipts.Run(ctx, func(ctx context.Context, m *client.Message) error {
		e, _ := client.ParseJobOutcome(m)
		if e.Outcome != client.OutcomeDone {
			return nil
		}
		charge := Charge{Text: e.ID(), Recipient: string(m.Key), Abroad: e.Topic == abroadTopic, Delivered: e.Time}
		for _, h := range m.Headers {
			if h.Key == accountHeader {
				charge.Account = string(h.Value)
			}
		}
		value, err := json.Marshal(charge)
		if err != nil {
			return err
		}
		return c.Transact(ctx, func(t *client.Transaction) error {
			if err := t.Ack(m); err != nil {
				return err
			}
			return t.Publish(chargeTopic, client.Record{Key: []byte(charge.Account), Value: value})
		})
	})
}
