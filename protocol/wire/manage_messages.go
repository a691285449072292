package wire

import (
	"fmt"

	"github.com/trunkline/trunkline/protocol"
	"github.com/trunkline/trunkline/protocol/internal/mpack"
)

const (
	// MaxMessageOffsets is the maximum number of offsets in one [ManageMessages].
	MaxMessageOffsets = 4096
	// MaxMessageStatuses is the maximum number of statuses in one [MessageStatuses].
	MaxMessageStatuses = 16384
	// maxStatusText bounds the explanation in a status, so that a full response fits its frame.
	maxStatusText = 256
)

// MessageAction is what [ManageMessages] does to its messages.
type MessageAction uint8

// The actions on messages. The values must never change.
const (
	ActionLookUp     MessageAction = 0
	ActionCancel     MessageAction = 1
	ActionReschedule MessageAction = 2
	// ActionListChanges lists the cancelled and rescheduled messages of one subscription, starting at the only offset.
	ActionListChanges MessageAction = 3

	// These actions apply to the waiting messages of [ManageMessages.Select] instead of to offsets.
	ActionCountSelected      MessageAction = 4
	ActionCancelSelected     MessageAction = 5
	ActionRescheduleSelected MessageAction = 6

	// ActionTrace is a look-up that also covers exclusive subscriptions, deleted ones, and removed records.
	ActionTrace MessageAction = 7
	// ActionFindKey lists the finished jobs of [ManageMessages.Search]. Its statuses have only Offset and AppendedAt.
	ActionFindKey MessageAction = 8
)

// Changes reports whether the action changes messages.
func (a MessageAction) Changes() bool {
	return a.OnEach() == ActionCancel || a.OnEach() == ActionReschedule
}

// OnEach returns what the action does to each message. It differs from the action if that applies to a selection.
func (a MessageAction) OnEach() MessageAction {
	if a >= ActionCountSelected && a <= ActionRescheduleSelected {
		return a - ActionCountSelected
	}
	return a
}

// String returns the name of the action, such as "look up".
func (a MessageAction) String() string {
	if a > ActionFindKey {
		return fmt.Sprintf("action(%d)", uint8(a))
	}
	return [...]string{
		"look up", "cancel", "reschedule", "list changes", "count the selection", "cancel the selection", "reschedule the selection",
		"trace", "find a key",
	}[a]
}

// MessageState is the state of a message in one shared subscription.
type MessageState uint8

// The states of a message. The values must never change.
const (
	MessageUnknown   MessageState = 0 // the partition has no such message
	MessageScheduled MessageState = 1 // its delivery time has not come
	MessageReady     MessageState = 2 // it waits for a worker
	MessageParked    MessageState = 3 // its key is parked
	MessageDelayed   MessageState = 4 // it waits for a retry
	MessageLeased    MessageState = 5 // a worker holds it
	MessageFinished  MessageState = 6 // it has reached a final state other than MessageCancelled
	MessageCancelled MessageState = 7
)

// Pending reports whether the message is known and has not reached a final state.
func (s MessageState) Pending() bool { return s >= MessageScheduled && s <= MessageLeased }

// String returns the name of the state in lower case, such as "scheduled".
func (s MessageState) String() string {
	if s > MessageCancelled {
		return fmt.Sprintf("state(%d)", uint8(s))
	}
	return [...]string{"unknown", "scheduled", "ready", "parked", "delayed", "leased", "finished", "cancelled"}[s]
}

// ManageMessages asks the leader of a partition to look up, cancel or reschedule messages of its shared subscriptions.
type ManageMessages struct {
	Topic        protocol.TopicID
	Partition    protocol.Partition
	Subscription string // "" means every shared subscription of the partition
	Action       MessageAction
	Offsets      []protocol.Offset
	DeliverAt    uint64 // with ActionReschedule, the new delivery time in Unix milliseconds
	Steady       bool   // DeliverAt is a time of the clock that HelloOK.SteadyMillis reports
	Select       *MessageSelection
	Search       *MessageSearch
}

// MessageSearch names the messages with a key that were appended in a span of time.
type MessageSearch struct {
	Key          []byte
	Since, Until uint64 // Unix milliseconds, both included
}

// MessagePosition is where a message has gone.
type MessagePosition struct {
	Topic     protocol.TopicID
	Partition protocol.Partition
	Offset    protocol.Offset
	TopicName string // empty if the topic is deleted, or the client may not see it
}

// OutcomeForwarded is the [MessageStatus.Outcome] of a job that was sent to another topic. No receipt has it.
const OutcomeForwarded = "forwarded"

// MessageSelection names the unfinished messages that match a key pattern and have a header, of which one may be empty.
type MessageSelection struct {
	KeyPattern string
	Header     string
	Value      []byte            // of the header
	From       SelectionPosition // zero at first, and then SelectionProgress.Next
}

// SelectionPosition is where a selection continues in a partition.
type SelectionPosition struct {
	Subscription string
	Offset       protocol.Offset
	End          protocol.Offset // of the log when the selection began
}

// SelectionProgress is what one request has done to a selection.
type SelectionProgress struct {
	Waiting, Leased, Refused uint64
	Code                     protocol.Code // why one of the refused messages was refused
	Message                  string
	Next                     *SelectionPosition // nil if the selection is finished
}

// MessageStatuses is the response to [ManageMessages]. It has a status for each pair of offset and subscription. If
// those are more than [MaxMessageStatuses], the broker handles only the first offsets, and the client sends the rest again.
type MessageStatuses struct {
	Statuses []MessageStatus
	Progress *SelectionProgress // instead, for a selection
}

// MessageStatus describes a message in one subscription after the request.
type MessageStatus struct {
	Offset       protocol.Offset
	Subscription string
	State        MessageState
	DeliverAt    uint64 // Unix milliseconds; 0 means none
	ExpiresAt    uint64 // likewise
	Priority     uint8
	Attempts     uint32
	Code         protocol.Code // why the action was refused for this message; 0 if it was not
	Message      string        // the explanation of Code

	// Look-ups and traces have these fields for as long as the partition keeps the outcomes of jobs.
	Outcome string // as in a receipt, or OutcomeForwarded
	EndedAt uint64 // the time of Outcome, in Unix milliseconds
	Reason  string // of the outcome, or else of the last failed attempt

	// Only traces have these fields.
	AppendedAt uint64           // of the record, in Unix milliseconds; 0 if it is not known
	Next       *MessagePosition // of the dead letter or the forward, once it has arrived
}

func (m *ManageMessages) fields(c *mpack.Codec) {
	mpack.Uint(c, &m.Topic)
	mpack.Uint(c, &m.Partition)
	c.String(&m.Subscription)
	mpack.Uint(c, &m.Action)
	mpack.Slice(c, &m.Offsets, MaxMessageOffsets, mpack.Uint)
	mpack.Uint(c, &m.DeliverAt)
	c.Bool(&m.Steady)
	mpack.Optional(c, &m.Select, nested)
	mpack.Optional(c, &m.Search, nested)
}

func (m *MessageSearch) fields(c *mpack.Codec) {
	c.Bytes(&m.Key)
	mpack.Uint(c, &m.Since)
	mpack.Uint(c, &m.Until)
}

func (m *MessagePosition) fields(c *mpack.Codec) {
	mpack.Uint(c, &m.Topic)
	mpack.Uint(c, &m.Partition)
	mpack.Uint(c, &m.Offset)
	c.String(&m.TopicName)
}

func (m *MessageSelection) fields(c *mpack.Codec) {
	c.String(&m.KeyPattern)
	c.String(&m.Header)
	c.Bytes(&m.Value)
	c.Message(m.From.fields)
}

func (m *SelectionPosition) fields(c *mpack.Codec) {
	c.String(&m.Subscription)
	mpack.Uint(c, &m.Offset)
	mpack.Uint(c, &m.End)
}

func (m *SelectionProgress) fields(c *mpack.Codec) {
	mpack.Uint(c, &m.Waiting)
	mpack.Uint(c, &m.Leased)
	mpack.Uint(c, &m.Refused)
	mpack.Uint(c, &m.Code)
	text(c, &m.Message, maxStatusText)
	mpack.Optional(c, &m.Next, nested)
}

func (m *MessageStatuses) fields(c *mpack.Codec) {
	mpack.Slice(c, &m.Statuses, MaxMessageStatuses, nested)
	mpack.Optional(c, &m.Progress, nested)
}

func (m *MessageStatus) fields(c *mpack.Codec) {
	mpack.Uint(c, &m.Offset)
	c.String(&m.Subscription)
	mpack.Uint(c, &m.State)
	mpack.Uint(c, &m.DeliverAt)
	mpack.Uint(c, &m.ExpiresAt)
	mpack.Uint(c, &m.Priority)
	mpack.Uint(c, &m.Attempts)
	mpack.Uint(c, &m.Code)
	text(c, &m.Message, maxStatusText)
	c.String(&m.Outcome)
	mpack.Uint(c, &m.EndedAt)
	text(c, &m.Reason, maxStatusText)
	mpack.Uint(c, &m.AppendedAt)
	mpack.Optional(c, &m.Next, nested)
}
