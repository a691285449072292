package archive

import (
	"context"
	"errors"
	"slices"

	"github.com/trunkline/trunkline/client"
	"github.com/trunkline/trunkline/internal/engine/queuesnapshot"
	"github.com/trunkline/trunkline/protocol"
)

// MessageChange describes adjacent messages that were cancelled, or rescheduled to the same time, in a shared
// subscription. Their records do not show that.
type MessageChange struct {
	Subscription string             `json:"subscription"`
	Partition    protocol.Partition `json:"partition"`
	From         protocol.Offset    `json:"from"`
	To           protocol.Offset    `json:"to"`                      // exclusive
	DeliverAt    int64              `json:"deliver_at_ms,omitempty"` // Unix milliseconds; 0 if they were cancelled
}

// planChanges lists the changed messages after the cursors of shared subscriptions whose brokers gave no snapshot.
// Only a leader reports them, so salvaged partitions have none.
func (m *Manifest) planChanges(ctx context.Context, a *client.Admin) error {
	hasSnapshot := map[queueKey]bool{}
	for _, q := range m.Queues {
		hasSnapshot[queueKey{q.Subscription, q.Partition}] = true
	}
	for _, c := range m.Subscriptions {
		if c.Shared == nil || hasSnapshot[queueKey{c.Subscription, c.Partition}] {
			continue
		}
		p := &m.Partitions[slices.IndexFunc(m.Partitions, func(p Partition) bool { return p.Partition == c.Partition })]
		for from := c.Offset; p.Salvaged == nil && from < p.End; {
			page, err := insist(ctx, func(ctx context.Context) ([]client.MessageStatus, error) {
				return a.MessageChanges(ctx, m.Topic.Name, c.Subscription, c.Partition, from)
			})
			// A subscription that was deleted meanwhile has no changes.
			if err != nil && !errors.Is(err, client.ErrNotFound) {
				return err
			}
			from = p.End
			for _, s := range page {
				from = s.ID.Offset + 1
				if from <= p.End {
					m.addChange(s)
				}
			}
		}
	}
	return nil
}

// addChange appends a message to the changes, extending the last one if possible.
func (m *Manifest) addChange(s client.MessageStatus) {
	c := MessageChange{Subscription: s.Subscription, Partition: s.ID.Partition, From: s.ID.Offset, To: s.ID.Offset + 1}
	if s.State != client.MessageCancelled {
		c.DeliverAt = max(s.DeliverAt.UnixMilli(), 1)
	}
	if n := len(m.Changes); n > 0 {
		if last := &m.Changes[n-1]; *last == (MessageChange{c.Subscription, c.Partition, last.From, c.From, c.DeliverAt}) {
			last.To = c.To
			return
		}
	}
	m.Changes = append(m.Changes, c)
}

// addTo applies the change to a snapshot.
func (c MessageChange) addTo(s *queuesnapshot.Snapshot) {
	if c.DeliverAt == 0 {
		s.Final.AddRange(c.From, c.To)
		s.Cancelled.AddRange(c.From, c.To)
		return
	}
	for o := c.From; o < c.To; o++ {
		s.Rescheduled[o] = c.DeliverAt
	}
}
