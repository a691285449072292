package client

import (
	"cmp"
	"context"
	"fmt"
	"maps"
	"slices"
	"time"

	"golang.org/x/sync/errgroup"

	"github.com/trunkline/trunkline/internal/xslices"
	"github.com/trunkline/trunkline/protocol"
	"github.com/trunkline/trunkline/protocol/attr"
	"github.com/trunkline/trunkline/protocol/wire"
)

// managedPartitions is how many partitions one call works on at once. It is half of the requests that a broker serves
// for one connection.
const managedPartitions = 8

// Errors for a single message, to test for with [errors.Is].
var (
	// ErrTooLate means that a message cannot be changed, because a worker holds it or it has reached a final state.
	ErrTooLate error = &protocol.Error{Code: protocol.CodeTooLate}
	// ErrMessageNotFound means that the partition has no such message: retention has removed it, or it never existed.
	ErrMessageNotFound error = &protocol.Error{Code: protocol.CodeMessageNotFound}
)

// MessageState is the state of a message in one shared subscription. Its String method returns a name such as
// "scheduled".
type MessageState = wire.MessageState

// The states of a message.
const (
	MessageUnknown   = wire.MessageUnknown   // the state is not known; MessageStatus.Err says why
	MessageScheduled = wire.MessageScheduled // its delivery time has not come
	MessageReady     = wire.MessageReady     // it waits for a worker
	MessageParked    = wire.MessageParked    // its key is parked
	MessageDelayed   = wire.MessageDelayed   // it waits for a retry
	MessageLeased    = wire.MessageLeased    // a worker holds it, and may have started on it
	MessageFinished  = wire.MessageFinished  // it has ended in another way than by cancellation; MessageStatus.Outcome says how
	MessageCancelled = wire.MessageCancelled // it was cancelled, and will not be delivered
)

// MessageStatus describes a message in one shared subscription.
type MessageStatus struct {
	ID           MessageID
	Subscription string
	State        MessageState // after the call

	// The following fields describe a message that has not reached a final state.
	DeliverAt time.Time // when it is due; zero if it has no delay
	ExpiresAt time.Time // zero if it does not expire
	Priority  Priority

	Attempts int
	// Outcome says how the message has ended, as JobOutcome.Outcome does, or is [OutcomeForwarded]. Only look-ups and
	// traces have it, with its time, and only while the brokers keep outcomes (topics.keep_outcomes).
	Outcome string
	EndedAt time.Time
	// Reason is that of the outcome, or else that of the last failed attempt. Observers do not get it.
	Reason string

	appendedAt uint64
	next       *wire.MessagePosition

	// Err is why the call did not succeed for this message, such as [ErrTooLate], [ErrMessageNotFound] or
	// [ErrForbidden].
	Err error
}

// MessageOption configures a call that looks up, cancels or reschedules messages.
type MessageOption func(*wire.ManageMessages)

// InSubscription limits a call to one shared subscription. By default, or with an empty name, it applies to all of
// them except those of MQTT groups and the one that resends dead letters.
func InSubscription(name string) MessageOption {
	return func(r *wire.ManageMessages) { r.Subscription = name }
}

// LookUpMessage returns the status of a message in each shared subscription of its topic, ordered by their names. It
// fails like [Client.CancelMessage], but never with [ErrTooLate].
func (c *Client) LookUpMessage(ctx context.Context, topic string, id MessageID, opts ...MessageOption) ([]MessageStatus, error) {
	statuses, err := c.LookUpMessages(ctx, topic, []MessageID{id}, opts...)
	if err = firstMessageError(wire.ActionLookUp, statuses, err); err != nil {
		return nil, err
	}
	return statuses, nil
}

// CancelMessage ends a waiting message, so that no worker receives it, and sends its receipt with [OutcomeCancelled].
// The record stays in the log for readers and exclusive subscriptions. CancelMessage returns when the change is
// committed, retries across leader changes until ctx is done, and is safe to repeat. It fails with:
//
//   - [ErrTooLate] if a worker holds the message or it has finished. The other subscriptions still cancel it.
//   - [ErrMessageNotFound] if the partition has no such message.
//   - [ErrPartitionUnknown] if the topic has no such partition, as after a rewind to before it was added.
//   - [ErrNotFound] if the topic has no shared subscription yet. The first [Client.Worker] creates one.
//   - [ErrTopicNotFound] if the topic was deleted, even if it has been re-created, or the ID is from another topic.
//   - [ErrForbidden] unless the client may consume the subscription, or has published the message
//     with a delivery time or a receipt topic.
func (c *Client) CancelMessage(ctx context.Context, topic string, id MessageID, opts ...MessageOption) error {
	statuses, err := c.CancelMessages(ctx, topic, []MessageID{id}, opts...)
	return firstMessageError(wire.ActionCancel, statuses, err)
}

// RescheduleMessage makes a waiting message due at another time, which must be before it expires. A time in the past
// makes it due now. The message keeps its ID. As in [Producer.Publish], it refuses a delay that is not
// shorter than the topic's retention. If an answer is lost and the message finishes before the retry, the call fails
// although it has taken effect. In all other respects, it is like [Client.CancelMessage].
func (c *Client) RescheduleMessage(ctx context.Context, topic string, id MessageID, at time.Time, opts ...MessageOption) error {
	statuses, err := c.RescheduleMessages(ctx, topic, []MessageID{id}, at, opts...)
	return firstMessageError(wire.ActionReschedule, statuses, err)
}

// RescheduleMessageAfter is like [Client.RescheduleMessage], but makes the message due after a delay from the call. As
// with [Record.DeliverAfter], this machine's wall clock does not matter.
func (c *Client) RescheduleMessageAfter(ctx context.Context, topic string, id MessageID, delay time.Duration, opts ...MessageOption) error {
	statuses, err := c.RescheduleMessagesAfter(ctx, topic, []MessageID{id}, delay, opts...)
	return firstMessageError(wire.ActionReschedule, statuses, err)
}

// LookUpMessages is [Client.LookUpMessage] for any number of messages, with results like [Client.CancelMessages].
func (c *Client) LookUpMessages(ctx context.Context, topic string, ids []MessageID, opts ...MessageOption) ([]MessageStatus, error) {
	return c.manageMessages(ctx, topic, ids, wire.ManageMessages{Action: wire.ActionLookUp}, opts)
}

// CancelMessages is [Client.CancelMessage] for any number of messages. It sends them in batches, to several partitions
// at once, and is not atomic. It returns a status for each ID and subscription, in the order of ids.
//
// A message that is refused, for example with [ErrTooLate], does not fail the call: check the Err of each status. If a
// whole partition fails, the others continue, and the call returns that error together with the statuses. Each message
// without an answer then has one status, with the error. An ID that does not belong to the topic fails the call before
// anything is changed.
func (c *Client) CancelMessages(ctx context.Context, topic string, ids []MessageID, opts ...MessageOption) ([]MessageStatus, error) {
	return c.manageMessages(ctx, topic, ids, wire.ManageMessages{Action: wire.ActionCancel}, opts)
}

// RescheduleMessages is [Client.RescheduleMessage] for any number of messages, with results like
// [Client.CancelMessages].
func (c *Client) RescheduleMessages(ctx context.Context, topic string, ids []MessageID, at time.Time, opts ...MessageOption) ([]MessageStatus, error) {
	return c.reschedule(ctx, topic, ids, at, false, opts)
}

// RescheduleMessagesAfter is [Client.RescheduleMessageAfter] for any number of messages, with results like
// [Client.CancelMessages].
func (c *Client) RescheduleMessagesAfter(
	ctx context.Context, topic string, ids []MessageID, delay time.Duration, opts ...MessageOption,
) ([]MessageStatus, error) {
	// The request carries a time rather than the delay, so that a retry changes nothing.
	clock := c.cluster.Clock()
	return c.reschedule(ctx, topic, ids, clock.At(time.Now()).Add(delay), clock.Steady, opts)
}

// reschedule makes messages due at a time of the brokers' wall clock or, if steady is set, of their steady clock.
func (c *Client) reschedule(
	ctx context.Context, topic string, ids []MessageID, at time.Time, steady bool, opts []MessageOption,
) ([]MessageStatus, error) {
	a := attr.Attributes{DeliverAt: millis(at)}
	if err := a.Check(); err != nil {
		return nil, fmt.Errorf("trunkline: reschedule: %w", err)
	}
	r := wire.ManageMessages{Action: wire.ActionReschedule, DeliverAt: uint64(a.DeliverAt), Steady: steady}
	return c.manageMessages(ctx, topic, ids, r, opts)
}

// delayOf estimates how long from now a request makes its messages due.
func (c *Client) delayOf(r *wire.ManageMessages) time.Duration {
	now := time.Now()
	if clock := c.cluster.Clock(); clock.Steady == r.Steady {
		now = clock.At(now)
	}
	return time.UnixMilli(int64(r.DeliverAt)).Sub(now)
}

// MessageChanges lists the messages of a shared subscription on one partition that are cancelled, or rescheduled and
// not final, in the order of their offsets and starting at from. The statuses of the latter are [MessageScheduled], and
// have only DeliverAt. It returns up to 16,384: call it again from the next offset until it returns none.
func (a *Admin) MessageChanges(ctx context.Context, topic, subscription string, p protocol.Partition, from protocol.Offset) ([]MessageStatus, error) {
	t, err := a.c.cluster.Topic(ctx, topic)
	if err != nil {
		return nil, fmt.Errorf("trunkline: list changed messages: %w", a.c.closedOr(err))
	}
	defer a.c.cluster.Release(topic)
	tp := protocol.TopicPartition{Topic: t.ID, Partition: p}
	if int64(p) >= int64(len(t.Partitions)) {
		return nil, protocol.Errorf(protocol.CodePartitionUnknown, "topic %q has %d partitions", topic, len(t.Partitions))
	}
	resp, err := a.c.cluster.DoOnLeader(ctx, tp, &wire.Request{ManageMessages: &wire.ManageMessages{
		Topic: t.ID, Partition: p, Subscription: subscription, Action: wire.ActionListChanges, Offsets: []protocol.Offset{from},
	}})
	if err == nil && resp.ManageMessages == nil {
		err = errEmptyResponse
	}
	if err != nil {
		return nil, fmt.Errorf("trunkline: list changed messages of %s/%d: %w", topic, p, a.c.closedOr(err))
	}
	return xslices.Map(resp.ManageMessages.Statuses, func(s wire.MessageStatus) MessageStatus { return newMessageStatus(tp, &s) }), nil
}

// firstMessageError returns the error of a call for one message.
func firstMessageError(action wire.MessageAction, statuses []MessageStatus, err error) error {
	if i := slices.IndexFunc(statuses, func(s MessageStatus) bool { return s.Err != nil }); err == nil && i >= 0 {
		return fmt.Errorf("trunkline: %s %s in subscription %s: %w", action, statuses[i].ID, statuses[i].Subscription, statuses[i].Err)
	}
	return err
}

// partitionMessages is the part of a call that concerns one partition.
type partitionMessages struct {
	statuses map[protocol.Offset][]MessageStatus // has a key for each offset of the call
	err      error                               // why some offsets have no status
}

// manageMessages sends r, completed with the topic and the offsets, to the partitions of ids.
func (c *Client) manageMessages(ctx context.Context, topic string, ids []MessageID, r wire.ManageMessages, opts []MessageOption) ([]MessageStatus, error) {
	for _, o := range opts {
		o(&r)
	}
	t, err := c.cluster.Topic(ctx, topic)
	if err != nil {
		return nil, fmt.Errorf("trunkline: %s: %w", r.Action, c.closedOr(err))
	}
	defer c.cluster.Release(topic)
	t, err = c.refreshForIDs(ctx, t, ids)
	if err == nil {
		err = checkMessageIDs(t, ids)
	}
	if err == nil && r.Action == wire.ActionReschedule {
		err = checkDelay(t, c.delayOf(&r))
	}
	if err != nil {
		return nil, fmt.Errorf("trunkline: %s: %w", r.Action, err)
	}
	parts := map[protocol.Partition]*partitionMessages{}
	for _, id := range ids {
		if parts[id.Partition] == nil {
			parts[id.Partition] = &partitionMessages{statuses: map[protocol.Offset][]MessageStatus{}}
		}
		parts[id.Partition].statuses[id.Offset] = nil
	}
	var group errgroup.Group
	group.SetLimit(managedPartitions)
	for p, part := range parts {
		r := r
		r.Topic, r.Partition = t.ID, p
		group.Go(func() error {
			if err := c.managePartition(ctx, r, part.statuses); err != nil {
				part.err = fmt.Errorf("trunkline: %s on %s/%d: %w", r.Action, topic, p, c.closedOr(err))
			}
			return part.err
		})
	}
	err = group.Wait()
	all := make([]MessageStatus, 0, len(ids))
	for _, id := range ids {
		if part := parts[id.Partition]; part.statuses[id.Offset] != nil {
			all = append(all, part.statuses[id.Offset]...)
		} else {
			all = append(all, MessageStatus{ID: id, Subscription: r.Subscription, Err: part.err})
		}
	}
	return all, err
}

// refreshForIDs asks the brokers about a topic that some IDs do not fit, because those may be newer than the metadata.
func (c *Client) refreshForIDs(ctx context.Context, t *wire.TopicInfo, ids []MessageID) (*wire.TopicInfo, error) {
	mismatch := checkMessageIDs(t, ids)
	if mismatch == nil {
		return t, nil
	}
	if err := c.cluster.RefreshAll(ctx, t.Name); err != nil {
		return nil, c.closedOr(err)
	}
	image, _ := c.cluster.Image()
	if newer, ok := image.Topic(t.Name); ok {
		return newer, nil
	}
	return nil, mismatch
}

// checkMessageIDs refuses an ID that cannot be from the topic.
func checkMessageIDs(t *wire.TopicInfo, ids []MessageID) error {
	for _, id := range ids {
		switch {
		case id.Topic == 0:
			return protocol.Errorf(protocol.CodeInvalidRequest, "the message ID %s has no topic: its publish failed or was part of a transaction", id)
		case id.Topic != t.ID:
			return protocol.Errorf(protocol.CodeTopicNotFound, "message %s is from another topic, or from before %q was deleted and re-created: "+
				"the topic's ID is %d now", id, t.Name, t.ID)
		case int64(id.Partition) >= int64(len(t.Partitions)):
			return protocol.Errorf(protocol.CodePartitionUnknown, "message %s: topic %q has %d partitions", id, t.Name, len(t.Partitions))
		}
	}
	return nil
}

// managePartition fills in the statuses of one partition. It sends the offsets in order, so that the leader reads each
// batch of the log once.
func (c *Client) managePartition(ctx context.Context, r wire.ManageMessages, statuses map[protocol.Offset][]MessageStatus) error {
	tp := protocol.TopicPartition{Topic: r.Topic, Partition: r.Partition}
	for left := slices.Sorted(maps.Keys(statuses)); len(left) > 0; {
		r.Offsets = left[:min(len(left), wire.MaxMessageOffsets)]
		resp, err := c.cluster.DoOnLeader(ctx, tp, &wire.Request{ManageMessages: &r})
		if err != nil {
			return err
		}
		for _, s := range cmp.Or(resp.ManageMessages, &wire.MessageStatuses{}).Statuses {
			statuses[s.Offset] = append(statuses[s.Offset], newMessageStatus(tp, &s))
		}
		if statuses[left[0]] == nil {
			return errEmptyResponse
		}
		for len(left) > 0 && statuses[left[0]] != nil {
			left = left[1:]
		}
	}
	return nil
}

func newMessageStatus(tp protocol.TopicPartition, s *wire.MessageStatus) MessageStatus {
	out := MessageStatus{
		ID: MessageID{tp.Topic, tp.Partition, s.Offset}, Subscription: s.Subscription, State: s.State, Attempts: int(s.Attempts),
		Outcome: s.Outcome, Reason: s.Reason, appendedAt: s.AppendedAt, next: s.Next,
	}
	if s.EndedAt != 0 {
		out.EndedAt = time.UnixMilli(int64(s.EndedAt))
	}
	if s.State.Pending() {
		out.Priority = AtPriority(s.Priority)
	}
	if s.DeliverAt != 0 {
		out.DeliverAt = time.UnixMilli(int64(s.DeliverAt))
	}
	if s.ExpiresAt != 0 {
		out.ExpiresAt = time.UnixMilli(int64(s.ExpiresAt))
	}
	if s.Code != 0 {
		out.Err = &protocol.Error{Code: s.Code, Message: s.Message}
	}
	return out
}
