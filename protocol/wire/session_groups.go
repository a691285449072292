package wire

import (
	"github.com/trunkline/trunkline/protocol"
	"github.com/trunkline/trunkline/protocol/internal/mpack"
)

// SessionGroup identifies the sessions that share the matching records of one topic through a work queue. It is also a
// value in [protocol.SessionsTopic].
type SessionGroup struct {
	Topic        protocol.TopicID
	Subscription string // the name of the members' subscription
	Pattern      string

	// AwaitedTopic names a topic that is missing. Such a group has Topic 0 and no queue, and needs level 9.
	AwaitedTopic string
	// Owner is the SessionOpen.Owner of the group's first member or, in a request, of the session. It needs level 9.
	Owner string
}

// GroupAction says what an [UpdateSessionGroup] asks for. The values must never change.
type GroupAction uint8

// The actions.
const (
	GroupJoin      GroupAction = 1 // at the group's coordinator: add the member, and create the queue if necessary
	GroupLeave     GroupAction = 2 // at the group's coordinator: remove the member
	GroupCheck     GroupAction = 3 // at the session's coordinator: report whether the session is still a member
	GroupOpenQueue GroupAction = 4 // at a partition of the group's topic: create the queue at its end, unless it exists
	GroupTransfer  GroupAction = 5 // at the coordinator of topic 0: move the members that wait for AwaitedTopic to the group of Topic
)

// UpdateSessionGroup maintains a [SessionGroup]. Only brokers send it, and they may repeat it.
type UpdateSessionGroup struct {
	Action GroupAction
	Group  SessionGroup

	Session    string
	Connection uint64 // that has joined

	Name      string             // for GroupJoin, what the name of a new queue begins with; for GroupOpenQueue, the queue
	Partition protocol.Partition // for GroupOpenQueue

	SinceMillis uint64 // unless it is 0, a new queue begins at this time instead of the end, Unix ms
}

// SessionGroupUpdated is the response to [UpdateSessionGroup].
type SessionGroupUpdated struct {
	Queue string // for GroupJoin

	// For GroupCheck: the session still has that connection, and its stored state has the subscription.
	Connected, Stored bool
}

// Append appends the encoded message to dst.
func (m *SessionGroup) Append(dst []byte) []byte { return encode(dst, m.fields) }

// Decode decodes b into m, replacing its contents.
func (m *SessionGroup) Decode(b []byte) error {
	*m = SessionGroup{}
	return decode("SessionGroup", b, m.fields)
}

func (m *SessionGroup) fields(c *mpack.Codec) {
	mpack.Uint(c, &m.Topic)
	c.String(&m.Subscription)
	c.String(&m.Pattern)
	c.String(&m.AwaitedTopic)
	c.String(&m.Owner)
}

func (m *UpdateSessionGroup) fields(c *mpack.Codec) {
	mpack.Uint(c, &m.Action)
	c.Message(m.Group.fields)
	c.String(&m.Session)
	mpack.Uint(c, &m.Connection)
	c.String(&m.Name)
	mpack.Uint(c, &m.Partition)
	mpack.Uint(c, &m.SinceMillis)
}

func (m *SessionGroupUpdated) fields(c *mpack.Codec) {
	c.String(&m.Queue)
	c.Bool(&m.Connected)
	c.Bool(&m.Stored)
}
