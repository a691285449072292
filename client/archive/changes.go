package archive

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"sync/atomic"
	"time"

	"golang.org/x/sync/errgroup"

	"github.com/trunkline/trunkline/client"
	"github.com/trunkline/trunkline/protocol"
)

const (
	// changesPerCall is how many messages an import cancels or reschedules in one call.
	changesPerCall = 4096
	// concurrentChanges is how many of those calls are in flight.
	concurrentChanges = 8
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

// planChanges lists the changed messages after the cursors of shared subscriptions. Only a leader reports them, so
// salvaged partitions have none.
func (m *Manifest) planChanges(ctx context.Context, a *client.Admin) error {
	for _, c := range m.Subscriptions {
		if c.Shared == nil {
			continue
		}
		p := &m.Partitions[slices.IndexFunc(m.Partitions, func(p Partition) bool { return p.Partition == c.Partition })]
		for from := c.Offset; p.Salvaged == nil && from < p.End; {
			page, err := insist(ctx, func(ctx context.Context) ([]client.MessageStatus, error) {
				return a.MessageChanges(ctx, m.Topic.Name, c.Subscription, c.Partition, from)
			})
			// An older broker has no changes, and neither has a subscription that was deleted meanwhile.
			if err != nil && !errors.Is(err, client.ErrUnsupported) && !errors.Is(err, client.ErrNotFound) {
				return err
			}
			from = p.End
			for _, s := range page {
				if from = s.ID.Offset + 1; from <= p.End {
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

// changeKey is what the messages of one call have in common.
type changeKey struct {
	subscription string
	deliverAt    int64
}

// changedIDs returns the IDs that the changed messages have in the imported topic.
func (m *Manifest) changedIDs(dir string, topic protocol.TopicID) (map[changeKey][]client.MessageID, error) {
	changes := slices.Clone(m.Changes)
	positions := make(map[protocol.Partition][]*protocol.Offset)
	for i := range changes {
		c := &changes[i]
		positions[c.Partition] = append(positions[c.Partition], &c.From, &c.To)
	}
	all := make(map[changeKey][]client.MessageID)
	for i := range m.Partitions {
		p := &m.Partitions[i]
		if err := m.translate(dir, p, positions[p.Partition]); err != nil {
			return nil, err
		}
		delete(positions, p.Partition)
	}
	if len(positions) > 0 {
		return nil, errors.New("the manifest has changed messages on a partition that was not exported")
	}
	for _, c := range changes {
		k := changeKey{c.Subscription, c.DeliverAt}
		for o := c.From; o < c.To; o++ {
			all[k] = append(all[k], client.MessageID{Topic: topic, Partition: c.Partition, Offset: o})
		}
	}
	return all, nil
}

// restoreChanges cancels and reschedules the messages of an imported topic, whose subscriptions must be shared by now.
func (m *Manifest) restoreChanges(ctx context.Context, c *client.Client, dir string, topic protocol.TopicID, o ImportOptions) error {
	all, err := m.changedIDs(dir, topic)
	if err != nil {
		return err
	}
	var refused atomic.Int64
	group, ctx := errgroup.WithContext(ctx)
	group.SetLimit(concurrentChanges)
	for k, ids := range all {
		for ids := range slices.Chunk(ids, changesPerCall) {
			group.Go(func() error {
				n, err := insist(ctx, func(ctx context.Context) (int64, error) { return k.apply(ctx, c, o.Topic, ids) })
				refused.Add(n)
				return err
			})
		}
	}
	if err := group.Wait(); err != nil {
		return fmt.Errorf("the subscriptions are imported, but some messages are not cancelled or rescheduled yet; "+
			"stop the workers, fix the cause and repeat the import: %w", err)
	}
	if n := refused.Load(); n > 0 {
		o.warn("%d messages could not be cancelled or rescheduled again, because they have already ended", n)
	}
	return nil
}

// apply changes messages, and returns how many of them had already ended.
func (k changeKey) apply(ctx context.Context, c *client.Client, topic string, ids []client.MessageID) (ended int64, err error) {
	var statuses []client.MessageStatus
	if in := client.InSubscription(k.subscription); k.deliverAt == 0 {
		statuses, err = c.CancelMessages(ctx, topic, ids, in)
	} else {
		statuses, err = c.RescheduleMessages(ctx, topic, ids, time.UnixMilli(k.deliverAt), in)
	}
	if err != nil {
		return 0, err
	}
	for _, s := range statuses {
		switch {
		case s.Err == nil:
		case s.State == client.MessageLeased: // the worker of restorePolicies may have left a moment ago
			return 0, protocol.Errorf(protocol.CodeUnavailable, "a worker holds message %s", s.ID)
		case s.State.Pending():
			return 0, fmt.Errorf("message %s: %w", s.ID, s.Err)
		default:
			ended++
		}
	}
	return ended, nil
}
